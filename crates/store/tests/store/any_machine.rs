//! The store behind the pointer by which a replica holds it.

use electrode_store::{Kv, KvOp, Null};
use electrode_vr::{
    AnyMachine, AnySnapshot, ClientId, Context, OpNumber, Pieces, StateMachine, UnixTime,
};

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
    assert!(store.restore(echo.snapshot()).is_err());
    assert!(store.restore(AnySnapshot::default()).is_err());
}
