//! RESP2 and RESP3: commands from bytes, replies as bytes, and a client's reader of replies.

pub mod encode;
pub mod parser;
pub mod reply;
