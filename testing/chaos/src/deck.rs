//! The faults of processes and links, as a deck of cards. It is shuffled by the seed and drawn
//! again and again, so that every kind has its turn.

use std::collections::BTreeMap;

use electrode_sim::Random;

use crate::plan::Durability;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Card {
    KillPrimary,
    KillBackup,
    /// Stopped by SIGTERM, as in a rolling restart.
    StopPrimary,
    StopBackup,
    /// Killed, and restarted with only some of the programs.
    Reprogram,
    /// Killed, and restarted with clocks that are ahead.
    SkewClock,
    /// All replicas are killed at once; they come back from their disks.
    PowerCut,
    PausePrimary,
    PauseBackup,
    /// Paused and resumed many times a second.
    Slow,
    IsolatePrimary,
    IsolateBackup,
    /// Gets no processor time, since other threads use all of it; its programs go on.
    StarvePrimary,
    /// One direction between two replicas is cut.
    OneWay,
    /// The group is split into two parts.
    Split,
    /// Two parts, with one replica that belongs to both.
    Bridge,
    /// Clients can't reach some of the replicas.
    CutClients,
    /// In disk mode: the file system of a replica hangs.
    HungDisk,
    /// In memory mode: the primary is killed while the other replicas' disks have room only for
    /// their promises.
    FullDisks,
    /// In disk mode: another program fills the file system of one replica, or of all.
    FilledDisks,
    /// One replica, or each, sends through a link of 10 to 50 Mbit/s.
    NarrowLinks,
    /// A filter before the replica's own program passes packets that the program would copy.
    Bypass,
    /// A client registers many sessions and uses none.
    Flood,
}

impl Card {
    const ALL: [Card; 23] = [
        Card::FilledDisks,
        Card::NarrowLinks,
        Card::HungDisk,
        Card::Bypass,
        Card::FullDisks,
        Card::Flood,
        Card::KillPrimary,
        Card::PauseBackup,
        Card::IsolatePrimary,
        Card::StopPrimary,
        Card::PowerCut,
        Card::OneWay,
        Card::SkewClock,
        Card::PausePrimary,
        Card::Split,
        Card::KillBackup,
        Card::CutClients,
        Card::StarvePrimary,
        Card::Slow,
        Card::StopBackup,
        Card::Reprogram,
        Card::IsolateBackup,
        Card::Bridge,
    ];

    /// Whether it can happen to a group of this kind. In memory mode a group wouldn't survive a
    /// power cut, and nothing waits for a disk. In disk mode no view begins without room for its log.
    pub(crate) fn fits(self, durability: Durability) -> bool {
        match self {
            Card::PowerCut | Card::HungDisk | Card::FilledDisks => durability != Durability::Memory,
            Card::FullDisks => durability == Durability::Memory,
            _ => true,
        }
    }

    /// Its name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Card::KillPrimary => "primary killed",
            Card::KillBackup => "backup killed",
            Card::StopPrimary => "primary told to stop",
            Card::StopBackup => "backup told to stop",
            Card::StarvePrimary => "primary starved",
            Card::Reprogram => "restarted with other programs",
            Card::SkewClock => "restarted with clocks ahead",
            Card::PowerCut => "all killed at once",
            Card::PausePrimary => "primary paused",
            Card::PauseBackup => "backup paused",
            Card::Slow => "replica slowed down",
            Card::IsolatePrimary => "primary isolated",
            Card::IsolateBackup => "backup isolated",
            Card::OneWay => "one direction cut",
            Card::Split => "group split",
            Card::Bridge => "group split with a bridge",
            Card::CutClients => "clients cut off from some",
            Card::HungDisk => "disk hung",
            Card::FullDisks => "primary killed over full disks",
            Card::FilledDisks => "disks filled under load",
            Card::NarrowLinks => "links narrowed",
            Card::Bypass => "program bypassed",
            Card::Flood => "flood of sessions",
        }
    }
}

/// The faults of a run: the deck, and the faults so far.
#[derive(Debug)]
pub(crate) struct Deck {
    kinds: Vec<Card>,
    cards: Vec<Card>,
    pub(crate) random: Random,
    /// How often each kind happened.
    pub(crate) happened: BTreeMap<&'static str, u64>,
}

impl Deck {
    /// A deck of all kinds. Without time namespaces, clocks can't be ahead, and that kind is left
    /// out.
    pub(crate) fn new(seed: u64, clocks: bool) -> Deck {
        let all = Card::ALL.into_iter();
        let kinds: Vec<Card> = all
            .filter(|card| clocks || *card != Card::SkewClock)
            .collect();
        Deck {
            cards: Vec::new(),
            random: Random::new(seed),
            happened: kinds.iter().map(|card| (card.name(), 0)).collect(),
            kinds,
        }
    }

    /// The next card. An empty deck is shuffled first.
    pub(crate) fn draw(&mut self) -> Card {
        if self.cards.is_empty() {
            self.cards = self.shuffled();
        }
        self.cards.pop().unwrap_or(Card::KillBackup)
    }

    /// Puts a card back that isn't possible now; it comes again before the deck is empty.
    pub(crate) fn put_back(&mut self, card: Card) {
        self.cards.insert(0, card);
        if self.cards.len() == 1 {
            // This is the last card, and may not be possible for long.
            let more = self.shuffled();
            self.cards.extend(more);
        }
    }

    fn shuffled(&mut self) -> Vec<Card> {
        let mut cards = self.kinds.clone();
        for at in (1..cards.len()).rev() {
            cards.swap(at, self.random.index(at + 1));
        }
        // The last card is drawn first, so kinds that have never happened go to the end.
        cards.sort_by_key(|card| self.happened.get(card.name()) == Some(&0));
        cards
    }

    /// Shuffles a new deck, for a group of another kind.
    pub(crate) fn shuffle(&mut self) {
        self.cards = self.shuffled();
    }
}
