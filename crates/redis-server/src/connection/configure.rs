//! CONFIG and SLOWLOG. Both concern this replica alone.

use electrode_store::answer::Answer;
use electrode_store::commands::matches;

use super::Connection;
use crate::protocol::parser::number;

/// Most lines of the slow log.
const SLOW_LINES: usize = 1 << 14;

/// The classes that `A` stands for, and the other letters, in the order in which Redis lists them.
const CLASSES: &str = "g$lshzxetd";
const OTHER_LETTERS: &str = "KEmn";

/// A setting with its new value.
enum Setting {
    Notify(String),
    SlowAfter(i64),
    SlowKept(usize),
    /// It has that value already.
    Same,
}

impl Connection {
    pub(super) fn config(&mut self, sub: &str, words: &[&[u8]]) {
        match sub {
            "set" => {
                let done = self.configure(words);
                self.say_done(done);
            }
            "resetstat" => {
                self.service.statistics.borrow_mut().reset();
                self.service.machine.store_mut().reset_evicted_keys();
                self.say(&Answer::Status("OK"));
            }
            _ => {
                let patterns: Vec<_> = words.iter().map(|word| word.to_ascii_lowercase()).collect();
                let mut found = self.service.configuration();
                found.retain(|(name, _)| patterns.iter().any(|it| matches(it, name.as_bytes())));
                self.say(&Answer::Map(
                    u32::try_from(found.len()).expect("there are few"),
                ));
                for (name, value) in found {
                    self.say_all([
                        Answer::Bulk(name.as_bytes()),
                        Answer::Bulk(value.as_bytes()),
                    ]);
                }
            }
        }
    }

    /// Nothing changes if one of the settings is wrong.
    fn configure(&self, words: &[&[u8]]) -> Result<(), String> {
        let (pairs, []) = words.as_chunks() else {
            return Err("ERR wrong number of arguments for 'config|set' command".into());
        };
        let settings = pairs.iter().map(|[name, value]| self.setting(name, value));
        for setting in settings.collect::<Result<Vec<_>, _>>()? {
            let mut statistics = self.service.statistics.borrow_mut();
            match setting {
                Setting::Notify(letters) => self.service.hub.borrow_mut().notify = letters,
                Setting::SlowAfter(time) => statistics.slow_after = time,
                Setting::SlowKept(lines) => statistics.slow_kept = lines,
                Setting::Same => {}
            }
        }
        Ok(())
    }

    fn setting(&self, name: &[u8], value: &[u8]) -> Result<Setting, String> {
        let name = String::from_utf8_lossy(&name[..name.len().min(128)]).to_ascii_lowercase();
        let (setting, expected) = match name.as_str() {
            "notify-keyspace-events" => (
                letters(value).map(Setting::Notify),
                "expected letters of Ag$lshzxeKEtmdn",
            ),
            "slowlog-log-slower-than" => (
                number(value).map(Setting::SlowAfter),
                "expected microseconds",
            ),
            "slowlog-max-len" => {
                let lines = number(value).and_then(|it| usize::try_from(it).ok());
                (
                    lines.filter(|it| *it <= SLOW_LINES).map(Setting::SlowKept),
                    "expected 0 to 16384",
                )
            }
            _ => {
                let mut known = self.service.configuration().into_iter();
                let is_same = known.any(|it| it.0 == name && it.1.as_bytes() == value);
                (
                    is_same.then_some(Setting::Same),
                    "settings are given when the replica starts",
                )
            }
        };
        setting.ok_or_else(|| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {expected}")
        })
    }

    pub(super) fn slowlog(&mut self, sub: &str, words: &[&[u8]]) {
        let service = self.service.clone();
        let statistics = &service.statistics;
        let count = match (sub, words.get(2).map_or(Some(10), |word| number(word))) {
            ("len", _) => return self.say_count(statistics.borrow().slow.len()),
            ("reset", _) => {
                statistics.borrow_mut().slow.clear();
                return self.say(&Answer::Status("OK"));
            }
            (_, Some(count @ -1..)) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => {
                return self.say(&Answer::Error(
                    "ERR count should be greater than or equal to -1",
                ));
            }
        };
        let slow = &statistics.borrow().slow;
        self.say_array(count.min(slow.len()));
        for line in slow.iter().take(count) {
            self.say_array(6);
            self.say_all([line.id, line.at, line.microseconds].map(Answer::Integer));
            self.say_array(line.words.len());
            self.say_all(line.words.iter().map(|word| Answer::Bulk(word)));
            self.say_all([&line.peer, &line.name].map(|text| Answer::Bulk(text.as_bytes())));
        }
    }
}

/// The value of `notify-keyspace-events` as Redis writes it; `None` if a letter means nothing.
fn letters(value: &[u8]) -> Option<String> {
    let value = str::from_utf8(value).ok()?.replace('A', CLASSES);
    let given = |letters: &str| {
        letters
            .chars()
            .filter(|it| value.contains(*it))
            .collect::<String>()
    };
    let is_known = value
        .chars()
        .all(|it| CLASSES.contains(it) || OTHER_LETTERS.contains(it));
    is_known.then(|| given(CLASSES).replace(CLASSES, "A") + &given(OTHER_LETTERS))
}
