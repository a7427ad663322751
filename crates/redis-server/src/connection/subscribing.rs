//! The subscriptions that have arrived, and wait for their place in the log.
//!
//! In Redis a subscription holds from its arrival, and Celery relies on that: it sends SUBSCRIBE, and without waiting reads
//! the key of the same name on another connection. Such a read waits here, or it could miss both value and message.

use electrode_redis_machine::table;
use electrode_store::command::Flags;

use super::{BATCH_BYTES, Connection, LIMITS, Purpose};
use crate::protocol::parser::{Found, Parser};
use crate::pubsub::AT_ONCE;
use crate::service::Service;

fn add_channels<'a>(mut words: impl Iterator<Item = &'a [u8]>, channels: &mut Vec<Vec<u8>>) {
    let command = words.next().and_then(table::find);
    if command.is_some_and(|it| it.flags.contains(Flags::SUBSCRIBES)) {
        channels.extend(words.take(AT_ONCE).map(<[u8]>::to_vec));
    }
}

impl Connection {
    /// Whether it waits for a change of its subscriptions, and has room for the commands behind that.
    pub(super) fn looks_for_subscriptions(&self) -> bool {
        matches!(self.purpose, Some(Purpose::Barrier(..))) && self.parser.unparsed() < BATCH_BYTES
    }

    /// Tells the hub what it waits for after a step.
    #[inline]
    pub(crate) fn note_awaited_channels(&mut self, service: &mut Service) {
        let mut channels = Vec::new();
        if let Some(Purpose::Barrier(_, calls)) = &self.purpose {
            for call in calls {
                add_channels(call.words().into_iter(), &mut channels);
            }
            if self.held == Some(Ok(Found::Command)) {
                add_channels(self.parser.arguments(), &mut channels);
            }
            let (mut ahead, rest) = (Parser::new(LIMITS), self.parser.rest());
            ahead.receive(&rest[..rest.len().min(BATCH_BYTES)]);
            while channels.len() < AT_ONCE && ahead.advance() == Ok(Found::Command) {
                add_channels(ahead.arguments(), &mut channels);
            }
        }
        if channels != self.awaited_channels {
            self.set_awaited_channels(service, channels);
        }
    }

    pub(super) fn set_awaited_channels(&mut self, service: &mut Service, channels: Vec<Vec<u8>>) {
        let (hub, id) = (&mut service.hub, self.client.id);
        // That causes another poll, in which the reads go on.
        (hub.clients.woken).extend((!self.awaited_channels.is_empty()).then_some(id));
        for channel in std::mem::replace(&mut self.awaited_channels, channels) {
            hub.subscribing.remove(&(channel, id));
        }
        let entries = self.awaited_channels.iter().map(|it| (it.clone(), id));
        hub.subscribing.extend(entries);
    }
}
