//! The way of ops to a group, from another group or from a native client, and of their results.

use std::collections::BTreeMap;
use std::rc::Rc;

use electrode_sim::Random;
use electrode_store::cluster::Shard;

use super::replicas::Process;
use super::{MS, Shared};

/// Who gets a result.
#[derive(Clone, Debug)]
enum Sender {
    Replica(Rc<Process>, u64),
    Native,
}

#[derive(Debug)]
enum Message {
    Op(Shard, u64, Vec<u8>),
    Result(u64, Vec<u8>),
}

#[derive(Debug)]
pub(super) struct Network {
    pub(super) is_faulty: bool,
    random: Random,
    /// By their time of arrival, and a number.
    under_way: BTreeMap<(u64, u64), Message>,
    senders: BTreeMap<u64, Sender>,
    number: u64,
    /// The results of native ops, by their numbers.
    pub(super) native: BTreeMap<u64, Vec<u8>>,
}

impl Network {
    pub(super) fn new(random: Random) -> Network {
        Network {
            is_faulty: false,
            random,
            under_way: BTreeMap::new(),
            senders: BTreeMap::new(),
            number: 0,
            native: BTreeMap::new(),
        }
    }

    fn put(&mut self, now: u64, message: Message) {
        let longest = match self.is_faulty {
            true if self.random.chance(100) => return,
            true => self.random.pick(&[0, 0, 3 * MS, 10 * MS, 300 * MS]),
            false => 0,
        };
        self.number += 1;
        self.under_way
            .insert((now + self.random.below(longest + 1), self.number), message);
    }

    fn send(&mut self, now: u64, to: Shard, op: Vec<u8>, sender: Option<Sender>) -> u64 {
        self.number += 1;
        let number = self.number;
        self.senders.extend(sender.map(|it| (number, it)));
        self.put(now, Message::Op(to, number, op));
        number
    }

    /// Returns the number of the op's result.
    pub(super) fn send_native(&mut self, now: u64, to: Shard, op: Vec<u8>) -> u64 {
        self.send(now, to, op, Some(Sender::Native))
    }

    pub(super) fn tick(&mut self, shared: &Shared) {
        let (now, processes) = (shared.now.get(), shared.processes.borrow());
        for process in processes.values() {
            for (to, token, op) in process.sockets.take_for_groups() {
                self.send(
                    now,
                    to,
                    op,
                    Some(Sender::Replica(Rc::clone(process), token)),
                );
            }
            for (number, result) in process.results.take() {
                self.put(now, Message::Result(number, result));
            }
        }
        // An op that a deposed primary, or one whose request has timed out, could still send.
        let executed = shared.executed.borrow();
        if self.is_faulty && !executed.is_empty() && self.random.chance(150) {
            let (to, op) =
                &executed[executed.len() - 1 - self.random.index(executed.len().min(200))];
            self.send(now, *to, op.clone(), None);
        }
        while let Some(entry) = self.under_way.first_entry().filter(|it| it.key().0 <= now) {
            match entry.remove() {
                Message::Op(to, number, op) => {
                    let leaders: Vec<_> = processes
                        .iter()
                        .filter(|(at, it)| at.0 == to && it.leads.get())
                        .collect();
                    if !leaders.is_empty() {
                        leaders[self.random.index(leaders.len())]
                            .1
                            .inbox
                            .borrow_mut()
                            .push((number, op));
                    }
                }
                Message::Result(number, result) => match self.senders.remove(&number) {
                    Some(Sender::Replica(process, token)) => {
                        process.sockets.deliver_result(token, result)
                    }
                    Some(Sender::Native) => drop(self.native.insert(number, result)),
                    None => {}
                },
            }
        }
    }
}
