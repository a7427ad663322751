//! Tests of the server together with its state machine, and what the unit tests share.

mod acl_against_redis;
#[cfg(feature = "lua")]
mod against_valkey;
mod conditions;
mod crowds;
mod defaults;
mod determinism;
mod disks;
mod drain;
#[cfg(feature = "lua")]
mod facts;
mod functions;
pub(crate) mod lab;
mod lagging;
mod leases;
mod limits;
mod lookups;
mod memory;
mod operating;
mod overload;
mod permissions;
mod pipelines;
mod real_redis;
mod replies;
mod roles;
#[cfg(feature = "lua")]
mod scripts;
#[cfg(feature = "lua")]
mod scripts_against_redis;
mod strangers;
mod timings;
mod tracking_against_valkey;
mod users_file;
