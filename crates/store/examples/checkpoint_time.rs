//! Measures how long a replica stands still while it takes a checkpoint, and how long it takes to
//! put one together from its pieces (docs/operating/production.md, "Sizing"). A group of one
//! fills the key-value store by requests to the core.
//!
//! `cargo run --profile dist -p electrode-store --example checkpoint_time -- 100` for 100 MB in values of
//! 1 KiB.

use std::sync::Arc;
use std::time::{Duration, Instant};

use electrode_store::{Kv, KvOp};
use electrode_vr::{
    ClientId, Config, Durability, Epoch, GroupId, Input, Limits, Nonce, OpNumber, Pieces, Replica,
    ReplicaId, RequestNumber, Start, Time, Timing, Token, UnixTime,
};

const VALUE: [u8; 1024] = [7; 1024];
/// Bytes that are restored at a time.
const PIECE: usize = 32 << 10;

fn main() {
    let megabytes = std::env::args().nth(1).map_or(Ok(100), |word| word.parse());
    let Ok(megabytes) = megabytes else {
        eprintln!("usage: checkpoint_time MEGABYTES");
        std::process::exit(2);
    };
    let config = Config {
        epoch: Arc::new(Epoch::first(0..1)),
        own: ReplicaId(0),
        timing: Timing::default(),
        limits: Limits::default(),
        fast_path: false,
        lease_reads: false,
        backup_leases: false,
        durability: Durability::Memory,
        terms: None,
    };
    let start = Start::Bootstrap(GroupId(1));
    let mut replica = Replica::new(
        config,
        start,
        electrode_vr::AnyMachine::new(Kv::default()),
        Time(0),
        Nonce(1),
    );
    replica.begin_with_sessions(1);
    let mut effects = Vec::new();
    let mut step = |replica: &mut Replica<'_>, input| {
        effects.clear();
        let begun = Instant::now();
        replica.step(Time(1), input, &mut effects);
        begun.elapsed()
    };
    step(
        &mut replica,
        Input::Tick {
            entropy: Nonce(2),
            wall: UnixTime(0),
        },
    );
    let (mut usual, mut longest, mut checkpoints) = (Duration::ZERO, Duration::ZERO, 0);
    let values: u64 = megabytes * 1_000_000 / VALUE.len() as u64;
    let every = Limits::default().checkpoint_ops;
    // The number of writes is rounded up to a checkpoint, so that the last one contains the whole
    // state.
    for number in 1..=values.next_multiple_of(every) {
        let key = number.to_be_bytes();
        let op = KvOp::Put {
            key: &key,
            value: &VALUE,
        };
        let before = replica.snapshot().checkpoint;
        step(
            &mut replica,
            Input::Request {
                client: ClientId(1),
                token: Token(1),
                request: RequestNumber(number),
                op: op.encode().into(),
            },
        );
        let took = step(&mut replica, Input::Flush);
        if replica.snapshot().checkpoint == before {
            usual = usual.max(took);
        } else {
            (longest, checkpoints) = (longest.max(took), checkpoints + 1);
        }
    }
    assert!(checkpoints > 0 && replica.snapshot().checkpoint > OpNumber(0));
    let state = replica.machine().snapshot();
    let begun = Instant::now();
    let mut other = Kv::default();
    while other.length() < state.length() {
        let piece = state.piece(other.length(), PIECE);
        other.add(&piece).expect("it is a state of the same");
    }
    let restored = begun.elapsed();
    println!(
        "{:.0} MB of state: {:.2} ms at most for a checkpoint ({checkpoints} taken), {:.2} s to restore; any other step: \
         {:.2} ms at most",
        state.length() as f64 / 1e6,
        longest.as_secs_f64() * 1e3,
        restored.as_secs_f64(),
        usual.as_secs_f64() * 1e3,
    );
}
