//! Fetches users, functions and settings from another group, and has this group store them.

use std::collections::VecDeque;

use electrode_redis_machine::settings::shared::Download;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Outcome, Results};
use electrode_store::cluster::Shard;
use electrode_store::error_kind::{ErrorKind, without_generic_code};

use super::{Ticket, To, Turn};

#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) source: Shard,
    download: Download,
    /// After the download, the ops that haven't been sent.
    ops: Option<VecDeque<Vec<u8>>>,
    ticket: Option<Ticket>,
    /// Whether this group has executed the last op, and has refused some items for good.
    pub(super) is_partly_stored: bool,
}

/// The error in the result of an admin request.
pub(super) fn error_in(result: &[u8]) -> Option<String> {
    let error = match Results::decode(result)?.next()? {
        Outcome::Refused(error) => error,
        Outcome::Executed { answers, .. } => match Answers::new(answers).next()? {
            Answer::Error(error) => error,
            _ => return None,
        },
        _ => "it wasn't executed",
    };
    Some(without_generic_code(error).to_owned())
}

impl Transfer {
    pub(super) fn new(source: Shard, download: Download) -> Transfer {
        Transfer {
            source,
            download,
            ops: None,
            ticket: None,
            is_partly_stored: false,
        }
    }

    /// Returns whether it has ended.
    pub(super) fn poll(&mut self, turn: &mut Turn<'_>) -> Result<bool, String> {
        match (
            Ticket::take(&mut self.ticket, turn.now).transpose()?,
            &self.ops,
        ) {
            (Some(result), Some(_)) => {
                let first = Results::decode(&result).and_then(|mut outcomes| outcomes.next());
                let error = error_in(&result);
                self.is_partly_stored = matches!(first, Some(Outcome::Executed { .. }))
                    && error
                        .as_ref()
                        .is_some_and(|error| !ErrorKind::of(error).may_pass());
                error.map_or(Ok(()), Err)?;
            }
            (Some(result), None) => {
                self.ops = self
                    .download
                    .take(&result, turn.calls.random())?
                    .map(Into::into)
            }
            (None, _) if self.ticket.is_some() => return Ok(false),
            (None, _) => {}
        }
        let (to, op) = match self.ops.as_mut().map(VecDeque::pop_front) {
            None => (
                To::Shard(self.source),
                self.download.request(turn.calls.random()),
            ),
            Some(Some(op)) => (To::Own, op),
            Some(None) => return Ok(true),
        };
        self.ticket = Some(turn.calls.send(to, op, turn.now, turn.times.0));
        Ok(false)
    }
}
