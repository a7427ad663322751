//! A whole group on the bench.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use electrode_vr::{
    ClientId, Config, Effect, Epoch, GroupReply, Input, Member, Message, Promise, ReplicaId, Reply,
    RequestNumber, Standing, Start, Token, Wish,
};

use crate::support::*;

use Standing::Former;

/// A whole group, whose messages arrive in order unless a replica is cut off.
pub(crate) struct Group {
    pub(crate) up: BTreeMap<u8, Bench>,
    /// What each replica has on its disk.
    pub(crate) promises: BTreeMap<u8, (Promise, Arc<Epoch>)>,
    /// Replicas that neither hear nor are heard.
    pub(crate) cut: BTreeSet<u8>,
    pub(crate) on_the_way: VecDeque<(u8, u8, Message)>,
    pub(crate) answers: Vec<(RequestNumber, Reply)>,
    /// Replicas that ended since they were removed.
    pub(crate) gone: BTreeSet<u8>,
    pub(crate) requests: u64,
}

impl Group {
    /// Replicas 0 to `count - 1`, normal in view 0.
    pub(crate) fn of(count: u8) -> Group {
        let each = |index| Bench::unstarted(config(count.into(), index), Start::Bootstrap(GROUP));
        Group::with((0..count).map(each))
    }

    /// A group of these replicas.
    pub(crate) fn with(replicas: impl IntoIterator<Item = Bench>) -> Group {
        let mut group = Group {
            up: BTreeMap::new(),
            promises: BTreeMap::new(),
            cut: BTreeSet::new(),
            on_the_way: VecDeque::new(),
            answers: Vec::new(),
            gone: BTreeSet::new(),
            requests: 0,
        };
        group.up = (0..).zip(replicas).collect();
        group.pass(1);
        group
    }

    /// Gives one replica an input, and a flush after it.
    pub(crate) fn give(&mut self, to: u8, input: Input) {
        for input in [input, Input::Flush] {
            let Some(bench) = self.up.get_mut(&to) else {
                return;
            };
            let effects = bench.step_exactly(input);
            for effect in effects {
                self.carry_out(to, effect);
            }
        }
    }

    fn carry_out(&mut self, from: u8, effect: Effect) {
        let Some(bench) = self.up.get(&from) else {
            return;
        };
        match effect {
            Effect::Send { to, message } => self.on_the_way.push_back((from, to.0, message)),
            Effect::Broadcast(message) => {
                let epoch = Arc::clone(bench.replica.epoch());
                let others = epoch.members.iter().filter(|it| it.standing != Former);
                for to in others.map(|it| it.replica.0).filter(|to| *to != from) {
                    self.on_the_way.push_back((from, to, message.clone()));
                }
            }
            Effect::Persist(promise) => {
                let epoch = Arc::clone(bench.replica.epoch());
                self.promises.insert(from, (promise, epoch));
            }
            Effect::Removed { .. } => {
                self.up.remove(&from);
                self.gone.insert(from);
            }
            Effect::Unfit(_) => {
                self.up.remove(&from);
            }
            Effect::Reply { request, reply, .. } => self.answers.push((request, reply)),
            _ => {}
        }
    }

    pub(crate) fn deliver(&mut self) {
        while let Some((from, to, message)) = self.on_the_way.pop_front() {
            if !self.cut.contains(&from) && !self.cut.contains(&to) {
                let from = ReplicaId(from);
                self.give(to, Input::Message { from, message });
            }
        }
    }

    /// So many milliseconds pass.
    pub(crate) fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            let all: Vec<u8> = self.up.keys().copied().collect();
            for index in all {
                let Some(bench) = self.up.get_mut(&index) else {
                    continue;
                };
                bench.now = bench.now.plus(MS);
                if bench.replica.deadline() <= bench.now {
                    let entropy = electrode_vr::Nonce(bench.now.0 ^ u64::from(index) << 50);
                    let wall = electrode_vr::UnixTime(0);
                    self.give(index, Input::Tick { entropy, wall });
                }
            }
            self.deliver();
        }
    }

    pub(crate) fn leader(&self) -> Option<u8> {
        let leads =
            |it: &(&u8, &Bench)| it.1.replica.is_serving_primary() && !self.cut.contains(it.0);
        let leaders = self.up.iter().filter(leads);
        let newest = leaders.max_by_key(|(_, bench)| bench.shows().view);
        newest.map(|(index, _)| *index)
    }

    /// An op of client 1 is executed.
    pub(crate) fn works(&mut self) {
        self.executes(b"op");
    }

    /// So many milliseconds pass, with a request in each. The primary needs no heartbeat then.
    pub(crate) fn pass_under_load(&mut self, ms: u64) {
        let mut answered = true;
        for _ in 0..ms {
            self.requests += u64::from(answered);
            self.answers.clear();
            self.request(b"op");
            self.pass(1);
            answered = self.result().is_some();
        }
    }

    /// This op of client 1 is executed. Returns the result.
    pub(crate) fn executes(&mut self, op: &[u8]) -> Arc<[u8]> {
        self.requests += 1;
        for _ in 0..20 {
            self.request(op);
            self.pass(50);
            if let Some(result) = self.result() {
                return result;
            }
        }
        panic!("the group doesn't work: {}", self.describe());
    }

    /// Client 1 sends its latest request to the primary, if there is one.
    fn request(&mut self, op: &[u8]) {
        if let Some(leader) = self.leader() {
            let request = Input::Request {
                client: ClientId(1),
                token: Token(1),
                request: RequestNumber(self.requests),
                op: electrode_vr::Payload::from(op),
            };
            self.give(leader, request);
        }
    }

    /// The result of that request, if it has come.
    fn result(&self) -> Option<Arc<[u8]>> {
        self.answers.iter().find_map(|answer| match answer {
            (request, Reply::Done(result)) if request.0 == self.requests => {
                Some(Arc::clone(result))
            }
            _ => None,
        })
    }

    pub(crate) fn describe(&self) -> String {
        let each = self.up.iter().map(|(index, bench)| {
            let now = bench.shows();
            let epoch = bench.replica.epoch().number;
            format!(
                "{index}: {:?} epoch {epoch} view {} op {} commit {}; ",
                now.status, now.view, now.op, now.commit
            )
        });
        each.collect()
    }

    pub(crate) fn epoch(&self) -> Arc<Epoch> {
        let leader = self.leader().expect("somebody leads");
        Arc::clone(self.up[&leader].replica.epoch())
    }

    /// Asks the primary for these members.
    pub(crate) fn ask(&mut self, members: &[(u8, Standing)]) -> Option<GroupReply> {
        let members: Vec<Member> = members
            .iter()
            .map(|(replica, standing)| Member {
                replica: ReplicaId(*replica),
                standing: *standing,
                address: replica.to_string(),
            })
            .collect();
        self.wish(Wish::Members(members))
    }

    pub(crate) fn wish(&mut self, wish: Wish) -> Option<GroupReply> {
        let leader = self.leader().expect("somebody leads");
        self.wish_at(leader, wish)
    }

    pub(crate) fn wish_at(&mut self, replica: u8, wish: Wish) -> Option<GroupReply> {
        let number = u64::from(self.epoch().number) + 1;
        self.answers.clear();
        let request = Input::Request {
            client: ClientId::GROUP,
            token: Token(number),
            request: RequestNumber(number),
            op: wish.encode().into(),
        };
        self.give(replica, request);
        self.deliver();
        match self.answers.first() {
            Some((_, Reply::Done(bytes))) => GroupReply::decode(bytes),
            _ => None,
        }
    }

    /// The group gets these members, and works with them.
    pub(crate) fn change(&mut self, members: &[(u8, Standing)]) {
        match self.ask(members) {
            Some(GroupReply::Members(_)) => self.works(),
            other => panic!("{other:?}: {}", self.describe()),
        }
    }

    /// A new replica starts, whose configuration has all members and itself.
    pub(crate) fn join(&mut self, index: u8) {
        let count = usize::from(index) + 1;
        let mut bench = Bench::unstarted(config(count, index), Start::New);
        bench.now = self.up.values().next().expect("a group").now;
        self.up.insert(index, bench);
    }

    /// A replica's process ends, and starts again with its promise.
    pub(crate) fn restart(&mut self, index: u8) {
        self.restart_at_level(0, config(3, index));
    }

    /// The same with a release that knows operations up to this level.
    pub(crate) fn restart_at_level(&mut self, level: u32, settings: Config) {
        let index = settings.own.0;
        let now = self.up[&index].now;
        let (promise, epoch) = self.promises[&index].clone();
        let settings = Config { epoch, ..settings };
        let mut bench = Bench::at_level(level, settings, Start::Recover(promise));
        bench.replica.begin_with_sessions(SESSIONS);
        bench.now = now;
        self.up.insert(index, bench);
    }
}
