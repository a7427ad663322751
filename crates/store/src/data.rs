//! Keys and values in memory. Clones share them.

pub(crate) mod allocated;
pub(crate) mod clocks;
pub(crate) mod created;
pub(crate) mod defrag;
pub(crate) mod element;
pub(crate) mod footprint;
pub(crate) mod history;
pub(crate) mod keyspace;
pub(crate) mod measured;
pub(crate) mod numbered;
pub(crate) mod schedule;
pub(crate) mod tree;
pub(crate) mod value;
