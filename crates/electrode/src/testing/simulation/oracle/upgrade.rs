//! Compares the reference with the release before it.
//!
//! The first ops of a seed have the previous release's level, and that release executes them too. A
//! replica may be upgraded or downgraded after any of them, so each of these cases is tried.

use std::cell::RefCell;

use super::{Failure, FailureKind, Fault, Op, Oracle, Step, guarded, shorten};
use crate::{Context, Digest, Pieces, RestoreError, StateMachine};

/// An instance of the previous release, whatever its type.
pub(in super::super) trait Previous {
    fn execute(&mut self, op: &Op, context: &Context) -> Vec<u8>;
    fn image(&self) -> Image;
    fn load(&mut self, image: &Image) -> Result<(), RestoreError>;
    fn levels(&self) -> Levels;
}

/// A snapshot as it passes between releases.
#[derive(PartialEq)]
pub(in super::super) struct Image {
    bytes: Vec<u8>,
    digest: Digest,
    digest_version: u32,
}

/// The levels that a release declares.
pub(in super::super) struct Levels {
    highest: u32,
    /// The methods that name the level at which a feature starts.
    features: [(&'static str, Option<u32>); 2],
}

impl<S: StateMachine> Previous for S {
    fn execute(&mut self, op: &Op, context: &Context) -> Vec<u8> {
        op.apply(self, context)
    }

    fn image(&self) -> Image {
        let snapshot = self.snapshot();
        Image {
            bytes: snapshot.piece(0, usize::try_from(snapshot.length()).unwrap_or(usize::MAX)),
            digest: snapshot.digest(),
            digest_version: self.digest_version(),
        }
    }

    fn load(&mut self, image: &Image) -> Result<(), RestoreError> {
        let mut snapshot = <Self as StateMachine>::Snapshot::default();
        if !image.bytes.is_empty() {
            snapshot.add(&image.bytes)?;
        }
        if snapshot.digest() != image.digest {
            return Err(RestoreError(
                "the releases compute different digests of it".into(),
            ));
        }
        self.restore(snapshot)
    }

    fn levels(&self) -> Levels {
        Levels {
            highest: self.level(),
            features: [
                ("elapsed_from_level", self.elapsed_from_level()),
                ("session_close_level", self.session_close_level()),
            ],
        }
    }
}

/// The previous release in one seed.
pub(super) struct Upgrade {
    /// It executes every op up to `last`.
    instance: RefCell<Box<dyn Previous>>,
    level: u32,
    /// The last place at which the group has replicas of both releases.
    pub(super) last: usize,
}

impl Upgrade {
    pub(super) fn new(instance: Box<dyn Previous>, last: usize) -> Upgrade {
        Upgrade {
            level: instance.levels().highest,
            instance: RefCell::new(instance),
            last,
        }
    }

    /// The group's level at this place, if that is still the previous release's.
    pub(super) fn level_at(&self, place: usize) -> Option<u32> {
        (place <= self.last).then_some(self.level)
    }
}

fn differs<T>(text: impl Into<String>) -> Result<T, Fault> {
    Err(Fault::Differs(text.into()))
}

impl<S: StateMachine> Oracle<S> {
    /// Checks the reference's latest step, if this is a simulation of an upgrade.
    pub(super) fn check_upgrade(&self) -> Result<(), Failure> {
        let (Some(upgrade), Some(previous)) = (&self.upgrade, &self.subject.previous) else {
            return Ok(());
        };
        let place = self.last();
        let checked = guarded(|| {
            let step = &self.steps.borrow()[place];
            if place == 0 {
                self.compare_levels(upgrade)?;
            }
            if place > upgrade.last {
                return self.find_unused_level(upgrade, place);
            }
            let old = &mut **upgrade.instance.borrow_mut();
            compare_results(step, old)?;
            self.compare_states(step, &old.image(), &mut *previous())
        });
        checked.map_err(|fault| {
            // A machine that isn't deterministic differs from any release.
            let divergence = self.first_divergence();
            divergence.unwrap_or_else(|| {
                self.classified(place, fault, FailureKind::Upgrade, "In the upgrade")
            })
        })
    }

    fn compare_levels(&self, upgrade: &Upgrade) -> Result<(), Fault> {
        let (old, new) = (
            upgrade.instance.borrow().levels(),
            self.reference.borrow().levels(),
        );
        if new.highest < old.highest {
            return differs(format!(
                "the level falls from {} to {}",
                old.highest, new.highest
            ));
        }
        let in_use = |from: Option<u32>| from.filter(|from| *from <= old.highest);
        for ((name, before), (_, after)) in old.features.into_iter().zip(new.features) {
            if in_use(before) != in_use(after) {
                return differs(format!(
                    "`{name}` changes from {before:?} to {after:?}, which affects ops of the previous release"
                ));
            }
        }
        Ok(())
    }

    /// `old` is the previous release's state after this step, and `downgraded` a new instance of it.
    fn compare_states(
        &self,
        step: &Step<S>,
        old: &Image,
        downgraded: &mut dyn Previous,
    ) -> Result<(), Fault> {
        let mut upgraded = (self.subject.machine)();
        if let Err(error) = upgraded.load(old) {
            return differs(format!(
                "the previous release's snapshot can't be restored: {error}"
            ));
        }
        let same = step.fingerprint.compare(&upgraded.snapshot(), "");
        if same.is_err() {
            return differs(
                "a replica that is upgraded after this op gets another state than one that was upgraded before it",
            );
        }
        let new = self.reference.borrow().image();
        if new.digest_version == old.digest_version && new.digest != old.digest {
            return differs("the releases have different digests with the same `digest_version`");
        }
        // A refusal only delays that replica until it is upgraded.
        if downgraded.load(&new).is_ok() && downgraded.image() != *old {
            return differs(
                "the previous release restores the new snapshot to another state than its own",
            );
        }
        Ok(())
    }

    /// Finds behaviour that waits for a level which the release doesn't declare.
    fn find_unused_level(&self, upgrade: &Upgrade, place: usize) -> Result<(), Fault> {
        let steps = self.steps.borrow();
        let (before, step) = (&steps[place - 1], &steps[place]);
        let is_raised = step.context.level > upgrade.level;
        let Some((op, result)) = step.command.as_ref().filter(|_| !is_raised) else {
            return Ok(());
        };
        let mut probe = (self.subject.machine)();
        before.restore(&mut probe, &mut self.chunks.borrow_mut())?;
        let level = upgrade.level.saturating_add(1);
        let same = op.apply(&mut probe, &step.context.at_level(level)) == *result;
        if same && step.fingerprint.compare(&probe.snapshot(), "").is_ok() {
            return Ok(());
        }
        differs(format!(
            "{} behaves differently at level {level}, but the release's level is still {}",
            shorten(&op.text),
            upgrade.level
        ))
    }
}

fn compare_results<S: StateMachine>(step: &Step<S>, old: &mut dyn Previous) -> Result<(), Fault> {
    let Some((op, result)) = &step.command else {
        return Ok(());
    };
    let expected = old.execute(op, &step.context);
    if expected == *result {
        return Ok(());
    }
    let show = |result| shorten(&(op.show)(result).unwrap_or_else(|why| format!("\"{why}\"")));
    differs(format!(
        "at level {}, {} returns {} in the new release, and {} in the previous one",
        step.context.level,
        shorten(&op.text),
        show(result),
        show(&expected)
    ))
}
