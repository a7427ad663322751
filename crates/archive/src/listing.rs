//! `electrode archive --list`: the writes in an archive. It executes the log, so it lists only commands that
//! took effect.

use std::cell::RefCell;
use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write as _};

use anyhow::{Context as _, Result, ensure};
use electrode_store::commands::{find, matches};
use electrode_store::{Kv, Write};
use electrode_vr::{Context, OpNumber, RestoreError, StateMachine, UnixTime};

use super::moment::{Moment, shown};
use super::reader::Archive;

/// A line has at most so many keys, and so many bytes of each.
const KEYS: usize = 8;
const KEY_BYTES: usize = 200;

/// Which writes are listed.
#[derive(Clone, Copy)]
pub struct Filter<'a> {
    /// The first moment.
    pub from: Option<Moment>,
    /// The last one.
    pub until: Option<Moment>,
    /// The names of the commands; all if there is none.
    pub commands: &'a [String],
    /// A glob pattern for a key.
    pub pattern: Option<&'a str>,
    /// Makes a name or a key safe to print.
    pub field: fn(&[u8]) -> String,
    /// The text before each place.
    pub prefix: &'a str,
}

impl Filter<'_> {
    /// The line for a write, if it is listed.
    fn line(&self, op: OpNumber, time: UnixTime, write: Write<'_>) -> Option<String> {
        let (name, field) = (write.words[0], self.field);
        let is_named = |it: &String| it.as_bytes().eq_ignore_ascii_case(name);
        if self.from.is_some_and(|it| it.is_after(op, time))
            || self.until.is_some_and(|it| it.is_before(op, time))
            || !(self.commands.is_empty() || self.commands.iter().any(is_named))
        {
            return None;
        }
        let mut keys = find(name).map_or(Vec::new(), |command| command.keys(write.words));
        // A command without keys, such as FLUSHALL, may concern any.
        if let Some(pattern) = self.pattern.filter(|_| !keys.is_empty()) {
            keys.retain(|key| matches(pattern.as_bytes(), key));
            keys.first()?;
        }
        let name = field(&name.to_ascii_uppercase());
        let mut line = format!(
            "{}\t{}{op}.{}\t{}\t{name}",
            shown(time),
            self.prefix,
            write.place,
            write.db
        );
        for key in keys.iter().take(KEYS) {
            let cut = if key.len() > KEY_BYTES { "..." } else { "" };
            line += &format!("\t{}{cut}", field(&key[..key.len().min(KEY_BYTES)]));
        }
        if keys.len() > KEYS {
            line += &format!("\t(and {} more)", keys.len() - KEYS);
        }
        Some(line)
    }
}

/// Standard output, until its first error.
type Output = RefCell<io::Result<BufWriter<StdoutLock<'static>>>>;

/// A store that prints its writes.
struct Printing<'a> {
    store: Kv,
    filter: &'a Filter<'a>,
    output: &'a Output,
}

impl StateMachine for Printing<'_> {
    type Snapshot = Kv;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        self.store.apply_listing(context, op, &mut |write| {
            let output = &mut *self.output.borrow_mut();
            if let Ok(out) = output
                && let Some(line) = self.filter.line(context.log_op, context.time, write)
                && let Err(error) = writeln!(out, "{line}")
            {
                *output = Err(error);
            }
        })
    }

    fn advance(&mut self, context: &Context) {
        self.store.advance(context);
    }

    fn level(&self) -> u32 {
        self.store.level()
    }

    fn snapshot(&self) -> Kv {
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: Kv) -> Result<(), RestoreError> {
        self.store.restore(snapshot)
    }
}

/// Prints the archived writes.
pub fn print(archive: &Archive, filter: &Filter<'_>) -> Result<()> {
    let manifest = &archive.manifest;
    let output: Output = Ok(BufWriter::new(io::stdout().lock())).into();
    let all = &manifest.checkpoints;
    let first = all.iter().rposition(|it| {
        filter
            .from
            .is_some_and(|from| from.is_after(it.op, it.time))
    });
    let is_within = |at: &usize| {
        !filter
            .until
            .is_some_and(|it| it.is_before(all[*at].op, all[*at].time))
    };
    let wanted: Vec<_> = (first.unwrap_or(0)..all.len())
        .take_while(is_within)
        .collect();
    ensure!(
        !wanted.is_empty(),
        "there is nothing to list: {}",
        manifest.describe()
    );
    for at in wanted {
        let next = all.get(at + 1).map(|it| it.op);
        let (about, state, _) =
            archive.state_from(all[at], Moment::Op(next.unwrap_or(OpNumber(u64::MAX))))?;
        ensure!(
            about.app == "kv",
            "the group runs the application {:?}, not the store",
            about.app
        );
        super::warn_of_quota(&state);
        let (store, output, end) = (Kv::default(), &output, state.op());
        state.execute(Printing {
            store,
            filter,
            output,
        })?;
        if output.borrow().is_err() {
            break;
        }
        if let Some(next) = next
            .or(Some(manifest.last().end))
            .filter(|next| end < *next)
        {
            eprintln!(
                "warning: the archive has a gap: ops {} to {next} can't be listed",
                end.next()
            );
        }
    }
    match output.into_inner().and_then(|mut it| it.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        flushed => flushed.context("standard output"),
    }
}
