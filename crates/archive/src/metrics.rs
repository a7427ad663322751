//! The metrics of `electrode archive`, as Prometheus text.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use electrode_replica::saved::now;
use electrode_vr::UnixTime;

use super::manifest::Manifest;

/// How long a connection may take for each read and write, and the most bytes of its request.
const TIMEOUT: Duration = Duration::from_secs(2);
const HEAD_BYTES: u64 = 8192;

/// At most so many connections are served at a time.
const THREADS: usize = 4;

#[derive(Clone, Copy, Default)]
struct Values {
    /// The latest moment that can be restored; before there is one, the start of this process.
    latest: UnixTime,
    span_seconds: u64,
    op: u64,
    gaps: u64,
    bytes: u64,
}

/// The metrics of an archiver.
#[derive(Clone)]
pub struct Metrics(Arc<Mutex<Values>>);

impl Metrics {
    /// Those of a process that starts now.
    #[must_use]
    pub fn start() -> Metrics {
        let latest = now();
        Metrics(Arc::new(Mutex::new(Values {
            latest,
            ..Values::default()
        })))
    }

    /// Takes a manifest that is durable.
    pub(super) fn update(&self, manifest: &Manifest) {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(span) = manifest.spans().last() {
            values.latest = span.until;
            values.span_seconds = span.until.0.saturating_sub(span.first.time.0) / 1000;
        }
        values.op = manifest.last().end.0;
        values.gaps = manifest.runs().count() as u64 - 1;
        let segments = manifest.segments.iter().map(|it| it.bytes);
        values.bytes = segments
            .chain(manifest.checkpoints.iter().map(|it| it.bytes))
            .sum();
    }

    fn text(&self) -> String {
        let values = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let age = now().0.saturating_sub(values.latest.0) / 1000;
        let metrics = [
            (
                "age_seconds",
                "The age of the latest moment that can be restored; before there is one, of this process.",
                age,
            ),
            (
                "span_seconds",
                "How far a restore can go back from there, without a gap.",
                values.span_seconds,
            ),
            ("op", "The last durable op.", values.op),
            ("gaps", "The gaps in the archived log.", values.gaps),
            (
                "bytes",
                "The size of the log and the checkpoints.",
                values.bytes,
            ),
        ];
        let lines = metrics.map(|(name, help, value)| {
            let name = format!("electrode_archive_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
        });
        lines.concat()
    }

    /// Serves them at `/metrics`, until the process ends.
    pub fn serve(&self, address: SocketAddr) -> io::Result<()> {
        let listener = TcpListener::bind(address)?;
        for _ in 0..THREADS {
            let (metrics, listener) = (self.clone(), listener.try_clone()?);
            // A failed connection concerns only its client.
            thread::spawn(move || {
                listener
                    .incoming()
                    .flatten()
                    .for_each(|it| drop(metrics.reply(&it)))
            });
        }
        Ok(())
    }

    fn reply(&self, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let lines = BufReader::new(stream.take(HEAD_BYTES))
            .lines()
            .map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let (status, body) = match head
            .first()
            .is_some_and(|it| it.starts_with("GET /metrics"))
        {
            true => ("200 OK", self.text()),
            false => ("404 Not Found", "there is only /metrics\n".to_owned()),
        };
        let head = "Content-Type: text/plain; version=0.0.4\r\nConnection: close";
        let reply = format!(
            "HTTP/1.1 {status}\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(reply.as_bytes())
    }
}
