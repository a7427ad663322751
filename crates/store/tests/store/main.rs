//! The key-value store as Redis's clients see it, and its snapshots.

mod changes;
mod clocks;
mod commands;
mod events;
mod kv;
mod nonsense;
mod pipeline;
mod rdb;
mod real_redis;
mod redis;
mod snapshot;
mod support;
mod twin;
