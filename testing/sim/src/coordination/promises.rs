//! What the store promises to clients that coordinate through it, checked against all that they were
//! told. Times are by a clock that no replica's boot clock outruns.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::checks::{Rule, Violation};
use crate::plan::MS;

const ONE_HOLDER: Rule = Rule {
    name: "a lock has one holder at a time",
    source: "docs/store.md, \"Locks\"; docs/internals/protocol.md rule 31",
};
const TOKENS: Rule = Rule {
    name: "each holder has a higher fencing token than those before it",
    source: "docs/store.md, \"Locks\"",
};
const NOT_EARLY: Rule = Rule {
    name: "a key lasts for its TTL",
    source: "docs/internals/protocol.md rule 31",
};
const SEQUENCES: Rule = Rule {
    name: "a sequence gives each number once, in order",
    source: "docs/store.md, \"Sequences\"",
};
const WATCHES: Rule = Rule {
    name: "a watch misses nothing, or says so",
    source: "docs/store.md, \"Watches\"",
};

/// How many numbers of the sequence a client takes at a time.
pub(super) const COUNT: u64 = 3;

/// A client got the lock.
#[derive(Debug)]
pub(super) struct Grant {
    token: u64,
    place: u64,
    /// When it learned so.
    since: u64,
    /// Until when it relies on the lock; 0 once it has sent the release.
    pub(super) until: Cell<u64>,
}

/// All that the clients were told.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    grants: Vec<Rc<Grant>>,
    /// The last number of each range that was taken, by its place in the order.
    ranges: BTreeMap<u64, u64>,
    /// How many keys were seen to expire, and how many changes watches have reported.
    pub(crate) expiries: u64,
    pub(crate) changes: u64,
    /// The first promise that was broken.
    pub(crate) broken: Option<Violation>,
}

impl Promises {
    fn require(&mut self, rule: Rule, holds: bool, text: impl FnOnce() -> String) {
        if !holds && self.broken.is_none() {
            let text = text();
            self.broken = Some(Violation { rule, text });
        }
    }

    /// The fencing tokens of all grants.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = u64> {
        self.grants.iter().map(|grant| grant.token)
    }

    pub(super) fn granted(&mut self, token: u64, place: u64, since: u64, until: u64) -> Rc<Grant> {
        let grant = Rc::new(Grant {
            token,
            place,
            since,
            until: Cell::new(until),
        });
        self.compare(&grant);
        self.grants.push(Rc::clone(&grant));
        grant
    }

    pub(super) fn renewed(&mut self, grant: &Grant, until: u64) {
        grant.until.set(until);
        self.compare(grant);
    }

    /// Replies arrive in any order, so a grant is compared with earlier and later ones.
    fn compare(&mut self, grant: &Grant) {
        for other in self.grants.clone() {
            let (first, second) = match other.place.cmp(&grant.place) {
                std::cmp::Ordering::Less => (&*other, grant),
                std::cmp::Ordering::Greater => (grant, &*other),
                std::cmp::Ordering::Equal => continue,
            };
            let (earlier, later) = (first.token, second.token);
            self.require(TOKENS, earlier < later, || {
                format!("token {later} follows token {earlier}")
            });
            self.require(ONE_HOLDER, first.until.get() <= second.since, || {
                let left = (first.until.get() - second.since) / MS;
                format!("token {later} is granted while {earlier} has {left} ms left")
            });
        }
    }

    /// A key is gone that had to exist until then.
    pub(super) fn expired(&mut self, now: u64, until: u64) {
        self.expiries += 1;
        self.require(NOT_EARLY, now >= until, || {
            format!("a key is gone {} ms early", (until - now) / MS)
        });
    }

    /// A range of the sequence ends with this number.
    pub(super) fn taken(&mut self, place: u64, last: u64) {
        let before = self.ranges.range(..place).next_back().map_or(0, |it| *it.1);
        let after = self
            .ranges
            .range(place..)
            .next()
            .map_or(u64::MAX, |it| *it.1);
        let fits = before + COUNT <= last && last + COUNT <= after;
        self.require(SEQUENCES, fits, || {
            format!("a range that ends with {last} lies between those to {before} and {after}")
        });
        self.ranges.insert(place, last);
    }

    /// A watch reports a value of the sequence, after this one unless it has reported a gap.
    pub(super) fn watched(&mut self, before: Option<u64>, value: u64) {
        self.changes += 1;
        let follows = before.is_none_or(|before| before + COUNT == value);
        self.require(WATCHES, follows, || {
            format!("it reports {value} after {before:?}")
        });
    }

    /// A watch has reported all changes up to this place in the order.
    pub(super) fn caught_up(&mut self, place: u64, last: u64) {
        let taken = self
            .ranges
            .range(..=place)
            .next_back()
            .map_or(0, |it| *it.1);
        self.require(WATCHES, taken <= last, || {
            format!("it ends with {last}, though {taken} was taken before")
        });
    }
}
