//! Strangers' clients. They register sessions without end, use some of them once, ask in the names
//! of others' sessions, and ask in the name of an address that isn't theirs.

use std::collections::VecDeque;

use electrode_store::KvOp;
use electrode_vr::{ClientId, Reply, RequestNumber, Token};
use electrode_wire::{
    Cookie, Envelope, FLAG_KERNEL, Question, decode_challenge, decode_reply, encode_request,
};

use crate::client::ENVELOPE;
use crate::machine::BLIND;
use crate::random::Random;

/// The number in the front of an op that no replica may execute: its request has a made-up token.
pub(crate) const FORGED: u64 = 1 << 62;

/// Tokens and names that are remembered.
const REMEMBERED: usize = 16;

/// The source address of a stranger's datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// Its own address, so it hears the answer.
    Own,
    /// The address of a host that never asked anything.
    Victim,
}

#[derive(Debug)]
pub(crate) struct Flood {
    replicas: usize,
    /// It offers its requests to the kernel, where kernels take any.
    envelope: Envelope,
    random: Random,
    guess: usize,
    /// Each replica's cookie for it.
    cookies: Vec<Cookie>,
    tokens: VecDeque<Token>,
    sessions: VecDeque<(ClientId, Token)>,
    /// Questions that a replica answered by a challenge, and so didn't look at.
    again: Vec<(usize, Question)>,
}

impl Flood {
    pub(crate) fn new(replicas: usize, offers: bool, random: Random) -> Flood {
        let flags = if offers { FLAG_KERNEL } else { 0 };
        Flood {
            replicas,
            envelope: Envelope { flags, ..ENVELOPE },
            random,
            guess: 0,
            cookies: vec![Cookie(0); replicas],
            tokens: VecDeque::new(),
            sessions: VecDeque::new(),
            again: Vec::new(),
        }
    }

    /// How long until the next datagram, at most `most`.
    pub(crate) fn pause(&mut self, most: u64) -> u64 {
        1 + self.random.below(most)
    }

    /// The datagrams that leave now: source, receiver and bytes. `sessions` are the clients'
    /// sessions, each with the number of its next request.
    pub(crate) fn due(&mut self, sessions: &[(ClientId, u64)]) -> Vec<(Sender, usize, Vec<u8>)> {
        let mut due: Vec<_> = std::mem::take(&mut self.again)
            .into_iter()
            .map(|(to, question)| (Sender::Own, to, self.encode(to, question)))
            .collect();
        if self.random.chance(200) {
            self.guess = self.random.index(self.replicas);
        }
        let to = self.guess;
        let question = self.question(sessions);
        if self.random.chance(100) {
            let cookie = Cookie(self.random.next());
            let mut bytes = Vec::new();
            encode_request(&self.envelope, question, cookie, &op(question), &mut bytes);
            due.push((Sender::Victim, to, bytes));
        } else {
            due.push((Sender::Own, to, self.encode(to, question)));
        }
        due
    }

    fn question(&mut self, sessions: &[(ClientId, u64)]) -> Question {
        let choice = self.random.below(10);
        let token = Token(self.random.next());
        if choice < 2 && !sessions.is_empty() {
            let (client, next) = self.random.pick(sessions);
            // A number that would be executed if the token weren't compared, or one that never
            // would.
            let guess = if self.random.chance(500) {
                next
            } else {
                1 + self.random.below(60)
            };
            let request = RequestNumber(guess);
            return Question {
                client,
                token,
                request,
            };
        }
        if choice < 4
            && let Some(at) = self.sessions.len().checked_sub(1)
        {
            let (client, token) = self.sessions[self.random.index(at + 1)];
            let request = RequestNumber(1);
            return Question {
                client,
                token,
                request,
            };
        }
        if choice < 6
            && let Some(at) = self.tokens.len().checked_sub(1)
        {
            return Question::registration(self.tokens[self.random.index(at + 1)]);
        }
        remember(&mut self.tokens, token);
        Question::registration(token)
    }

    fn encode(&self, to: usize, question: Question) -> Vec<u8> {
        let mut bytes = Vec::new();
        let cookie = self.cookies[to];
        let op = if question.client == ClientId::NOBODY {
            Vec::new()
        } else if self.sessions.contains(&(question.client, question.token)) {
            op_of(question.request.0, question.client)
        } else {
            op(question)
        };
        encode_request(&self.envelope, question, cookie, &op, &mut bytes);
        bytes
    }

    pub(crate) fn on_datagram(&mut self, bytes: &[u8]) {
        if let Ok((envelope, question, cookie)) = decode_challenge(bytes) {
            let from = usize::from(envelope.sender);
            self.cookies[from] = cookie;
            self.again.push((from, question));
            return;
        }
        let Ok(reply) = decode_reply(bytes) else {
            return;
        };
        if let Reply::Registered(client) = Reply::from(reply.reply) {
            remember(&mut self.sessions, (client, reply.question.token));
        }
        self.guess = reply.view.primary(self.replicas).index();
    }
}

/// The op of a request in another client's name.
fn op(question: Question) -> Vec<u8> {
    if question.client == ClientId::NOBODY {
        return Vec::new();
    }
    op_of(FORGED | BLIND, question.client)
}

fn op_of(number: u64, client: ClientId) -> Vec<u8> {
    let mut op = number.to_le_bytes().to_vec();
    op.extend(client.0.to_le_bytes());
    op.extend(KvOp::Get { key: b"flood" }.encode());
    op
}

fn remember<T>(list: &mut VecDeque<T>, one: T) {
    list.push_back(one);
    if list.len() > REMEMBERED {
        list.pop_front();
    }
}
