//! ACL LOG: the commands and logins that this replica has refused.

use std::collections::VecDeque;

use electrode_redis_machine::clock::wall_time;
use electrode_store::answer::Answer;
use electrode_store::command::Command;
use electrode_store::commands::integer;
use electrode_vr::Time;

use super::Connection;
use super::cluster::text;
use crate::service::Service;

/// Most entries, as by default in Redis.
const ENTRIES: usize = 128;

/// Most bytes of a name in an entry. A stranger chooses the name of a login.
const NAME_BYTES: usize = 256;

/// A refusal joins an equal one that is at most so old, in nanoseconds.
const JOINED_WITHIN: u64 = 60_000_000_000;

/// What was refused, and to whom.
#[derive(Debug, PartialEq, Eq)]
struct Refusal {
    reason: &'static str,
    object: Vec<u8>,
    user: Vec<u8>,
    context: &'static str,
}

#[derive(Debug)]
struct Entry {
    refusal: Refusal,
    id: i64,
    count: i64,
    /// The last client, as CLIENT INFO describes it.
    client: String,
    last: Time,
    /// The wall times of the first and the last refusal, in milliseconds.
    stamps: [i64; 2],
}

/// The latest refusals, the newest first.
#[derive(Debug, Default)]
pub(crate) struct AclLog {
    entries: VecDeque<Entry>,
    next_id: i64,
}

impl AclLog {
    fn add(&mut self, refusal: Refusal, client: String, now: Time) {
        let stamp = i64::try_from(wall_time().as_millis()).unwrap_or(i64::MAX);
        let is_equal = |it: &Entry| it.refusal == refusal && now <= it.last.plus(JOINED_WITHIN);
        let earlier = self.entries.iter().position(is_equal);
        let (id, count, created) = match earlier.and_then(|at| self.entries.remove(at)) {
            Some(earlier) => (earlier.id, earlier.count, earlier.stamps[0]),
            None => {
                self.next_id += 1;
                (self.next_id - 1, 0, stamp)
            }
        };
        self.entries.truncate(ENTRIES - 1);
        self.entries.push_front(Entry {
            refusal,
            id,
            count: count + 1,
            client,
            last: now,
            stamps: [created, stamp],
        });
    }
}

impl Connection {
    /// Records a call if the connection's user may not make it.
    #[cold]
    pub(super) fn log_denial(&self, service: &mut Service, command: &Command, words: &[&[u8]]) {
        if let Some(user) = &self.user
            && let Err(denial) = user.check(command, words)
        {
            self.log_refusal(service, denial.reason_and_object(), user.name().as_bytes());
        }
    }

    pub(super) fn log_refusal(
        &self,
        service: &mut Service,
        (reason, object): (&'static str, &[u8]),
        user: &[u8],
    ) {
        if self.client.is_sentinel {
            return;
        }
        let [object, user] = [object, user].map(|name| name[..name.len().min(NAME_BYTES)].to_vec());
        let context = if self.transaction.is_some() {
            "multi"
        } else {
            "toplevel"
        };
        let client = service.hub.clients[self.client.id].line(service.now);
        let refusal = Refusal {
            reason,
            object,
            user,
            context,
        };
        service
            .acl_log
            .add(refusal, client.trim_end().into(), service.now);
    }

    /// `ACL LOG [COUNT | RESET]`.
    pub(super) fn acl_log(
        &mut self,
        service: &mut Service,
        arguments: &[&[u8]],
    ) -> Result<(), &'static str> {
        let entries = &mut service.acl_log.entries;
        let count = match arguments {
            [] => 10,
            [word] if word.eq_ignore_ascii_case(b"reset") => {
                entries.clear();
                self.say(&Answer::Status("OK"));
                return Ok(());
            }
            [count] => integer(count).ok_or(super::cluster::NO_INTEGER)?,
            _ => return Err("ERR wrong number of arguments for 'acl|log' command"),
        };
        let count = usize::try_from(count).unwrap_or(0).min(entries.len());
        self.say_array(count);
        for entry in entries.iter().take(count) {
            let age_ms = service.now.0.saturating_sub(entry.last.0) / 1_000_000;
            self.say_map(&[
                ("count", Answer::Integer(entry.count)),
                ("reason", text(entry.refusal.reason)),
                ("context", text(entry.refusal.context)),
                ("object", Answer::Bulk(&entry.refusal.object)),
                ("username", Answer::Bulk(&entry.refusal.user)),
                ("age-seconds", Answer::Double(age_ms as f64 / 1000.0)),
                ("client-info", text(&entry.client)),
                ("entry-id", Answer::Integer(entry.id)),
                ("timestamp-created", Answer::Integer(entry.stamps[0])),
                ("timestamp-last-updated", Answer::Integer(entry.stamps[1])),
            ]);
        }
        Ok(())
    }
}
