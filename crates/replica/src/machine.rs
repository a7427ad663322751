//! Any state machine behind a pointer. Core and driver are then compiled once, in this crate,
//! instead of once for each state machine in the crate that names it. The price is one indirect call
//! for each op.

use std::any::Any;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use electrode_vr::state_machine::Step;
use electrode_vr::{
    Context, Credit, Digest, Payload, Pieces, RestoreError, StateMachine, StoredSettings,
};

/// A state machine of any type.
pub(crate) struct AnyMachine<'m>(Box<dyn DynMachine + 'm>);

impl<'m> AnyMachine<'m> {
    pub(crate) fn new(machine: impl StateMachine + 'm) -> AnyMachine<'m> {
        AnyMachine(Box::new(machine))
    }
}

/// [`StateMachine`] without its associated type.
trait DynMachine {
    fn dyn_apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8>;
    fn dyn_apply_shared(&mut self, context: &Context, op: &Payload) -> Vec<u8>;
    fn dyn_is_read(&self, op: &[u8]) -> bool;
    fn dyn_is_within(&self, op: &[u8], prefix: &[u8]) -> bool;
    fn dyn_keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool;
    fn dyn_read(&self, op: &[u8]) -> Option<Vec<u8>>;
    fn dyn_read_at(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>>;
    fn dyn_elapsed_from_level(&self) -> Option<u32>;
    fn dyn_has_timers(&self) -> bool;
    fn dyn_advance(&mut self, context: &Context);
    fn dyn_digest_version(&self) -> u32;
    fn dyn_level(&self) -> u32;
    fn dyn_session_close_level(&self) -> Option<u32>;
    fn dyn_needs_resolving(&self, op: &[u8]) -> bool;
    fn dyn_resolve(&mut self, context: &Context, op: &[u8]) -> Option<Vec<Vec<u8>>>;
    fn dyn_resolve_after(
        &mut self,
        earlier: &[Step<'_>],
        context: &Context,
        op: &[u8],
    ) -> Option<Vec<Vec<u8>>>;
    fn dyn_is_ready(&mut self, context: &Context, op: &[u8]) -> bool;
    fn dyn_should_yield(&self) -> bool;
    fn dyn_is_urgent(&self, op: &[u8]) -> bool;
    fn dyn_needs_disk(&self, op: &[u8]) -> bool;
    fn dyn_adaptive_from_level(&self) -> u32;
    fn dyn_credit(&self, op_bytes: usize) -> Credit;
    fn dyn_is_cacheable(&self, op: &[u8]) -> bool;
    fn dyn_is_admin(&self, op: &[u8]) -> bool;
    fn dyn_stored_settings(&self) -> Option<StoredSettings>;
    fn dyn_snapshot(&self) -> Box<dyn DynPieces>;
    fn dyn_empty_snapshot(&self) -> Box<dyn DynPieces>;
    fn dyn_migrate_snapshot(&self, bytes: &[u8]) -> Result<Box<dyn DynPieces>, RestoreError>;
    fn dyn_restore(&mut self, snapshot: Box<dyn Any>) -> Result<(), RestoreError>;
}

impl<S: StateMachine> DynMachine for S {
    fn dyn_apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        self.apply(context, op)
    }

    fn dyn_apply_shared(&mut self, context: &Context, op: &Payload) -> Vec<u8> {
        self.apply_shared(context, op)
    }

    fn dyn_is_read(&self, op: &[u8]) -> bool {
        self.is_read(op)
    }

    fn dyn_is_within(&self, op: &[u8], prefix: &[u8]) -> bool {
        self.is_within(op, prefix)
    }

    fn dyn_keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool {
        self.keys(op, name)
    }

    fn dyn_read(&self, op: &[u8]) -> Option<Vec<u8>> {
        self.read(op)
    }

    fn dyn_read_at(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.read_at(elapsed, op)
    }

    fn dyn_elapsed_from_level(&self) -> Option<u32> {
        self.elapsed_from_level()
    }

    fn dyn_has_timers(&self) -> bool {
        self.has_timers()
    }

    fn dyn_advance(&mut self, context: &Context) {
        self.advance(context);
    }

    fn dyn_digest_version(&self) -> u32 {
        self.digest_version()
    }

    fn dyn_level(&self) -> u32 {
        self.level()
    }

    fn dyn_session_close_level(&self) -> Option<u32> {
        self.session_close_level()
    }

    fn dyn_needs_resolving(&self, op: &[u8]) -> bool {
        self.needs_resolving(op)
    }

    fn dyn_resolve(&mut self, context: &Context, op: &[u8]) -> Option<Vec<Vec<u8>>> {
        self.resolve(context, op)
    }

    fn dyn_resolve_after(
        &mut self,
        earlier: &[Step<'_>],
        context: &Context,
        op: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        self.resolve_after(earlier, context, op)
    }

    fn dyn_is_ready(&mut self, context: &Context, op: &[u8]) -> bool {
        self.is_ready(context, op)
    }

    fn dyn_should_yield(&self) -> bool {
        self.should_yield()
    }

    fn dyn_needs_disk(&self, op: &[u8]) -> bool {
        self.needs_disk(op)
    }

    fn dyn_adaptive_from_level(&self) -> u32 {
        self.adaptive_from_level()
    }

    fn dyn_is_urgent(&self, op: &[u8]) -> bool {
        self.is_urgent(op)
    }

    fn dyn_credit(&self, op_bytes: usize) -> Credit {
        self.credit(op_bytes)
    }

    fn dyn_is_cacheable(&self, op: &[u8]) -> bool {
        self.is_cacheable(op)
    }

    fn dyn_is_admin(&self, op: &[u8]) -> bool {
        self.is_admin(op)
    }

    fn dyn_stored_settings(&self) -> Option<StoredSettings> {
        self.stored_settings()
    }

    fn dyn_snapshot(&self) -> Box<dyn DynPieces> {
        Box::new(self.snapshot())
    }

    fn dyn_empty_snapshot(&self) -> Box<dyn DynPieces> {
        Box::new(self.empty_snapshot())
    }

    fn dyn_migrate_snapshot(&self, bytes: &[u8]) -> Result<Box<dyn DynPieces>, RestoreError> {
        Ok(Box::new(self.migrate_snapshot(bytes)?))
    }

    fn dyn_restore(&mut self, snapshot: Box<dyn Any>) -> Result<(), RestoreError> {
        self.restore(*snapshot.downcast().map_err(|_| foreign())?)
    }
}

impl StateMachine for AnyMachine<'_> {
    type Snapshot = AnySnapshot;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        let applied = catch_unwind(AssertUnwindSafe(|| self.0.dyn_apply(context, op)));
        applied.unwrap_or_else(|panic| panic_in(context, panic))
    }

    fn apply_shared(&mut self, context: &Context, op: &Payload) -> Vec<u8> {
        let applied = catch_unwind(AssertUnwindSafe(|| self.0.dyn_apply_shared(context, op)));
        applied.unwrap_or_else(|panic| panic_in(context, panic))
    }

    fn is_read(&self, op: &[u8]) -> bool {
        self.0.dyn_is_read(op)
    }

    fn is_within(&self, op: &[u8], prefix: &[u8]) -> bool {
        self.0.dyn_is_within(op, prefix)
    }

    fn keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool {
        self.0.dyn_keys(op, name)
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        self.0.dyn_read(op)
    }

    fn read_at(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.0.dyn_read_at(elapsed, op)
    }

    fn elapsed_from_level(&self) -> Option<u32> {
        self.0.dyn_elapsed_from_level()
    }

    fn has_timers(&self) -> bool {
        self.0.dyn_has_timers()
    }

    fn advance(&mut self, context: &Context) {
        let advanced = catch_unwind(AssertUnwindSafe(|| self.0.dyn_advance(context)));
        advanced.unwrap_or_else(|panic| panic_in(context, panic));
    }

    fn digest_version(&self) -> u32 {
        self.0.dyn_digest_version()
    }

    fn level(&self) -> u32 {
        self.0.dyn_level()
    }

    fn session_close_level(&self) -> Option<u32> {
        self.0.dyn_session_close_level()
    }

    fn needs_resolving(&self, op: &[u8]) -> bool {
        self.0.dyn_needs_resolving(op)
    }

    fn resolve(&mut self, context: &Context, op: &[u8]) -> Option<Vec<Vec<u8>>> {
        self.0.dyn_resolve(context, op)
    }

    fn resolve_after(
        &mut self,
        earlier: &[Step<'_>],
        context: &Context,
        op: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        self.0.dyn_resolve_after(earlier, context, op)
    }

    fn is_ready(&mut self, context: &Context, op: &[u8]) -> bool {
        self.0.dyn_is_ready(context, op)
    }

    fn should_yield(&self) -> bool {
        self.0.dyn_should_yield()
    }

    fn needs_disk(&self, op: &[u8]) -> bool {
        self.0.dyn_needs_disk(op)
    }

    fn adaptive_from_level(&self) -> u32 {
        self.0.dyn_adaptive_from_level()
    }

    fn is_urgent(&self, op: &[u8]) -> bool {
        self.0.dyn_is_urgent(op)
    }

    fn credit(&self, op_bytes: usize) -> Credit {
        self.0.dyn_credit(op_bytes)
    }

    fn is_admin(&self, op: &[u8]) -> bool {
        self.0.dyn_is_admin(op)
    }

    fn stored_settings(&self) -> Option<StoredSettings> {
        self.0.dyn_stored_settings()
    }

    fn is_cacheable(&self, op: &[u8]) -> bool {
        self.0.dyn_is_cacheable(op)
    }

    fn snapshot(&self) -> AnySnapshot {
        AnySnapshot(Some(self.0.dyn_snapshot()))
    }

    fn empty_snapshot(&self) -> AnySnapshot {
        AnySnapshot(Some(self.0.dyn_empty_snapshot()))
    }

    fn migrate_snapshot(&self, bytes: &[u8]) -> Result<AnySnapshot, RestoreError> {
        Ok(AnySnapshot(Some(self.0.dyn_migrate_snapshot(bytes)?)))
    }

    fn restore(&mut self, snapshot: AnySnapshot) -> Result<(), RestoreError> {
        self.0.dyn_restore(snapshot.0.ok_or_else(foreign)?)
    }
}

/// The snapshot of an [`AnyMachine`]. The default belongs to no machine and takes no bytes; the core
/// starts from [`StateMachine::empty_snapshot`] instead.
#[derive(Debug, Default)]
pub(crate) struct AnySnapshot(Option<Box<dyn DynPieces>>);

/// [`Pieces`] without the methods that return `Self`.
trait DynPieces: Any + Debug + Send + Sync {
    fn dyn_length(&self) -> u64;
    fn dyn_piece(&self, offset: u64, count: usize) -> Vec<u8>;
    fn dyn_piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>>;
    fn dyn_add(&mut self, piece: &[u8]) -> Result<(), RestoreError>;
    fn dyn_is_ready_to_restore(&self) -> bool;
    fn dyn_digest(&self) -> Digest;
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
        snapshot.map_or(Some(Vec::new()), |it| it.dyn_piece_to_send(offset, count))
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
}

/// Continues a panic of `apply` or `advance`, with the op's number and the remedy in the log and in the message.
#[cold]
fn panic_in(context: &Context, panic: Box<dyn Any + Send>) -> ! {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    let message = owned.or_else(|| panic.downcast_ref::<&str>().copied());
    let text = format!(
        "the state machine panicked in op {} of session {}: {}. Every replica that executes this op will panic too. Deploy a \
         binary that handles the op, or restore a backup without it (docs/operating/recovery.md, \"An op that panics\")",
        context.log_op,
        context.session,
        message.unwrap_or("no message")
    );
    tracing::error!("{text}");
    // The program may expect its own type of payload.
    if message.is_none() {
        resume_unwind(panic);
    }
    panic!("{text}");
}

fn foreign() -> RestoreError {
    RestoreError("another state machine made it".into())
}

#[cfg(test)]
mod tests {
    use electrode_store::{Kv, KvOp, Null};
    use electrode_vr::{ClientId, OpNumber, UnixTime};

    use super::*;

    #[test]
    fn a_snapshot_copied_in_pieces_restores_the_same_state() {
        let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
        let (key, value) = (&b"key"[..], &b"value"[..]);
        let mut source = AnyMachine::new(Kv::default());
        source.apply(&context, &KvOp::Put { key, value }.encode());
        let snapshot = source.snapshot().clone();

        let mut target = AnyMachine::new(Kv::default());
        let mut copy = target.empty_snapshot();
        while copy.length() < snapshot.length() {
            copy.add(&snapshot.piece(copy.length(), 3)).unwrap();
        }
        assert_eq!(copy.digest(), snapshot.digest());
        target.restore(copy).unwrap();
        let get = KvOp::Get { key }.encode();
        assert!(target.is_read(&get) && target.is_within(&get, b"k"));
        assert_eq!(target.read(&get), source.read(&get));
        assert_eq!(target.level(), Kv::default().level());
    }

    #[test]
    fn a_snapshot_of_another_machine_is_refused() {
        let mut store = AnyMachine::new(Kv::default());
        let echo = AnyMachine::new(Null::default());
        assert_eq!(store.restore(echo.snapshot()), Err(foreign()));
        assert_eq!(store.restore(AnySnapshot::default()), Err(foreign()));
    }
}
