//! Two releases of an [`Application`] as one [`StateMachine`], which changes over at one op.

use std::ops::Deref;
use std::sync::OnceLock;

use postcard::ser_flavors::Flavor;

use super::encoding::{UNSUPPORTED, why_unencodable};
use super::{Application, Typed};
use crate::{Context, RestoreError, StateMachine};

/// The state machine of a typed application: [`Typed`] or [`Upgraded`]. It dereferences to the
/// application of its latest release.
pub trait Release: StateMachine<Snapshot = Vec<u8>> + Deref<Target: Application> + Sealed {}

/// The two halves of a snapshot and of a restore, so that another thread can do the long one.
pub trait Sealed {
    /// The state that a snapshot has.
    type Decoded;

    /// Writes the bytes of a snapshot.
    fn encode_to<F: Flavor>(&self, output: F) -> Result<F::Output, String>;
    /// Reads them.
    fn decode(snapshot: &[u8]) -> Result<Self::Decoded, RestoreError>;
    /// Replaces the state.
    fn install(&mut self, decoded: Self::Decoded);
}

/// The state of one of two releases.
#[derive(Debug)]
pub enum Decoded<P, A> {
    Previous(P),
    Next(Typed<A>),
}

impl<P: Release, A: Application> Sealed for Upgraded<P, A> {
    type Decoded = Decoded<P::Decoded, A>;

    fn encode_to<F: Flavor>(&self, output: F) -> Result<F::Output, String> {
        match self.active() {
            Some(next) => next.encode_to(output),
            None => self.previous.encode_to(output),
        }
    }

    fn decode(snapshot: &[u8]) -> Result<Self::Decoded, RestoreError> {
        let version = postcard::take_from_bytes::<u32>(snapshot).map(|(version, _)| version);
        if version.is_ok_and(|version| version > <P::Target>::STATE_VERSION) {
            Typed::decode(snapshot).map(Decoded::Next)
        } else {
            P::decode(snapshot).map(Decoded::Previous)
        }
    }

    fn install(&mut self, decoded: Self::Decoded) {
        self.switched = matches!(decoded, Decoded::Next(_));
        self.next = match decoded {
            Decoded::Next(next) => OnceLock::from(next),
            Decoded::Previous(previous) => {
                self.previous.install(previous);
                OnceLock::new()
            }
        };
    }
}

impl<A: Application> Release for Typed<A> {}
impl<P: Release, A: Application> Release for Upgraded<P, A> {}

/// The state machine that [`Builder::upgrade_to`](crate::Builder::upgrade_to) makes.
///
/// It is the previous release `P`, with its results and snapshots, until the group's level is above
/// that release's. At the next command every replica calls [`Application::migrate`], and continues
/// as `A`.
#[derive(Clone, Debug)]
pub struct Upgraded<P, A> {
    previous: P,
    /// Whether `next` is the state. Until then it only caches the migration of `previous`.
    switched: bool,
    next: OnceLock<Typed<A>>,
}

impl<P: Release, A: Application> Upgraded<P, A> {
    #[track_caller]
    pub(crate) fn new(previous: P) -> Upgraded<P, A> {
        const {
            assert!(
                is_equal(A::NAME, <P::Target>::NAME),
                "`upgrade_to`: both releases need the same `NAME`"
            );
            assert!(
                A::LEVEL > <P::Target>::LEVEL,
                "`upgrade_to`: raise `LEVEL` above the previous release's"
            );
            assert!(
                A::STATE_VERSION > <P::Target>::STATE_VERSION,
                "`upgrade_to`: raise `STATE_VERSION` above the previous release's"
            );
        }
        let upgraded = Self {
            previous,
            switched: false,
            next: OnceLock::new(),
        };
        // Without `migrate` the first upgraded replica fails now, and not all of them later.
        upgraded.expect_migrated();
        upgraded
    }

    fn migrated(&self) -> Result<&Typed<A>, RestoreError> {
        if let Some(next) = self.next.get() {
            return Ok(next);
        }
        let state = postcard::to_vec(&*self.previous);
        let state = state.map_err(|error| RestoreError(why_unencodable(&error).into()))?;
        let next = A::migrate(<P::Target>::STATE_VERSION, &state)?;
        Ok(self.next.get_or_init(|| Typed::new(next)))
    }

    #[track_caller]
    fn expect_migrated(&self) -> &Typed<A> {
        match self.migrated() {
            Ok(next) => next,
            Err(RestoreError(why)) => panic!("`migrate` of {} fails: {why}", A::NAME),
        }
    }

    fn active(&self) -> Option<&Typed<A>> {
        self.next.get().filter(|_| self.switched)
    }

    /// The result of a read, from the release that knows it.
    fn read_by(
        &self,
        read_previous: impl FnOnce(&P) -> Option<Vec<u8>>,
        read_next: impl FnOnce(&Typed<A>) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        if let Some(next) = self.active() {
            return read_next(next);
        }
        let answer = read_previous(&self.previous)?;
        // A new query must not depend on whether a command has come since the upgrade.
        match (answer == [UNSUPPORTED]).then(|| self.migrated()) {
            Some(Ok(next)) => read_next(next),
            _ => Some(answer),
        }
    }

    /// The new release, if it executes this op. The border is the previous release's level, since
    /// later releases may raise `A::LEVEL` again.
    fn next_at(&mut self, context: &Context) -> Option<&mut Typed<A>> {
        if !self.switched && context.level > <P::Target>::LEVEL {
            self.expect_migrated();
            self.switched = true;
        }
        if !self.switched {
            self.next.take();
        }
        self.next.get_mut()
    }
}

/// Before the change this is what [`Application::migrate`] makes of the present state.
impl<P: Release, A: Application> Deref for Upgraded<P, A> {
    type Target = A;

    fn deref(&self) -> &A {
        self.expect_migrated()
    }
}

impl<P: Release, A: Application> StateMachine for Upgraded<P, A> {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        if let Some(answer) = self.timed_read(context.elapsed, op) {
            return answer;
        }
        match self.next_at(context) {
            Some(next) => next.apply(context, op),
            None => self.previous.apply(context, op),
        }
    }

    fn is_read(&self, op: &[u8]) -> bool {
        self.previous.is_read(op)
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        self.read_by(|previous| previous.read(op), |next| next.read(op))
    }

    fn timed_read(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.read_by(
            |previous| previous.timed_read(elapsed, op),
            |next| next.timed_read(elapsed, op),
        )
    }

    fn level(&self) -> u32 {
        A::LEVEL
    }

    fn elapsed_from_level(&self) -> Option<u32> {
        self.previous.elapsed_from_level()
    }

    fn needs_disk(&self, op: &[u8]) -> bool {
        super::machine::needs_disk::<A>(op)
            || self.active().is_none() && self.previous.needs_disk(op)
    }

    fn has_timers(&self) -> bool {
        (self.active()).map_or_else(|| self.previous.has_timers(), Typed::has_timers)
    }

    fn advance(&mut self, context: &Context) {
        match self.next_at(context) {
            Some(next) => next.advance(context),
            None => self.previous.advance(context),
        }
    }

    fn digest_version(&self) -> u32 {
        (self.active()).map_or_else(|| self.previous.digest_version(), Typed::digest_version)
    }

    fn session_close_level(&self) -> Option<u32> {
        self.previous.session_close_level()
    }

    fn snapshot(&self) -> Vec<u8> {
        (self.active()).map_or_else(|| self.previous.snapshot(), Typed::snapshot)
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.install(Self::decode(&snapshot)?);
        Ok(())
    }
}

const fn is_equal(left: &str, right: &str) -> bool {
    let (mut left, mut right) = (left.as_bytes(), right.as_bytes());
    while let ([first, more @ ..], [other, others @ ..]) = (left, right)
        && *first == *other
    {
        (left, right) = (more, others);
    }
    left.is_empty() && right.is_empty()
}
