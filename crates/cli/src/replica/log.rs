//! The replica's log on standard error. The replica never waits for it. If standard error is the
//! journal, the lines have the journal's format.

use std::fmt;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use electrode::Log;
use electrode_config::text::{self, Comments};
use nix::sys::stat::fstat;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::reload;

/// The time that the process waits at its end until its last lines are written.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The output of the process.
#[derive(Clone)]
pub(super) struct Words {
    log: Log,
    journal: bool,
    prefix: String,
    reload: Option<Reload>,
}

/// Starts the log, and makes `tracing` and panics write to it. A level in `file` counts instead of
/// `level`. Each line names the shard, if several write to the same log.
pub(super) fn start(
    level: LevelFilter,
    file: Option<PathBuf>,
    shard: Option<u16>,
) -> io::Result<Words> {
    let prefix = shard
        .map(|shard| format!("shard {shard}: "))
        .unwrap_or_default();
    // This is a separate descriptor, because the standard library's has a lock, which a blocked
    // write would hold.
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let journal = is_journal(&stderr);
    let complaint = if journal {
        |lost| format!("<4>{}", lost_lines(lost))
    } else {
        lost_lines
    };
    let log = Log::start(stderr, complaint)?;
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .fmt_fields(Prefixed(prefix.clone()))
        .with_writer(move || writer.clone())
        .with_ansi(io::stderr().is_terminal())
        .with_target(false);
    let set: SetLevel = if journal {
        install(subscriber.event_format(ForJournal).finish(), level)
    } else {
        install(subscriber.finish(), level)
    };
    let reload = file.map(|file| {
        let read = move || match read_level(&file) {
            Ok(read) => set(read.unwrap_or(level)),
            Err(why) => tracing::error!("{}: {why}; the log level is unchanged", file.display()),
        };
        read();
        Arc::new(read) as Reload
    });
    let words = Words {
        log,
        journal,
        prefix,
        reload,
    };
    let last = words.clone();
    std::panic::set_hook(Box::new(move |panic| {
        last.last(&format!(
            "{panic}\n{}",
            std::backtrace::Backtrace::capture()
        ));
    }));
    Ok(words)
}

type Reload = Arc<dyn Fn() + Send + Sync>;

type SetLevel = Box<dyn Fn(LevelFilter) + Send + Sync>;

/// Makes this the process's subscriber, with a level that can change.
fn install(subscriber: impl Subscriber + Send + Sync, level: LevelFilter) -> SetLevel {
    let (filter, handle) = reload::Layer::new(level);
    // `init` would also forward the records of the crate `log`, if another package has asked for that feature.
    tracing::subscriber::set_global_default(subscriber.with(filter)).expect("it is the first");
    Box::new(move |level| {
        if handle.clone_current() != Some(level) && handle.reload(level).is_ok() {
            tracing::info!("the log level is {level} now");
        }
    })
}

/// The level in a file; `None` if that is empty or missing.
fn read_level(file: &Path) -> Result<Option<LevelFilter>, String> {
    let text = match text::read(file, Comments::Anywhere) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| error.to_string())?,
    };
    match text.trim() {
        "" => Ok(None),
        word => word
            .parse()
            .map(Some)
            .map_err(|_| "expected off, error, warn, info, debug or trace".to_owned()),
    }
}

impl Words {
    /// Reads the file with the level again, if there is one.
    pub(super) fn reload(&self) -> Option<Reload> {
        self.reload.clone()
    }

    /// The log itself.
    pub(super) fn log(&self) -> Log {
        self.log.clone()
    }

    /// Logs why the process ends, and waits a moment until the line is written.
    pub(super) fn last(&self, text: &str) {
        let text = format!("electrode replica: {}{}", self.prefix, text.trim_end());
        let lines = if self.journal {
            prioritised(Level::ERROR, &text)
        } else {
            text + "\n"
        };
        let _ = self.log.clone().write_all(lines.as_bytes());
        self.end();
    }

    /// Waits a moment until all lines are written.
    pub(super) fn end(&self) {
        self.log.drain(LAST_WORDS);
    }
}

fn lost_lines(lost: u64) -> String {
    format!("{lost} log lines were dropped: standard error didn't accept them in time")
}

/// Whether this is the stream that the service manager connected to the journal, according to
/// `$JOURNAL_STREAM`.
fn is_journal(stderr: &File) -> bool {
    let said = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    let Ok(found) = fstat(stderr) else {
        return false;
    };
    said == format!("{}:{}", found.st_dev, found.st_ino)
}

/// Puts a text before each message.
struct Prefixed(String);

impl<'writer> FormatFields<'writer> for Prefixed {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> fmt::Result {
        out.write_str(&self.0)?;
        DefaultFields::new().format_fields(out, fields)
    }
}

/// Formats lines for the journal: with the priority in front, and without a time, because the
/// journal adds its own.
struct ForJournal;

impl<S, N> FormatEvent<S, N> for ForJournal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut text = String::new();
        context.format_fields(Writer::new(&mut text), event)?;
        out.write_str(&prioritised(*event.metadata().level(), &text))
    }
}

/// Adds the priority to each line, because each line becomes an entry of its own in the journal.
fn prioritised(level: Level, text: &str) -> String {
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    };
    text.lines()
        .map(|line| format!("<{priority}>{line}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_for_the_journal_has_its_priority() {
        assert_eq!(prioritised(Level::WARN, "a\nb"), "<4>a\n<4>b\n");
        assert_eq!(prioritised(Level::TRACE, "a"), "<7>a\n");
    }
}
