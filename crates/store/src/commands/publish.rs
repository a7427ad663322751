//! Messages to those who listen to a channel.

use super::{Call, Done, family};
use crate::data::keyspace::Keyspace;

family! { PubSub:
    "publish" 3 Write(publish) [FAST FIRST_IS_CHANNEL] (0 0 0) "2.0.0" "Sends a message to a channel's subscribers, at all replicas."
        .not_in(Categories::READ.union(Categories::WRITE)).bounded();
    "spublish" 3 Write(publish) [FAST FIRST_IS_CHANNEL SHARDED] (0 0 0) "7.0.0" "Sends a message to a shard channel's subscribers, at all replicas."
        .since_level(level::BATCHES).not_in(Categories::READ.union(Categories::WRITE)).bounded();
}

/// The store doesn't know who listens. The front at which a client publishes answers their number.
fn publish(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let is_shard = call.is(0, "spublish");
    space
        .events
        .published(call.words[1], call.words[2], is_shard);
    call.count(0)
}
