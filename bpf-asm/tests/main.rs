//! All integration tests of this crate, in one binary.

mod against_clang;
mod builder_compile_fail;
mod builder_kernel;
mod builder_older_kernels;
mod builder_random;
#[cfg(feature = "cli")]
mod command;
mod conformance;
mod engines;
mod engines_random;
mod examples;
mod features;
mod fuzz_bounded;
mod hooks;
mod interpreter;
mod lang;
mod lines;
mod loader;
mod lowering;
mod misuse;
mod mutation;
mod object_disasm;
mod object_link;
mod object_llvm;
mod object_load;
mod released;

/// The examples' programs.
#[allow(clippy::duplicate_mod)] // each example brings its headers
#[path = "../examples"]
mod programs {
    pub(crate) mod block_latency;
    pub(crate) mod connections;
    pub(crate) mod dns_names;
    pub(crate) mod echo;
    pub(crate) mod execsnoop;
    pub(crate) mod fingerprint;
    pub(crate) mod iotop;
    pub(crate) mod knock;
    pub(crate) mod load_balancer;
    pub(crate) mod lpm_firewall;
    pub(crate) mod mallocs;
    pub(crate) mod open_files;
    pub(crate) mod packet_counter;
    pub(crate) mod profile;
    pub(crate) mod read_latency;
    pub(crate) mod replies;
    pub(crate) mod socket_echo;
    pub(crate) mod syn_cookies;
    pub(crate) mod syn_flood;
    pub(crate) mod tasks;
    pub(crate) mod tcp_lifetime;
}

/// The examples in ordinary Rust.
#[path = "../examples/tools/main.rs"]
mod tools;
