//! All states of a model of adaptive durability (docs/internals/adaptive.md): one view, any number of crashes and power cuts,
//! and the votes for the next view, which the core's own `Verdict` weighs. Each view's first log is durable, so the result
//! holds for all views by induction.
//!
//! Replica 0 is the primary. An op counts as committed as soon as the messages for it have been sent, however late they arrive.

use std::collections::HashSet;

use electrode_vr::message::DoViewChange;
use electrode_vr::{Digest, Epoch, LogEnd, Members, OpNumber, ReplicaId, Verdict, View};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    memory: u8,
    disk: u8,
    /// Its highest receipt; at the primary, the last op in the copy of the tail.
    receipt: u8,
    is_dirty: bool,
    is_incomplete: bool,
    has_voted: bool,
}

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    Spare,
    Flag,
    SyncBeforeClear,
    PrimarysEnd,
    Copy,
}

/// What replica `at` can do next.
fn steps(nodes: &[Node], at: usize, ops: u8, without: Without) -> Vec<Node> {
    let (node, primary) = (nodes[at], nodes[0]);
    if node.has_voted {
        return Vec::new();
    }
    // A former primary calls for the next view.
    let lost = Node {
        memory: node.disk,
        is_incomplete: node.is_dirty,
        has_voted: at == 0,
        ..node
    };
    let copied = if without == Without::Copy {
        node.disk
    } else {
        node.disk.max(node.receipt)
    };
    // A Prepare may still be on its way from a primary that has lost the op.
    let ordered = nodes
        .iter()
        .map(|it| it.memory.max(it.receipt))
        .max()
        .unwrap();
    let has_end = !primary.has_voted && node.memory == primary.memory;
    let is_synced = node.disk == node.memory || without == Without::SyncBeforeClear;
    let steps = [
        (
            node.memory < if at == 0 { ops } else { ordered },
            Node {
                memory: node.memory + 1,
                ..node
            },
        ),
        (
            node.disk < node.memory,
            Node {
                disk: node.disk + 1,
                ..node
            },
        ),
        (
            true,
            Node {
                is_dirty: true,
                ..node
            },
        ),
        (
            node.is_dirty || without == Without::Flag,
            Node {
                receipt: node.receipt.max(node.memory),
                ..node
            },
        ),
        (
            is_synced && !node.is_incomplete,
            Node {
                is_dirty: false,
                ..node
            },
        ),
        (
            has_end || without == Without::PrimarysEnd,
            Node {
                is_incomplete: false,
                ..node
            },
        ),
        (true, lost),
        (
            at == 0,
            Node {
                memory: copied,
                disk: copied,
                is_incomplete: false,
                ..lost
            },
        ),
        (
            true,
            Node {
                disk: node.memory,
                has_voted: true,
                ..node
            },
        ),
    ];
    steps
        .into_iter()
        .filter(|step| step.0)
        .map(|step| step.1)
        .collect()
}

fn holds(nodes: &[Node], members: Members, without: Without) -> bool {
    let quorum = members.quorum();
    let nth = |mut ops: Vec<u8>, n: usize| {
        ops.sort_unstable();
        ops[ops.len() - n]
    };
    let synced = nth(nodes.iter().map(|it| it.disk).collect(), quorum);
    let held = nodes[1..]
        .iter()
        .map(|it| it.receipt.max(it.disk))
        .collect();
    let held = nth(held, quorum - usize::from(without == Without::Spare)).min(nodes[0].receipt);
    // Each subset of the voters is the whole of them in another state, with the same ops committed.
    let voters = (0..)
        .map(ReplicaId)
        .zip(nodes)
        .filter(|(_, it)| it.has_voted);
    if voters.clone().count() < quorum {
        return true;
    }
    let votes = voters.clone().map(|(from, it)| {
        let log = LogEnd {
            op: OpNumber(it.disk.into()),
            digest: Digest(0),
        };
        (
            from,
            DoViewChange {
                view: View(1),
                last_normal: View(0),
                log,
                commit: OpNumber(0),
                is_unverified: false,
                is_incomplete: it.is_incomplete,
            },
        )
    });
    let best = voters.clone().map(|(_, it)| it.disk).max().unwrap();
    match Verdict::of(members, votes) {
        Verdict::Start => best >= synced.max(held),
        Verdict::StartWithLoss => best >= synced && nodes[0].is_incomplete,
        // An operator may start the view, whatever the absent voters have.
        Verdict::NeedsPermission => {
            best >= synced
                && voters.clone().count() < nodes.len()
                && voters.clone().any(|(_, node)| node.is_incomplete)
        }
        // All logs are verified, so a majority can always be made to serve.
        Verdict::Wait => false,
    }
}

/// The number of states, or one in which an invariant fails.
fn explore(replicas: usize, ops: u8, without: Without) -> Result<usize, Vec<Node>> {
    let members = Members::of(&Epoch::first(0..replicas), ReplicaId(1));
    let (mut open, mut seen) = (vec![vec![Node::default(); replicas]], HashSet::new());
    while let Some(nodes) = open.pop() {
        if !holds(&nodes, members, without) {
            return Err(nodes);
        }
        for at in 0..replicas {
            for mut step in steps(&nodes, at, ops, without) {
                // Neither makes a difference from now on.
                step.is_dirty &= !step.has_voted;
                step.receipt = step.receipt.max(step.disk);
                let mut next = nodes.clone();
                next[at] = step;
                next[1..].sort_unstable();
                if seen.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn no_view_lacks_a_committed_op_without_saying_so() {
    for (replicas, ops) in [(3, 2), (4, 1), (5, 1)] {
        let states = explore(replicas, ops, Without::Nothing).unwrap();
        println!("{replicas} replicas, {ops} ops: {states} states");
        assert!(states > 1000);
    }
}

#[test]
fn each_rule_is_needed() {
    for without in [
        Without::Spare,
        Without::Flag,
        Without::SyncBeforeClear,
        Without::PrimarysEnd,
        Without::Copy,
    ] {
        assert!(explore(3, 1, without).is_err(), "{without:?}");
    }
}
