//! The requests of a connection behind the one that is under way (docs/internals/redis-port.md, "Pipelines").
//!
//! The connection goes on parsing while the commands don't depend on earlier replies. These followers may be sent at
//! once, as a chain. Their outcomes arrive in any order, and wait here until it is their turn.

use std::collections::VecDeque;
use std::mem;

use electrode_redis_machine::acl::User;
use electrode_redis_machine::table::{Here, Place};
use electrode_store::batch::ReadIndex;
use electrode_store::pipeline::{MAX_COMMANDS, MAX_PIPELINE_BYTES};
use electrode_vr::rules::{Rule, kept};

use super::acl::allows_all;
use super::{BATCH_BYTES, Connection, FULL, Handling, Purpose};
use crate::protocol::parser::Found;
use crate::request::{EarlyOutcome, Outcome, Request, State};
use crate::room::Lease;
use crate::service::Service;

/// Most followers, and the bytes from which on no further one is parsed.
const FOLLOWERS: usize = 1024;
const FOLLOWER_BYTES: usize = 2 << 20;

/// A chain without followers keeps buffers of so many bytes.
const KEPT_BYTES: usize = 256;

/// The followers of a connection. Each has a ticket: its number among all that the connection has had.
#[derive(Debug)]
pub(crate) struct Chain {
    /// In order. Those that were sent since the chain began come first.
    followers: VecDeque<Follower>,
    /// The ticket of the first.
    first: u64,
    /// The ticket of the next one to send, while the chain is whole.
    next: Option<u64>,
    /// The followers before this ticket had arrived when the group was last asked.
    covered: u64,
    /// The read index of the request that ended last.
    index: Option<ReadIndex>,
    /// No follower from this ticket on writes.
    reads_from: u64,
    /// How many followers aren't [`State::New`], and how many may be. It shrinks when they are skipped.
    sent: usize,
    window: usize,
    /// The replies that come before the followers' own, such as QUEUED.
    replies: VecDeque<u8>,
    /// Those behind the last follower.
    output: Vec<u8>,
    /// The memory of the followers, and the part of it that is reserved.
    bytes: usize,
    reserved: (usize, Option<Lease>),
    /// Whether there was a follower since a chain last began.
    is_expected: bool,
    /// Whether more input could make another follower.
    pub(super) wants_input: bool,
}

#[derive(Debug)]
struct Follower {
    request: Box<Request>,
    purpose: Purpose,
    /// So many bytes of [`Chain::replies`] come before its own.
    replies: usize,
    bytes: usize,
}

impl Default for Chain {
    fn default() -> Chain {
        Chain {
            followers: VecDeque::new(),
            first: 0,
            next: None,
            covered: 0,
            index: None,
            reads_from: 0,
            sent: 0,
            window: FOLLOWERS,
            replies: VecDeque::new(),
            output: Vec::new(),
            bytes: 0,
            reserved: (0, None),
            is_expected: false,
            wants_input: false,
        }
    }
}

impl Chain {
    pub(super) fn is_empty(&self) -> bool {
        self.followers.is_empty()
    }

    /// The ticket behind the last follower.
    fn end(&self) -> u64 {
        self.first + self.followers.len() as u64
    }

    fn position(&self, ticket: u64) -> Option<usize> {
        usize::try_from(ticket.checked_sub(self.first)?).ok()
    }

    /// The request before the followers is given to the group, perhaps not for the first time.
    pub(crate) fn on_asked(&mut self) {
        (self.next, self.covered) = (None, self.end());
    }

    /// The request's read index holds only for its own keys.
    pub(crate) fn share_no_index(&mut self) {
        self.covered = self.first;
    }

    /// Sends no further follower until it begins again.
    pub(crate) fn close(&mut self) {
        self.next = None;
    }

    /// The ticket and the request of the follower that may be sent now. Reads without a write behind them stay out of
    /// the log, and a long request goes alone.
    pub(crate) fn due(&self) -> Option<(u64, &Request)> {
        let ticket = self
            .next
            .filter(|next| *next < self.reads_from && self.sent < self.window)?;
        let request = &self.followers.get(self.position(ticket)?)?.request;
        (request.commands.list().bytes() <= MAX_PIPELINE_BYTES / 2).then_some((ticket, request))
    }

    /// The request of a follower that has no outcome yet.
    pub(crate) fn request(&self, ticket: u64) -> &Request {
        &self.followers[self.position(ticket).expect("it has no outcome")].request
    }

    /// That follower was sent.
    pub(crate) fn on_sent(&mut self, ticket: u64) {
        let at = self.position(ticket).expect("it was due");
        self.followers[at].request.state = State::InFlight;
        (self.next, self.sent) = (Some(ticket + 1), self.sent + 1);
    }

    fn push(&mut self, request: Box<Request>, purpose: Purpose, replies: &[u8]) {
        let own = size_of::<Follower>() + size_of::<Request>();
        let bytes = own + request.commands.list().bytes() + replies.len();
        self.replies.extend(replies);
        if request.writes() {
            self.reads_from = self.end() + 1;
        }
        (self.bytes, self.is_expected) = (self.bytes + bytes, true);
        self.followers.push_back(Follower {
            request,
            purpose,
            replies: replies.len(),
            bytes,
        });
    }

    /// Takes the first follower, and puts out the replies before its own.
    fn pop(&mut self, output: &mut Vec<u8>) -> Follower {
        let follower = self.followers.pop_front().expect("it has one");
        output.extend(self.replies.drain(..follower.replies));
        (self.first, self.bytes) = (self.first + 1, self.bytes - follower.bytes);
        match follower.request.state {
            State::New => self.close(),
            _ => (self.sent, self.window) = (self.sent - 1, FOLLOWERS.min(self.window + 1)),
        }
        if self.followers.is_empty() {
            self.followers.shrink_to(16);
            self.replies.shrink_to(KEPT_BYTES);
            self.reserved = (0, None);
        }
        follower
    }

    /// Whether a user may run the followers that may yet have to be sent.
    pub(super) fn is_allowed(&self, user: &User) -> bool {
        let is_open = |follower: &&Follower| !matches!(follower.request.state, State::Ended(_));
        (self.followers.iter().filter(is_open)).all(|it| allows_all(user, &it.request))
    }

    /// The user's rules have changed. What is left of a follower at its turn is checked again.
    pub(super) fn on_new_rules(&mut self) {
        for follower in &mut self.followers {
            follower.request.needs_check = true;
        }
    }

    pub(crate) fn assert_invariants(&self) {
        let is_sent = |follower: &&Follower| !follower.request.state.is_new();
        assert_eq!(self.followers.iter().filter(is_sent).count(), self.sent);
        assert_eq!(
            self.followers.iter().map(|it| it.bytes).sum::<usize>(),
            self.bytes
        );
        let replies = self.followers.iter().map(|it| it.replies);
        assert_eq!(replies.sum::<usize>(), self.replies.len());
        assert!(self.followers.len() <= FOLLOWERS && self.reads_from <= self.end());
        if let Some(next) = self.next.filter(|_| kept(Rule::ChainBeginsEmpty)) {
            let sent = self.followers.iter().take_while(is_sent).count();
            assert_eq!((self.position(next), sent), (Some(self.sent), self.sent));
        }
    }
}

/// Whether a command may be taken before the replies to earlier ones. It must not read or change the connection's
/// state, but for its transaction.
pub(super) fn may_follow(place: Place, handling: Handling) -> bool {
    match handling {
        Handling::Batch | Handling::Queue(_) => place == Place::Store,
        Handling::Here => matches!(place, Place::Here(Here::Multi | Here::Exec)),
        Handling::Block => false,
    }
}

impl Connection {
    /// Whether the outcome of what is under way changes nothing but the output.
    pub(super) fn takes_followers(&self) -> bool {
        let is_plain = match &self.purpose {
            None | Some(Purpose::Answers) => true,
            Some(Purpose::Transaction(queued)) => queued.is_plain(),
            Some(_) => false,
        };
        is_plain
            && self.replies.are_wanted()
            && self.caching.is_off()
            && self.watched.is_empty()
            && !self.closes
    }

    /// Whether its reads wait for all earlier ops: invalidations precede later replies, and the next reads after
    /// READONLY need no index.
    pub(crate) fn needs_current_state(&self) -> bool {
        self.recency.allows_lag || !self.caching.is_off()
    }

    /// Whether the request, which goes into the log now, begins a chain.
    pub(crate) fn begin_chain(&mut self) -> bool {
        let is_wanted = mem::take(&mut self.chain.is_expected) || !self.chain.is_empty();
        let is_free = self.chain.sent == 0 || !kept(Rule::ChainBeginsEmpty);
        if !(is_wanted && is_free && self.takes_followers() && self.request.is_whole()) {
            return false;
        }
        let chain = &mut self.chain;
        let unsent = chain
            .followers
            .iter()
            .take_while(|follower| !follower.request.state.is_new());
        chain.next = Some(chain.first + unsent.count() as u64);
        true
    }

    /// Whether a follower may be sent now.
    pub(crate) fn has_follower_due(&self, service: &Service) -> bool {
        self.chain.due().is_some()
            // It waits for its turn, so that it can be refused before it takes room in the log.
            && !service.machine.store().is_disk_full()
            && self.takes_answers()
            && !self.is_killed(service)
            && !self.closes
    }

    /// Makes followers of the commands that have arrived.
    pub(super) fn read_ahead(&mut self, service: &mut Service) {
        // Messages go out between requests, when no follower is left.
        let has_news = service.hub.clients[self.client.id].has_messages() || self.checks_channels;
        if has_news
            || service.is_draining()
            || !self.takes_followers()
            || !self.has_room_for_follower(service)
        {
            return;
        }
        let found = self.held.take().unwrap_or_else(|| self.parser.advance());
        if found == Ok(Found::Nothing) {
            self.chain.wants_input = true;
            return;
        }
        self.held = Some(found);
        let under_way = mem::replace(&mut self.request, service.requests.take());
        let its_purpose = self.purpose.take();
        mem::swap(&mut self.output, &mut self.chain.output);
        while self.has_room_for_follower(service) {
            self.gather_follower(service);
            let Some(purpose) = self.purpose.take() else {
                break;
            };
            let request = mem::replace(&mut self.request, service.requests.take());
            self.chain.push(request, purpose, &self.output);
            self.output.clear();
        }
        self.output.shrink_to(KEPT_BYTES);
        mem::swap(&mut self.output, &mut self.chain.output);
        self.replace_request(service, under_way);
        self.purpose = its_purpose;
    }

    fn gather_follower(&mut self, service: &mut Service) {
        self.chain.wants_input = false;
        for _ in 0..MAX_COMMANDS {
            if self.output.len() >= FULL {
                break;
            }
            let found = self.held.take().unwrap_or_else(|| self.parser.advance());
            if found == Ok(Found::Nothing) {
                self.chain.wants_input = !self.is_gathering();
                break;
            }
            if !self.take_input(service, found, true) {
                break;
            }
        }
        if self.purpose.is_none() && self.is_gathering() {
            self.ask(service, Purpose::Answers);
        }
    }

    /// The first followers are as short as a request. Further ones reserve memory that all connections share.
    fn has_room_for_follower(&mut self, service: &Service) -> bool {
        let chain = &mut self.chain;
        if chain.followers.len() == FOLLOWERS
            || chain.bytes >= FOLLOWER_BYTES
            || !service.room.has_spare()
        {
            return false;
        }
        let Some(more) = chain.bytes.checked_sub(chain.reserved.0 + BATCH_BYTES) else {
            return true;
        };
        let lease = service.room.take(more + BATCH_BYTES);
        lease.is_some_and(|lease| {
            chain.reserved.0 += more + BATCH_BYTES;
            lease.join(&mut chain.reserved.1);
            true
        })
    }

    /// Takes what became of a follower. `None`: nothing of it was executed, and it has to be sent again.
    pub(crate) fn on_follower(
        &mut self,
        service: &mut Service,
        ticket: u64,
        outcome: Option<Outcome<'_>>,
    ) {
        let chain = &mut self.chain;
        let is_turn = ticket == chain.first && self.purpose.is_none() && self.rest.is_none();
        if let Some(outcome @ Outcome::Executed { .. }) = outcome
            && is_turn
            && !chain.is_empty()
        {
            // Its answers need no copy.
            self.begin_follower(service);
            self.finish(service, outcome);
            return self.take_followers(service);
        }
        let Some(follower) = chain
            .position(ticket)
            .and_then(|at| chain.followers.get_mut(at))
        else {
            return;
        };
        follower.request.state = match outcome {
            Some(Outcome::Executed { commands, answers }) => {
                let answers = answers.to_vec();
                State::Ended(EarlyOutcome::Executed { commands, answers })
            }
            Some(Outcome::Aborted) => State::Ended(EarlyOutcome::Aborted),
            Some(Outcome::Failed {
                unknown, problem, ..
            }) => {
                let problem = problem.to_owned();
                State::Ended(EarlyOutcome::Failed { unknown, problem })
            }
            Some(Outcome::String(_)) => unreachable!("a follower goes through the log"),
            Some(Outcome::Refused(_)) | None => {
                (chain.next, chain.sent, chain.window) =
                    (None, chain.sent - 1, chain.window.div_ceil(2));
                State::New
            }
        };
        self.take_followers(service);
    }

    /// Takes the outcome of the request that [`Connection::advance`] asked for last.
    pub(crate) fn on_outcome(&mut self, service: &mut Service, outcome: Outcome<'_>) {
        self.finish(service, outcome);
        self.take_followers(service);
        self.count_errors(service);
    }

    fn finish(&mut self, service: &mut Service, outcome: Outcome<'_>) {
        self.chain.index = self.request.state.index();
        self.request.state = State::resumed(self.chain.index);
        self.has_new_replies = true;
        self.end_request(service, outcome);
    }

    /// Replies to the followers whose turn it is. The first that has to be sent becomes the request.
    #[inline]
    pub(super) fn take_followers(&mut self, service: &mut Service) {
        if !self.chain.is_empty() || !self.chain.output.is_empty() {
            self.end_followers(service);
        }
    }

    /// Makes the first follower the request. Returns its outcome, if that came early.
    fn begin_follower(&mut self, service: &mut Service) -> Option<EarlyOutcome> {
        let follower = self.chain.pop(&mut self.output);
        self.replace_request(service, follower.request);
        self.purpose = Some(follower.purpose);
        match mem::take(&mut self.request.state) {
            State::Ended(outcome) => Some(outcome),
            _ => None,
        }
    }

    #[inline(never)]
    fn end_followers(&mut self, service: &mut Service) {
        while self.purpose.is_none() && self.rest.is_none() {
            match self
                .chain
                .followers
                .front()
                .map(|first| &first.request.state)
            {
                None if self.closes => return,
                None => return self.output.extend(mem::take(&mut self.chain.output)),
                Some(State::InFlight) => return,
                Some(_) => {}
            }
            let is_covered =
                self.chain.first < self.chain.covered || !kept(Rule::IndexCoversFollower);
            match self.begin_follower(service) {
                Some(EarlyOutcome::Executed { commands, answers }) => self.finish(
                    service,
                    Outcome::Executed {
                        commands,
                        answers: &answers,
                    },
                ),
                Some(EarlyOutcome::Aborted) => self.finish(service, Outcome::Aborted),
                Some(EarlyOutcome::Failed { unknown, problem }) => {
                    let (sent, problem) = (self.request.unanswered(), &*problem);
                    self.finish(
                        service,
                        Outcome::Failed {
                            sent,
                            unknown,
                            problem,
                        },
                    );
                }
                None if self.closes => {
                    self.finish(
                        service,
                        Outcome::unsent("a command before it has no answer: it was not executed"),
                    );
                }
                None => {
                    let is_known = Some(self.request.level) <= service.level;
                    let shares_index = is_covered && is_known && self.request.is_local();
                    self.request.state = State::resumed(self.chain.index.filter(|_| shares_index));
                    (self.request.since, self.request.first_turn) = (service.now, None);
                }
            }
        }
    }
}
