//! Writes programs from the syntax trees of `#[program]` and `#[function]`. [`crate::lang`] is the
//! public side.

// Generated code needs these items, and `lang::internal` hides them.
#![allow(missing_docs)]

mod accesses;
pub(crate) mod bridge;
pub(crate) mod callee;
mod chunks;
mod copies;
mod expressions;
pub(crate) mod flow;
mod foreign;
pub(crate) mod globals;
pub(crate) mod helpers;
pub(crate) mod hooks;
mod loops;
pub(crate) mod maps;
mod methods;
mod numbers;
pub(crate) mod open;
mod packets;
pub(crate) mod parts;
mod patterns;
mod places;
pub(crate) mod records;
pub(crate) mod shadow;
pub(crate) mod tree;
pub(crate) mod types;
pub(crate) mod value;
mod writer;
