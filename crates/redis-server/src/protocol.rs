//! RESP2 and RESP3: commands from bytes, and replies as bytes.

pub mod encode;
pub mod parser;
