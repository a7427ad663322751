//! MONITOR: the commands that arrive at this replica or that its scripts call, as lines of text.

use std::fmt::{Display, Write as _};
use std::rc::Rc;

use electrode_redis_machine::table::{self, Here, Place};
use electrode_store::command::{Command, Flags};

use super::Connection;
use super::here::subcommand;
use crate::clients::Message;
use crate::service::Service;
use electrode_redis_machine::clock::wall_time;

/// A line ends after about so many bytes.
const LINE_BYTES: usize = 64 << 10;

impl Connection {
    pub(super) fn monitor(&mut self, service: &mut Service) {
        service.monitors.insert(self.client.id);
    }

    pub(super) fn stop_monitoring(&self, service: &mut Service) {
        if service.monitors.remove(&self.client.id) {
            service.hub.clients[self.client.id].drop_monitored();
        }
    }

    /// Shows a command to the monitors. As in Redis, they see no admin commands and no passwords.
    #[cold]
    pub(super) fn show(&self, service: &mut Service, command: &Command, words: &[&[u8]]) {
        let sub = subcommand(command, words).ok().flatten();
        if sub.unwrap_or(command).flags.contains(Flags::ADMIN) {
            return;
        }
        let public = match table::locate(words[0]).map(|found| found.1) {
            Some(Place::Here(Here::Auth)) => 1,
            Some(Place::Here(Here::Hello)) => 2,
            _ => words.len(),
        };
        let hidden = std::iter::repeat_n(&b"(redacted)"[..], words.len().saturating_sub(public));
        let words = words.iter().copied().take(public).chain(hidden);
        service.show_to_monitors((self.db, &self.client.peer), words);
    }
}

impl Service {
    /// Sends the monitors a command of a database, and of a client's address or `lua`.
    pub(crate) fn show_to_monitors<'a>(
        &mut self,
        (db, source): (u8, &dyn Display),
        words: impl Iterator<Item = &'a [u8]>,
    ) {
        let now = wall_time();
        let mut line = format!(
            "{}.{:06} [{db} {source}]",
            now.as_secs(),
            now.subsec_micros()
        );
        for word in words {
            if !quote(word, &mut line) {
                break;
            }
        }
        let line: Rc<str> = line.into();
        self.want_probe(self.now);
        for monitor in &self.monitors {
            let message = Message::Monitored(Rc::clone(&line), self.now);
            self.hub.clients.send(*monitor, message);
        }
    }
}

/// Appends a word in quotes. Returns false if the line is full.
fn quote(word: &[u8], line: &mut String) -> bool {
    line.push_str(" \"");
    for byte in word {
        match byte {
            _ if line.len() >= LINE_BYTES => break,
            b'\'' => line.push('\''),
            7 => line.push_str("\\a"),
            8 => line.push_str("\\b"),
            _ => write!(line, "{}", byte.escape_ascii()).expect("a string takes everything"),
        }
    }
    let has_room = line.len() < LINE_BYTES;
    line.push_str(if has_room { "\"" } else { "...\"" });
    has_room
}
