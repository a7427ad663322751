//! A group as one state machine with its primary's coordinator. Replication has simulations of its own.

use electrode_redis_machine::acl::Users;
use electrode_redis_server::cluster::{Calls, Coordinator, Outgoing, Plan, Times, Turn, is_read};
use electrode_redis_server::{Machine, Workers};
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Commands, Marks, Outcome, Results, Unit};
use electrode_store::cluster::{Cluster, Node};
use electrode_store::{Kv, level};
use electrode_vr::{
    ClientId, Context, CoreMachine as _, OpNumber, StateMachine as _, Time, UnixTime,
};

const MS: u64 = 1_000_000;

/// A command's timeout. The cluster's other times are shares of it.
pub(crate) const TIMEOUT: u64 = 500 * MS;

pub(crate) struct Group {
    pub(crate) machine: Machine,
    context: Context,
    /// Its configuration file.
    pub(crate) plan: Plan,
    /// `None` while it is down.
    pub(crate) primary: Option<(Coordinator, Calls)>,
    /// When that has to be polled.
    due: u64,
    pub(crate) times: Times,
    /// Between two polls without news.
    pub(crate) pause: u64,
}

impl Group {
    /// A stopped one, empty or from a backup. `floor` differs from that of every other.
    pub(crate) fn new(plan: Plan, backup: Option<Kv>, floor: u64, level: u32) -> Group {
        let is_new = backup.is_none();
        let context = Context::new(OpNumber(1), ClientId(7), UnixTime(1000))
            .at_level(level::FIRST)
            .above(floor << 40);
        let mut machine = Machine::new(backup.unwrap_or_default(), Workers::Simulated(1));
        machine.advance(&context);
        let context = context.at_level(level);
        let mut group = Group {
            machine,
            context,
            plan,
            primary: None,
            due: 0,
            times: Times(TIMEOUT),
            pause: TIMEOUT / 25,
        };
        if is_new {
            group.admin(&["acl", "load", &Users::default().text()]);
        }
        group
    }

    pub(crate) fn start(&mut self, entropy: u64) {
        (self.primary, self.due) = (Some((Coordinator::default(), Calls::new(entropy))), 0);
    }

    pub(crate) fn upgrade(&mut self, level: u32) {
        self.context = self.context.at_level(level.max(self.context.level));
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        self.machine.store().cluster().cloned()
    }

    pub(crate) fn problem(&self) -> Option<&str> {
        self.primary.as_ref()?.0.problem.as_deref()
    }

    pub(crate) fn execute(&mut self, op: &[u8]) -> Vec<u8> {
        let (machine, context) = (&mut self.machine, &mut self.context);
        if is_read(op) {
            return machine.read_at(context.elapsed, op).unwrap();
        }
        (self.due, context.log_op) = (0, context.log_op.next());
        let ops = match machine.needs_resolving(op) {
            true => std::iter::repeat_with(|| machine.resolve(context, op))
                .flatten()
                .next()
                .unwrap(),
            false => vec![op.to_vec()],
        };
        let apply = |op: &Vec<u8>| {
            while !machine.is_ready(context, op) {}
            machine.apply(context, op)
        };
        ops.iter().map(apply).collect::<Vec<_>>().pop().unwrap()
    }

    fn command(&mut self, words: &[&str], marks: Marks) -> Result<Option<String>, String> {
        let mut commands = Commands::default();
        commands.push(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>());
        let result = self.execute(
            &Unit {
                commands: commands.list(),
                ..Unit::default()
            }
            .to_op(marks, 1),
        );
        match Results::decode(&result).unwrap().next().unwrap() {
            Outcome::Executed { answers, .. } => match Answers::new(answers).next().unwrap() {
                Answer::Bulk(text) => Ok(Some(String::from_utf8_lossy(text).into())),
                Answer::Error(error) => Err(error.into()),
                _ => Ok(None),
            },
            other => Err(format!("{other:?}")),
        }
    }

    /// Runs a client's command. Returns its string, or the error.
    pub(crate) fn run(&mut self, words: &[&str]) -> Result<Option<String>, String> {
        self.command(words, Marks::empty())
    }

    pub(crate) fn admin(&mut self, words: &[&str]) {
        self.command(words, Marks::AT_PRIMARY | Marks::ADMIN)
            .unwrap();
    }

    pub(crate) fn on_result(&mut self, token: u64, result: Vec<u8>) {
        if let Some((_, calls)) = &mut self.primary {
            calls.on_result(token, Ok(result));
            self.due = 0;
        }
    }

    /// Returns its primary's requests.
    pub(crate) fn poll(&mut self, now: u64) -> Vec<Outgoing> {
        (self.context.time, self.context.elapsed) = (UnixTime(1000 + now / MS), now / MS);
        let Some((coordinator, calls)) = self.primary.as_mut().filter(|_| self.due <= now) else {
            return Vec::new();
        };
        Plan::give(Some(&self.plan), &self.machine);
        let mut turn = Turn {
            now: Time(now),
            times: self.times,
            store: &self.machine.store(),
            level: self.context.level,
            calls,
            workers: self.machine.workers(),
            is_converting: self.machine.is_converting(),
            batch_bytes: 100,
        };
        let nodes = [Node {
            index: 0,
            host: self.plan.addresses.clone(),
            port: 1,
            is_down: false,
        }];
        coordinator.poll(&mut turn, Some(&self.plan), &nodes);
        self.due = now + self.pause;
        std::mem::take(&mut calls.outgoing)
    }
}
