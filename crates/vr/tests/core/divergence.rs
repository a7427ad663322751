//! Replicas compare their states (protocol.md, rule 33). The simulator has the repairs.

use electrode_vr::message::{Hello, StateDigests};
use electrode_vr::{
    Config, Digest, Divergence, Effect, Message, Nonce, OpNumber, ReplicaId, Terms,
};

use crate::support::*;

/// The last replica of an idle group. It has sampled its state at op 0, and knows that replica 0
/// compares digests and that replica 1 doesn't.
fn sampled(replicas: usize) -> (Bench, Vec<Effect>) {
    let config = config(replicas, u8::try_from(replicas - 1).unwrap());
    let terms = Terms::of(&config.limits, &config.timing);
    let mut bench = Bench::normal(Config {
        terms: Some(terms.clone()),
        ..config
    });
    for (from, terms) in [(0, terms.clone()), (1, terms.without("digests"))] {
        let (nonce, group) = (Nonce(1), GROUP);
        let hello = Hello {
            nonce,
            group,
            terms,
        };
        bench.hear(from, hello.into());
    }
    let effects = bench.flush();
    (bench, effects)
}

fn report(version: u32, op: u64, digest: u64) -> Message {
    let samples = vec![(OpNumber(op), Digest(digest))];
    StateDigests { version, samples }.into()
}

fn fetches(bench: &mut Bench) -> bool {
    let fetches = |effect: &Effect| {
        matches!(
            effect,
            Effect::Send {
                message: Message::GetCheckpoint(_),
                ..
            }
        )
    };
    bench.flush().iter().any(fetches)
}

#[test]
fn rule_33_a_release_that_compares_no_digests_gets_none() {
    let (bench, effects) = sampled(3);
    let own = bench.shows().state_digest.0;
    assert_eq!(effects, [send(0, report(0, 0, own))]);
}

#[test]
fn rule_33_digests_of_another_op_or_version_are_not_compared() {
    let (mut bench, _) = sampled(3);
    for message in [report(1, 0, 5), report(0, 1, 5)] {
        bench.hear(0, message.clone());
        bench.hear(1, message);
        assert_eq!(bench.shows().divergences, 0);
    }
}

#[test]
fn rule_33_only_a_majority_outvotes() {
    for (replicas, needed) in [(3, 2), (4, 3), (5, 3)] {
        let (mut bench, _) = sampled(replicas);
        for from in 0..needed {
            assert!(!fetches(&mut bench), "{from} of {replicas}");
            bench.hear(from, report(0, 0, 5));
            assert!(bench.shows().divergence.is_some());
        }
        let outvoted = Divergence {
            op: OpNumber(0),
            replicas: vec![ReplicaId(u8::try_from(replicas - 1).unwrap())],
            majority: true,
        };
        assert_eq!(bench.shows().divergence, Some(outvoted));
        assert!(fetches(&mut bench));
    }
}
