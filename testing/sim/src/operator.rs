//! An operator who changes the members of the group, has another replica lead, and takes backups, by
//! the requests that `electrode member`, `transfer-primary` and `backup` send.

use electrode_vr::{
    ClientId, Epoch, GroupId, GroupReply, Member, Reply, RequestNumber, Standing, StoredCheckpoint,
    Token, View, Wish,
};
use electrode_wire::{
    Cookie, Key, Question, decode_challenge, decode_reply, encode_request, proof,
};

use crate::backup::Backup;
use crate::client::ENVELOPE;
use crate::plan::{MS, Plan};
use crate::random::Random;

/// A list of members, and the epoch that it is for.
type Wanted = (u32, Vec<Member>);

#[derive(Debug)]
pub(crate) struct Operator {
    random: Random,
    key: Key,
    /// The longest pause between two wishes.
    pause: u64,
    /// All machines, as the first epoch has them.
    first: Epoch,
    group: GroupId,
    /// The newest epoch that a replica told of.
    epoch: Option<Epoch>,
    wish: Option<Wanted>,
    /// Every wish that was sent: a packet of it may come at any time.
    sent: Vec<Wanted>,
    guess: usize,
    cookies: Vec<Cookie>,
    /// The latest view that a replica answered from.
    view: View,
    backup: Backup,
    /// A machine that it removes, and then keeps out of the list for one more epoch.
    pub(crate) without: Option<usize>,
    /// The last normal view of a majority that waits for its permission.
    pub(crate) waiting: Option<View>,
    /// Whether a replica has ever refused a request.
    pub(crate) was_refused: bool,
}

impl Operator {
    pub(crate) fn new(plan: &Plan) -> Operator {
        Operator {
            random: Random::new(plan.seed ^ 0x09e2),
            key: Key(plan.key),
            pause: plan.changes.max(1),
            first: plan.first_epoch(),
            group: GroupId(0),
            epoch: None,
            wish: None,
            sent: Vec::new(),
            guess: 0,
            cookies: vec![Cookie(0); plan.replicas],
            view: View(0),
            without: None,
            waiting: None,
            was_refused: false,
            backup: Backup::new(
                plan.replicas,
                Key(plan.key),
                Random::new(plan.seed ^ 0xbac0),
            ),
        }
    }

    /// The group's key.
    pub(crate) fn key(&self) -> Key {
        self.key
    }

    /// The group has another key.
    pub(crate) fn set_key(&mut self, key: Key) {
        self.key = key;
        self.backup.set_key(key);
    }

    /// How long until it looks after the group again.
    pub(crate) fn pause(&mut self) -> u64 {
        let longest = if self.wish.is_some() {
            5 * MS
        } else {
            self.pause
        };
        MS + self.random.below(longest)
    }

    /// The voters of the epochs that it has asked for.
    pub(crate) fn asked(&self) -> impl Iterator<Item = (u32, Vec<usize>)> {
        self.sent.iter().map(|(number, members)| {
            let voters = members.iter().filter(|it| it.standing == Standing::Voter);
            (*number, voters.map(|it| it.replica.index()).collect())
        })
    }

    /// Whether it wants nothing more, and no packet of it could still change something.
    pub(crate) fn is_content(&self) -> bool {
        self.wish.is_none() && self.sent.is_empty()
    }

    /// The datagrams that leave now, with their receivers. In calm times it wants all machines back.
    pub(crate) fn due(&mut self, calm: bool) -> Vec<(usize, Vec<u8>)> {
        if self.random.chance(300) {
            self.guess = self.random.index(self.cookies.len());
        }
        if calm && self.random.chance(100) {
            // What it wanted amid the faults may be impossible.
            self.wish = None;
        }
        if self.wish.is_none()
            && let Some(epoch) = self.epoch.take()
        {
            self.sent.retain(|(number, _)| *number > epoch.number);
            let members = self.next_members(&epoch, calm);
            self.wish = members.map(|members| (epoch.number + 1, members));
            self.sent.extend(self.wish.clone());
        }
        let (question, op) = match &self.wish {
            None => {
                let question = Question {
                    client: ClientId::GROUP,
                    token: Token(7),
                    request: RequestNumber(RequestNumber::READS),
                };
                (question, Vec::new())
            }
            Some((number, members)) => {
                let op = Wish::Members(members.clone()).encode();
                let request = RequestNumber(u64::from(*number));
                let question = Question {
                    client: ClientId::GROUP,
                    token: proof(&self.key, self.group, request, &op),
                    request,
                };
                (question, op)
            }
        };
        let mut sent = vec![self.datagram(question, &op)];
        if !calm && self.random.chance(30) {
            sent.push(self.hand_over());
        }
        sent.push(self.backup.due(self.group, &self.cookies));
        sent
    }

    /// Wants another primary than that of the latest view.
    fn hand_over(&mut self) -> (usize, Vec<u8>) {
        let any = self.random.index(self.first.members.len());
        let any = self.first.members[any].replica;
        let wish = Wish::HandOver {
            view: self.view,
            to: self.random.chance(500).then_some(any),
        };
        let op = wish.encode();
        let request = RequestNumber(u64::from(self.view.epoch()) + 1);
        let question = Question {
            client: ClientId::GROUP,
            token: proof(&self.key, self.group, request, &op),
            request,
        };
        self.datagram(question, &op)
    }

    /// An admin request for replica `to`.
    pub(crate) fn request(
        &mut self,
        to: usize,
        group: GroupId,
        epoch: u32,
        wish: &Wish,
    ) -> Vec<u8> {
        let (op, request) = (wish.encode(), RequestNumber(u64::from(epoch) + 1));
        let question = Question {
            client: ClientId::GROUP,
            token: proof(&self.key, group, request, &op),
            request,
        };
        self.guess = to;
        self.datagram(question, &op).1
    }

    fn datagram(&self, question: Question, op: &[u8]) -> (usize, Vec<u8>) {
        let mut bytes = Vec::new();
        let cookie = self.cookies[self.guess];
        encode_request(&ENVELOPE, question, cookie, op, &mut bytes);
        (self.guess, bytes)
    }

    /// The members that it wants next; None: it is content.
    fn next_members(&mut self, epoch: &Epoch, calm: bool) -> Option<Vec<Member>> {
        use Standing::{Former, Learner, Voter};
        let mut members = epoch.members.clone();
        members.retain(|member| member.standing != Former);
        if let Some(dead) = self.without {
            members.retain(|member| member.replica.index() != dead);
            let listed = epoch.members.iter().any(|it| it.replica.index() == dead);
            return listed.then_some(members);
        }
        let absent = self.first.members.iter();
        let absent = absent.filter(|it| !members.iter().any(|of| of.replica == it.replica));
        let absent: Vec<Member> = absent
            .map(|member| Member {
                standing: Learner,
                ..member.clone()
            })
            .collect();
        let all = |members: &[Member], standing| {
            let all = members.iter().enumerate();
            let all = all.filter(|(_, member)| member.standing == standing);
            all.map(|(at, _)| at).collect::<Vec<usize>>()
        };
        let (voters, learners) = (all(&members, Voter), all(&members, Learner));
        let choice = match calm {
            true if absent.is_empty() => 0,
            true => 1,
            false => self.random.below(6),
        };
        match choice {
            0 if learners.is_empty() && self.sent.is_empty() => return None,
            // A wish from before may still come true. With one more epoch it can't.
            0 => learners.iter().for_each(|at| members[*at].standing = Voter),
            1 if absent.is_empty() => return None,
            1 => members.extend(absent),
            2 if voters.len() > 1 => members[self.random.pick(&voters)].standing = Learner,
            3 if voters.len() > 1 => {
                members.remove(self.random.pick(&voters));
            }
            4 if voters.len() > 1 && !learners.is_empty() => {
                members[self.random.pick(&learners)].standing = Voter;
                members.remove(self.random.pick(&voters));
            }
            5 if !learners.is_empty() => members[self.random.pick(&learners)].standing = Voter,
            _ => return None,
        }
        Some(members)
    }

    /// Takes an answer. Returns a backup when it is whole, and the replica that it is from.
    pub(crate) fn on_datagram(&mut self, bytes: &[u8]) -> Option<(usize, StoredCheckpoint)> {
        if let Ok((envelope, _, cookie)) = decode_challenge(bytes) {
            self.cookies[usize::from(envelope.sender)] = cookie;
            return None;
        }
        let reply = decode_reply(bytes).ok()?;
        self.group = reply.envelope.group;
        self.view = self.view.max(reply.view);
        let token = reply.question.token;
        let Reply::Done(answer) = Reply::from(reply.reply) else {
            return None;
        };
        let answer = GroupReply::decode(&answer)?;
        if self.backup.asked(token) {
            return self.backup.on_answer(&answer);
        }
        match answer {
            GroupReply::Members(epoch) => {
                let wanted = self.wish.as_ref().map_or(0, |(number, _)| *number);
                if epoch.number >= wanted {
                    (self.epoch, self.wish) = (Some(epoch), None);
                }
            }
            GroupReply::Refused(_) => (self.wish, self.was_refused) = (None, true),
            GroupReply::NotYet(_) => self.wish = None,
            GroupReply::Waiting(view) => self.waiting = view.or(self.waiting),
            GroupReply::Checkpoint(_)
            | GroupReply::Everything(..)
            | GroupReply::Piece(_)
            | GroupReply::Log(_)
            | GroupReply::Loss(_) => {}
        }
        None
    }
}
