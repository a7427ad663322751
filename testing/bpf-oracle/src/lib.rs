//! The oracle is in `tests/oracle`, and its generator in `generator`.
//!
//! This empty library keeps `syn` among the dependencies of `cargo test --doc`. Cargo shares a part of `syn` between the oracle and the
//! procedural macros, and that changes the hash of every crate. So a build without the oracle would compile the whole workspace again.
