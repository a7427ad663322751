//! EVAL and its relatives, and SCRIPT.

use std::sync::Arc;

use electrode_apps::answer::Answer;

use super::{Connection, Purpose};
use crate::call::{Call, Kind};
use crate::scripts::Script;

impl Connection {
    /// Has a script run: its text is in the call, or its digest.
    pub(super) fn evaluate(&mut self, call: &Call) {
        let words = call.words();
        let by_digest = words[0].to_ascii_lowercase().starts_with(b"evalsha");
        let text = match by_digest {
            true => self.service.scripts().find(words[1]),
            false => {
                self.service.scripts().keep(words[1]);
                Some(words[1].into())
            }
        };
        let (Some(text), Some(user)) = (text, self.user.clone()) else {
            let error = "NOSCRIPT No matching script. Please use EVAL.";
            return self.say(&Answer::Error(error));
        };
        match Script::new(&words, text, user) {
            Ok(script) => {
                let kind = Kind::Script(Arc::new(script));
                self.ask(vec![call.clone()], kind, Purpose::Answers);
            }
            Err(error) => self.say(&Answer::Error(&error)),
        }
    }

    pub(super) fn script(&mut self, sub: &str, words: &[&[u8]]) {
        match sub {
            "load" => {
                if let Err(error) = crate::scripts::check(words[2]) {
                    return self.say(&Answer::Error(&error));
                }
                let name = self.service.scripts().keep(words[2]);
                self.say(&Answer::Bulk(name.as_bytes()));
            }
            "exists" => {
                let names = &words[2..];
                let count = u32::try_from(names.len()).expect("a call has few words");
                self.say(&Answer::Array(count));
                for name in names {
                    let known = self.service.scripts().find(name).is_some();
                    self.say(&Answer::Integer(known.into()));
                }
            }
            "flush" => {
                *self.service.scripts() = Default::default();
                self.say(&Answer::Status("OK"));
            }
            name => unreachable!("script {name} is in the table and nowhere else"),
        }
    }
}
