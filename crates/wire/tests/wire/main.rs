//! The bytes of messages: fixed examples, and random round trips.

mod golden;
mod round_trip;
