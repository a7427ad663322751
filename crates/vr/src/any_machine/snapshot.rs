//! A snapshot of any type behind a pointer.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt::Debug;

use crate::ids::Digest;
use crate::pieces::{Needed, Pieces};
use crate::state_machine::RestoreError;

/// The snapshot of an [`AnyMachine`](super::AnyMachine). The default belongs to no machine and takes no bytes; the core
/// starts from [`CoreMachine::empty_snapshot`](crate::CoreMachine::empty_snapshot) instead.
#[derive(Debug, Default)]
pub struct AnySnapshot(Option<Box<dyn DynPieces>>);

impl AnySnapshot {
    pub(crate) fn new(snapshot: impl Pieces) -> AnySnapshot {
        AnySnapshot(Some(Box::new(snapshot)))
    }

    /// The snapshot that was put in.
    ///
    /// # Errors
    /// It has another type.
    pub(crate) fn downcast<P: Pieces>(self) -> Result<P, RestoreError> {
        let snapshot: Box<dyn Any> = self.0.ok_or_else(foreign)?;
        Ok(*snapshot.downcast().map_err(|_| foreign())?)
    }
}

/// [`Pieces`] without the methods that return `Self`.
trait DynPieces: Any + Debug + Send + Sync {
    fn dyn_length(&self) -> u64;
    fn dyn_piece(&self, offset: u64, count: usize) -> Vec<u8>;
    fn dyn_piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>>;
    fn dyn_add(&mut self, piece: &[u8]) -> Result<(), RestoreError>;
    fn dyn_is_ready_to_restore(&self) -> bool;
    fn dyn_digest(&self) -> Digest;
    fn dyn_deferred_length(&self) -> Option<u64>;
    fn dyn_prepare(&self, needed: Needed) -> bool;
    fn dyn_clone(&self) -> Box<dyn DynPieces>;
}

impl<P: Pieces> DynPieces for P {
    fn dyn_length(&self) -> u64 {
        self.length()
    }

    fn dyn_piece(&self, offset: u64, count: usize) -> Vec<u8> {
        self.piece(offset, count)
    }

    fn dyn_piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        self.piece_to_send(offset, count)
    }

    fn dyn_add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.add(piece)
    }

    fn dyn_is_ready_to_restore(&self) -> bool {
        self.is_ready_to_restore()
    }

    fn dyn_digest(&self) -> Digest {
        self.digest()
    }

    fn dyn_deferred_length(&self) -> Option<u64> {
        self.deferred_length()
    }

    fn dyn_prepare(&self, needed: Needed) -> bool {
        self.prepare(needed)
    }

    fn dyn_clone(&self) -> Box<dyn DynPieces> {
        Box::new(self.clone())
    }
}

impl Clone for AnySnapshot {
    fn clone(&self) -> AnySnapshot {
        AnySnapshot(self.0.as_deref().map(DynPieces::dyn_clone))
    }
}

impl Pieces for AnySnapshot {
    fn length(&self) -> u64 {
        self.0.as_deref().map_or(0, DynPieces::dyn_length)
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let snapshot = self.0.as_deref();
        snapshot.map_or_else(Vec::new, |snapshot| snapshot.dyn_piece(offset, count))
    }

    fn piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        let snapshot = self.0.as_deref();
        snapshot.map_or(Some(Vec::new()), |snapshot| {
            snapshot.dyn_piece_to_send(offset, count)
        })
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.0.as_deref_mut().ok_or_else(foreign)?.dyn_add(piece)
    }

    fn is_ready_to_restore(&self) -> bool {
        (self.0.as_deref()).is_none_or(DynPieces::dyn_is_ready_to_restore)
    }

    fn digest(&self) -> Digest {
        self.0.as_deref().map_or(Digest(0), DynPieces::dyn_digest)
    }

    fn deferred_length(&self) -> Option<u64> {
        self.0.as_deref()?.dyn_deferred_length()
    }

    fn prepare(&self, needed: Needed) -> bool {
        (self.0.as_deref()).is_none_or(|snapshot| snapshot.dyn_prepare(needed))
    }
}

fn foreign() -> RestoreError {
    RestoreError("another state machine made it".into())
}
