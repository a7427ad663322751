//! The key-value store as Redis's clients see it, and its snapshots.

mod any_machine;
mod changes;
mod clocks;
mod collisions;
mod commands;
mod delta;
mod events;
mod field_expiry;
mod follow;
mod footprint;
mod kv;
mod later_servers;
mod long_strings;
mod nonsense;
mod outliers;
mod pipeline;
mod rdb;
mod real_redis;
mod redis;
mod released;
mod snapshot;
mod support;
mod templates;
mod transactions;
mod twin;
