//! What the Redis port needs of the core (protocol.md, "Scripts, long operations and local reads").

pub(super) mod ahead;
pub(super) mod resolving;
pub(super) mod settings;
