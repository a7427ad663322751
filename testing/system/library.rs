//! Tests the library as its users see it: the examples as real processes, replicas on threads of a
//! program, and a crate outside this workspace.

mod divergence;
mod examples;
mod harness;
mod program;
mod store;
mod stranger;
mod user;

pub(crate) use examples::path_of as example;
