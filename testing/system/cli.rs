//! The subcommands, as users type them.

mod arguments;
mod bench_command;
mod check;
mod client;
mod completions;
mod doctor;
mod documented;
mod dump;
mod man;
mod operator;
mod replica_command;
mod wait_normal;
