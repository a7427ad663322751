//! A transaction that exceeds a limit leaves nothing behind, and a broken chain executes nothing further.

use electrode_store::batch::{Chain, Commands, Header, Kind, Marks, Outcome, Results, Unit};
use electrode_store::watch::Wanted;
use electrode_store::{Kv, level};
use electrode_test_commands::Workload;
use electrode_vr::{ClientId, Context, OpNumber, Pieces as _, StateMachine as _, UnixTime};

type Call = Vec<String>;

/// It has too many steps for an ordinary op once `heavy` has a member, and changes nothing.
const TOO_COSTLY: &str = "srandmember heavy -40000";

fn call(line: &str) -> Call {
    line.split(' ').map(String::from).collect()
}

fn op(units: &[(bool, Option<Chain>, &[Call])]) -> Vec<u8> {
    let (kind, marks, seed) = (Kind::Batch, Marks::empty(), 1);
    let mut op = Header { kind, marks, seed }.encode().to_vec();
    for &(atomic, chain, calls) in units {
        let mut commands = Commands::default();
        (calls.iter())
            .for_each(|call| commands.push(&call.iter().map(String::as_bytes).collect::<Vec<_>>()));
        let commands = commands.list();
        Unit {
            atomic,
            chain,
            commands,
            ..Unit::default()
        }
        .write(&mut op);
    }
    op
}

/// The outcomes: the number of executed commands, or else a name.
fn apply(kv: &mut Kv, level: u32, op: &[u8]) -> String {
    let context =
        Context::new(OpNumber(1), ClientId(1), UnixTime(1_800_000_000_000)).at_level(level);
    let result = kv.apply(&context, op);
    let outcomes = Results::decode(&result)
        .into_iter()
        .flatten()
        .map(|outcome| match outcome {
            Outcome::Executed { commands, .. } => commands.to_string(),
            other => format!("{other:?}"),
        });
    outcomes.collect::<Vec<_>>().join(" ")
}

#[test]
fn any_commands_are_undone_whole() {
    for seed in 0..electrode_testkit::cases(60) {
        let (mut workload, mut kv) = (Workload::new(seed, 40 << 10), Kv::default());
        kv.want(Wanted::ALL);
        // The longest ones change more keys than the undo log takes.
        for count in [1, 3, 30, 2, 900, 10, 200] {
            let mut calls: Vec<Call> = (0..count).flat_map(|_| workload.calls()).collect();
            if count > 100 {
                calls.retain(|call| call.iter().map(String::len).sum::<usize>() < 300);
                calls.splice(
                    0..0,
                    (0..count).map(|key| call(&format!("sadd many{key} {count}"))),
                );
            }
            let (mut before, kept) = (kv.clone(), op(&[(false, None, &calls)]));
            calls.extend(["select 0", "del heavy", "sadd heavy 1", TOO_COSTLY].map(call));
            kv.take_events();
            assert_eq!(
                apply(&mut kv, level::LATEST, &op(&[(true, None, &calls)])),
                "Long",
                "seed {seed}"
            );
            let events = kv.take_events();
            before.want(Wanted::ALL);
            apply(&mut before, level::LATEST, &op(&[(true, None, &[])]));
            assert_eq!(events, before.take_events(), "seed {seed}");
            assert!(
                kv == before
                    && kv.digest() == before.digest()
                    && kv.footprint() == before.footprint(),
                "seed {seed}"
            );
            let keys = op(&[(false, None, &[call("scan 0 count 4000")])]);
            let scan = |kv: &mut Kv| {
                kv.apply(
                    &Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::LATEST),
                    &keys,
                )
            };
            assert_eq!(scan(&mut kv), scan(&mut before), "seed {seed}");
            apply(&mut kv, level::LATEST, &kept);
        }
    }
}

#[test]
fn a_chain_stays_broken_across_ops_and_checkpoints_until_it_begins_again() {
    let [first, next, other] =
        [(7, false), (7, true), (8, true)].map(|(id, follows)| Some(Chain { id, follows }));
    let (incr, heavy) = ([call("incr n")], [call("incr n"), call(TOO_COSTLY)]);
    let breaks = [
        (op(&[(false, first, &heavy)]), "1"),
        (op(&[(true, first, &heavy)]), "Long"),
        (
            op(&[
                (false, first, &incr),
                (false, None, &heavy),
                (false, next, &incr),
            ]),
            "1 1",
        ),
    ];
    for (breaking, outcomes) in breaks {
        let mut kv = Kv::default();
        apply(
            &mut kv,
            level::CHAINS,
            &op(&[(false, None, &[call("sadd heavy 1")])]),
        );
        assert_eq!(apply(&mut kv, level::CHAINS, &breaking), outcomes);
        let mut loaded = Kv::default();
        loaded.add(&kv.piece(0, 1 << 20)).unwrap();
        kv.restore(loaded).unwrap();
        let later = op(&[
            (false, next, &incr),
            (false, other, &incr),
            (true, next, &incr),
        ]);
        assert_eq!(apply(&mut kv, level::CHAINS, &later), "Skipped 1 Skipped");
        assert_eq!(
            apply(&mut kv, level::CHAINS, &op(&[(true, first, &incr)])),
            "1"
        );
        assert_eq!(apply(&mut kv, level::CHAINS, &later), "1 1 1");
        assert_eq!(
            apply(&mut kv, level::SETTINGS, &later),
            "",
            "such units were malformed"
        );
    }
}
