//! Lets one command at a time change a cluster's shards, slots or machines. Its first shard keeps the lease. That of a
//! command that is killed or paused expires, and a paused command stops when it finds that another one has run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, bail};
use electrode_store::batch::Commands;

use super::RETRY;
use crate::admin_request::{Failure, random, request};
use crate::environment::{Client, Instant, Periodic, sleep};

/// How long a lease lasts, and how often it is renewed.
const DURATION: Duration = Duration::from_secs(3);
const RENEWAL: Duration = Duration::from_millis(500);

struct Holder {
    client: Client,
    token: u64,
    /// The command, for the message of another one.
    line: String,
    has_held: AtomicBool,
}

impl Holder {
    /// Asks for the lease for so long, and returns the command that keeps this one from having it. A group of a release
    /// before 0.6.0 has no lease, and one that doesn't reply fails the command's own requests.
    fn ask(&self, duration: Duration) -> Option<String> {
        let verb = if self.has_held.load(Relaxed) {
            "renew"
        } else {
            "take"
        };
        let (token, time) = (self.token.to_string(), duration.as_millis().to_string());
        let mut commands = Commands::default();
        commands.push(&["config", "lease", verb, &token, &time, &self.line].map(str::as_bytes));
        let other = request(&self.client, &commands, &|_| None).ok()?.pop();
        self.has_held.fetch_or(other.is_none(), Relaxed);
        other.map(String::from_utf8_lossy_owned)
    }
}

/// The default is for a command that changes nothing.
#[derive(Default)]
pub(crate) struct Lease(Option<(Arc<Holder>, Periodic)>);

impl Lease {
    /// Waits for so long until no other command has the lease of this group. `line` follows the word `electrode`.
    pub(crate) fn take(client: Client, line: String, timeout: Duration) -> Result<Lease> {
        let holder = Arc::new(Holder {
            client: client.with_deadline(DURATION),
            token: random(),
            line,
            has_held: false.into(),
        });
        let until = Instant::now() + timeout.max(2 * DURATION);
        while let Some(other) = holder.ask(DURATION) {
            if Instant::now() >= until {
                bail!(Failure::Refused(format!(
                    "`electrode {other}` is running: let it end, or interrupt it, and then repeat this command. Nothing was changed"
                )));
            }
            sleep(RETRY);
        }
        let own = Arc::clone(&holder);
        let renewing = Periodic::start(RENEWAL, move || own.ask(DURATION).is_none())?;
        Ok(Lease(Some((holder, renewing))))
    }

    /// Fails if another command has run since this one began. Call it before each change.
    pub(crate) fn confirm(&self) -> Result<()> {
        if let Some(other) = self
            .0
            .as_ref()
            .and_then(|(holder, ..)| holder.ask(DURATION))
        {
            bail!(Failure::Refused(format!(
                "`electrode {other}` has run meanwhile: repeat this command if you still want its change"
            )));
        }
        Ok(())
    }

    /// A command's outcome. If another command has run meanwhile, that is the cause of its failure.
    pub(crate) fn explain<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| self.confirm().err().unwrap_or(error))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some((holder, renewing)) = self.0.take() {
            drop(renewing);
            if holder.has_held.load(Relaxed) {
                holder.ask(Duration::ZERO);
            }
        }
    }
}
