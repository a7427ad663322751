//! Tests the reference interpreter: its results, its faults, and interleaved runs. No root is
//! needed.

mod events;
mod faults;
mod helpers;
mod maps;
mod steps;
mod support;
