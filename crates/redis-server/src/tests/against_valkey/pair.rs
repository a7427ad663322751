//! Our server and Valkey, both empty, with the same connections.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::UNIX_EPOCH;

use electrode_store::{Kv, level};

use super::Words;
use super::value::Value;
use crate::Workers;
use crate::net::memory::Stream;
use crate::tests::lab::{Lab, command};
use crate::tests::real_redis::Redis;

pub(super) const CLIENTS: usize = 4;

/// In a command, this and a client's index stand for that client's ID.
pub(super) const ID_OF: &str = "@";

pub(super) struct Pair<'a> {
    lab: Lab,
    valkey: &'a mut Redis,
    ours: [Stream; CLIENTS],
    theirs: [UnixStream; CLIENTS],
    /// Each client's ID here and there.
    ids: Vec<[String; 2]>,
}

impl Pair<'_> {
    pub(super) fn new(valkey: &mut Redis, has_notifications: bool) -> Pair<'_> {
        let events = [
            "config",
            "set",
            "notify-keyspace-events",
            if has_notifications { "EA" } else { "" },
        ];
        for words in [
            &["flushall"][..],
            &["script", "flush"],
            &events,
            &["client", "kill", "type", "normal"],
            &["client", "kill", "type", "pubsub"],
        ] {
            valkey.call::<()>(words).unwrap();
        }
        let mut lab = Lab::on(Workers::Simulated(0), "", Kv::default(), level::LATEST);
        lab.wait(
            UNIX_EPOCH
                .elapsed()
                .unwrap()
                .as_millis()
                .try_into()
                .unwrap(),
        );
        lab.admin(&events);
        let mut pair = Pair {
            ours: std::array::from_fn(|_| lab.connect()),
            theirs: std::array::from_fn(|_| valkey.connect()),
            lab,
            valkey,
            ids: Vec::new(),
        };
        pair.theirs
            .iter()
            .for_each(|stream| stream.set_nonblocking(true).unwrap());
        for client in 0..CLIENTS {
            let ids = pair.call(client, &["client", "id"]);
            pair.ids.push(ids.map(|id| id.text().to_owned()));
        }
        pair
    }

    /// Gives both a user beside `default`.
    pub(super) fn add_user(&mut self, name_and_rules: &str) {
        let users = format!("user default on nopass ~* &* +@all\nuser {name_and_rules}");
        self.lab.admin(&["acl", "load", &users]);
        self.lab.settle();
        let words = ["acl", "setuser"]
            .into_iter()
            .chain(name_and_rules.split(' '));
        self.valkey.call::<()>(&words.collect::<Vec<_>>()).unwrap();
    }

    /// The reply here and there.
    pub(super) fn call(&mut self, client: usize, words: &[&str]) -> [Value; 2] {
        let command = words.iter().map(|word| (*word).to_owned()).collect();
        let replies = self.exchange(client, &[command]).swap_remove(client);
        assert!(
            replies.iter().all(|it| it.len() == 1),
            "{words:?}: {replies:?}"
        );
        replies.map(|mut replies| replies.remove(0))
    }

    fn bytes(&self, commands: &[Words], side: usize) -> Vec<u8> {
        let encode = |words: &Words| {
            let words = words.iter().map(|word| match word.strip_prefix(ID_OF) {
                Some(client) => &self.ids[client.parse::<usize>().unwrap()][side][..],
                None => word,
            });
            command(&words.collect::<Vec<_>>())
        };
        commands.iter().flat_map(encode).collect()
    }

    /// Sends a pipeline. Returns what each client has got from it, here and there.
    pub(super) fn exchange(&mut self, client: usize, commands: &[Words]) -> Vec<[Vec<Value>; 2]> {
        self.ours[client].send(&self.bytes(commands, 0));
        self.lab.settle();
        let bytes = self.bytes(commands, 1);
        self.theirs[client].write_all(&bytes).unwrap();
        let mut outputs: [Vec<u8>; CLIENTS] = Default::default();
        // Valkey reads the pipeline no later than the first PING, and writes all replies before it reads again.
        let mut quiet_rounds = 0;
        while quiet_rounds < 3 {
            self.valkey.call::<()>(&["ping"]).unwrap();
            quiet_rounds += 1;
            for (stream, output) in self.theirs.iter_mut().zip(&mut outputs) {
                let length = output.len();
                let _would_block = stream.read_to_end(output);
                if output.len() > length + 1024 {
                    quiet_rounds = 0;
                }
            }
        }
        let both = self.ours.iter().zip(outputs);
        both.map(|(ours, theirs)| [ours.take(), theirs].map(|bytes| Value::parse_all(&bytes)))
            .collect()
    }
}
