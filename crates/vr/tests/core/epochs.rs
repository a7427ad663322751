//! Changes of the members (protocol.md, rule 28).

use std::collections::BTreeSet;

use electrode_vr::{
    ClientId, Durability, Effect, GroupReply, Input, Member, OpNumber, ReplicaId, RequestNumber,
    Standing, Start, Status, Token, View, Wish, Write,
};

use crate::group::Group;
use crate::support::*;

use Standing::{Learner, Voter};

#[test]
fn rule_28_a_replica_joins_as_a_learner_votes_and_replaces_another() {
    let mut group = Group::of(3);
    group.works();
    group.change(&[(0, Voter), (1, Voter), (2, Voter), (3, Learner)]);
    group.join(3);
    group.pass(1500);
    let joined = group.up[&3].shows();
    assert_eq!(joined.status, Status::Normal, "{}", group.describe());
    assert_eq!(joined.commit, group.up[&0].shows().commit);
    assert_eq!(group.leader(), Some(0), "the primary stays");
    // One of four replaces another in one step.
    group.change(&[(0, Voter), (2, Voter), (3, Voter)]);
    group.pass(300);
    assert_eq!(group.gone, BTreeSet::from([1]), "{}", group.describe());
    // Two of the three are enough, whichever they are.
    group.cut.insert(0);
    group.pass(600);
    group.works();
    group.cut.clear();
    group.pass(600);
    group.cut.insert(2);
    group.pass(600);
    group.works();
}

#[test]
fn rule_18_an_operator_has_the_primary_hand_over() {
    let mut group = Group::of(3);
    group.works();
    let view = group.up[&0].shows().view;
    let to = |view, to: Option<u8>| Wish::HandOver {
        view,
        to: to.map(ReplicaId),
    };
    let refused = group.wish(to(view, Some(5)));
    assert!(
        matches!(refused, Some(GroupReply::Refused(_))),
        "{refused:?}"
    );
    assert_eq!(group.leader(), Some(0));
    group.cut.insert(2);
    group.pass(600);
    let not_yet = group.wish(to(view, Some(2)));
    assert!(
        matches!(not_yet, Some(GroupReply::NotYet(_))),
        "{not_yet:?}"
    );
    group.cut.clear();
    group.pass(600);
    assert_eq!(group.leader(), Some(0));
    group.wish(to(view, None));
    group.pass(10);
    assert_eq!(group.leader(), Some(1), "{}", group.describe());
    // The wish comes again: it was for the view that has ended.
    let again = group.wish(to(view, None));
    assert!(matches!(again, Some(GroupReply::Members(_))), "{again:?}");
    group.pass(600);
    assert_eq!(group.leader(), Some(1));
    group.works();
}

#[test]
fn rule_28_a_primary_can_remove_itself() {
    let mut group = Group::of(3);
    group.works();
    group.change(&[(1, Voter), (2, Voter)]);
    group.pass(300);
    assert_eq!(group.gone, BTreeSet::from([0]));
    assert_eq!(group.up.len(), 2);
    group.change(&[(2, Voter)]);
    group.pass(300);
    assert_eq!((group.up.len(), group.leader()), (1, Some(2)));
}

#[test]
fn rule_28_a_group_of_one_grows() {
    let mut group = Group::of(1);
    group.works();
    for next in 1..=4 {
        let mut members: Vec<(u8, Standing)> = (0..next).map(|index| (index, Voter)).collect();
        members.push((next, Learner));
        group.change(&members);
        let refused = {
            let members: Vec<(u8, Standing)> = (0..=next).map(|index| (index, Voter)).collect();
            group.ask(&members)
        };
        let is_behind = matches!(&refused, Some(GroupReply::NotYet(why)) if why.contains("behind"));
        assert!(is_behind, "{refused:?}");
        group.join(next);
        group.pass(1500);
        let members: Vec<(u8, Standing)> = (0..=next).map(|index| (index, Voter)).collect();
        group.change(&members);
        assert_eq!(group.epoch().members.len(), usize::from(next) + 1);
    }
}

#[test]
fn rule_20_the_only_voter_finishes_a_change_after_a_long_outage() {
    let mut group = Group::of(1);
    group.change(&[(0, Voter), (1, Learner)]);
    group.join(1);
    group.pass(1500);
    group.cut.insert(1);
    assert!(group.ask(&[(0, Voter), (1, Voter)]).is_none());
    group.pass(30_000);
    let primary = &group.up[&0];
    assert!(primary.replica.deadline() > primary.now, "it spins");
    group.cut.clear();
    group.pass(1500);
    assert_eq!(group.epoch().number, 2, "{}", group.describe());
    group.works();
}

#[test]
fn rule_28_a_group_of_one_stops_when_it_hears_of_a_later_epoch_of_its_own() {
    let other = electrode_vr::GroupId(GROUP.0 + 1);
    let cases = [(1, GROUP, 1), (1, GROUP, 0), (1, other, 1), (3, GROUP, 1)];
    let stops = cases.map(|(count, named, epoch)| {
        let mut group = Group::of(count);
        group.works();
        let bench = group.up.get_mut(&0).unwrap();
        bench.replica.note_outsider(named, epoch);
        group.give(0, Input::Flush);
        !group.up.contains_key(&0)
    });
    assert_eq!(stops, [true, false, false, false]);
}

#[test]
fn rule_28_a_former_member_that_has_joined_again_stops_an_old_copy() {
    let [mut copy, mut grown] = [(); 2].map(|()| {
        let mut group = Group::of(2);
        group.change(&[(0, Voter)]);
        group.pass(300);
        group
    });
    grown.change(&[(0, Voter), (1, Learner)]);
    grown.join(1);
    grown.pass(1500);
    grown.change(&[(0, Voter), (1, Voter)]);
    copy.up.insert(1, grown.up.remove(&1).unwrap());
    copy.pass(1500);
    assert!(!copy.up.contains_key(&0), "{}", copy.describe());
}

#[test]
fn rule_28_a_replica_that_was_away_for_some_epochs_is_told_and_comes_back() {
    let mut group = Group::of(5);
    group.works();
    group.cut.insert(4);
    group.change(&[(0, Voter), (1, Voter), (2, Voter), (4, Voter)]);
    group.change(&[(0, Voter), (1, Voter), (2, Learner), (4, Voter)]);
    group.cut.clear();
    group.pass(1000);
    let back = group.up[&4].shows();
    assert_eq!(back.status, Status::Normal, "{}", group.describe());
    assert_eq!(back.view.epoch(), 2);
    // It was in memory mode: a restart recovers in the present epoch.
    group.restart(4);
    group.pass(1000);
    assert_eq!(
        group.up[&4].shows().status,
        Status::Normal,
        "{}",
        group.describe()
    );
    group.works();
}

#[test]
fn rule_28_a_change_that_only_its_primary_knows_is_finished_by_the_next_one() {
    let mut group = Group::of(3);
    group.works();
    // The change is decided, and nobody hears so.
    let before = group.epoch().number;
    let leader = group.leader().unwrap();
    let members = [0, 1].map(|replica| Member {
        replica: ReplicaId(replica),
        standing: Voter,
        address: replica.to_string(),
    });
    let number = u64::from(before) + 1;
    group.give(
        leader,
        Input::Request {
            client: ClientId::GROUP,
            token: Token(number),
            request: RequestNumber(number),
            op: Wish::Members(members.to_vec()).encode().into(),
        },
    );
    // The Prepares arrive, the answers don't.
    let sent = std::mem::take(&mut group.on_the_way);
    for (from, to, message) in sent {
        let from = ReplicaId(from);
        group.give(to, Input::Message { from, message });
    }
    group.on_the_way.clear();
    group.cut.insert(leader);
    group.pass(1000);
    let others = group.up.iter().filter(|(index, _)| **index != leader);
    let epochs: Vec<u32> = others.map(|it| it.1.replica.epoch().number).collect();
    assert_eq!(epochs, [0, 0], "a quorum of the new group is missing");
    group.cut.clear();
    group.pass(1000);
    group.works();
    assert_eq!(group.epoch().number, 1);
    assert_eq!(group.gone, BTreeSet::from([2]));
}

#[test]
fn rule_28_nothing_follows_a_change_in_its_epoch() {
    let mut bench = Bench::normal(config(3, 0));
    let members = [0, 1, 2].map(|replica| Member {
        replica: ReplicaId(replica),
        standing: if replica == 2 { Learner } else { Voter },
        address: replica.to_string(),
    });
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.hear(2, prepare_ok(0, 0, 0));
    bench.request(1, 1, "a");
    let change = bench.step(Input::Request {
        client: ClientId::GROUP,
        token: Token(1),
        request: RequestNumber(1),
        op: Wish::Members(members.to_vec()).encode().into(),
    });
    assert_eq!(change, []);
    bench.request(2, 1, "b");
    bench.flush();
    assert_eq!(bench.shows().op.0, 2);
    bench.hear(2, prepare_ok(0, 2, 2));
    assert_eq!(
        bench.shows().commit.0,
        1,
        "replica 2 doesn't vote in the new group"
    );
    let effects = bench.hear(1, prepare_ok(0, 2, 2));
    let told = effects.iter().any(|effect| {
        matches!(
            effect,
            Effect::Reply {
                client: ClientId::GROUP,
                ..
            }
        )
    });
    assert!(told, "{effects:?}");
    let effects = bench.flush();
    assert!(
        effects.contains(&persist(View::first_of(1).0)),
        "{effects:?}"
    );
}

#[test]
fn rule_28_a_silent_member_can_come_back_at_another_address() {
    let mut group = Group::of(3);
    group.works();
    let to = |address: &str| Wish::Move {
        replica: ReplicaId(2),
        address: address.into(),
    };
    let heard = group.wish(to("new"));
    assert!(matches!(heard, Some(GroupReply::NotYet(_))), "{heard:?}");
    group.cut.insert(2);
    group.pass(600);
    let taken = group.wish(to("1"));
    assert!(matches!(taken, Some(GroupReply::Refused(_))), "{taken:?}");
    let moved = group.wish(to("new"));
    assert!(matches!(moved, Some(GroupReply::Members(_))), "{moved:?}");
    group.works();
    let epoch = group.epoch();
    let member = epoch.member(ReplicaId(2)).unwrap();
    assert_eq!((epoch.number, &*member.address), (1, "new"));
    assert_eq!(member.standing, Voter);
    // Its process begins anew there, with its promise.
    group.cut.clear();
    group.restart(2);
    let addresses = ["0", "1", "new"].map(String::from).into();
    let restarted = group.up.get_mut(&2).unwrap();
    restarted.replica.set_addresses(Some(addresses));
    group.pass(1500);
    let back = group.up[&2].shows();
    assert_eq!(back.status, Status::Normal, "{}", group.describe());
    assert_eq!(back.commit, group.up[&0].shows().commit);
    // It has a vote as before.
    group.cut.insert(1);
    group.works();
}

#[test]
fn rule_35_a_replaced_incarnation_stops_and_its_acknowledgement_is_not_its_successors() {
    let mut group = Group::of(3);
    group.works();
    group.cut.insert(2);
    group.pass(600);
    // Replica 1 answered until just now. The old replica 2 comes back in time to acknowledge.
    group.cut = BTreeSet::from([1]);
    let (replica, address) = (ReplicaId(2), "elsewhere".to_owned());
    assert_eq!(group.wish(Wish::Move { replica, address }), None);
    group.pass(100);
    let primary = group.up[&0].shows();
    assert_eq!(primary.peers[2].1, primary.op, "{}", group.describe());
    assert_eq!(
        group.epoch().number,
        0,
        "only one of the next voters has the change"
    );
    group.cut.clear();
    group.pass(600);
    assert_eq!(group.epoch().incarnations, [(replica, 1)]);
    assert!(!group.up.contains_key(&2), "{}", group.describe());
    group.works();
}

#[test]
fn rule_14_a_checkpoint_at_the_end_of_an_epoch_is_written_after_the_next_promise() {
    let mut settings = config(1, 0);
    (settings.durability, settings.limits.checkpoint_ops) = (Durability::Disk, 1);
    let mut bench = Bench::unstarted(settings, Start::Bootstrap(GROUP));
    bench.tick();
    let members = bench.replica.epoch().members.clone();
    bench.step(Input::Request {
        client: ClientId::GROUP,
        token: Token(1),
        request: RequestNumber(1),
        op: Wish::Members(members).encode().into(),
    });
    let mut effects = bench.flush();
    let (view, op) = (View(0), OpNumber(1));
    effects.extend(bench.step(Input::Persisted { view, op }));
    effects.extend(bench.flush());
    let written = effects.iter().filter_map(|effect| match effect {
        Effect::Persist(promise) => Some(("promise of epoch", promise.view.epoch().into())),
        Effect::Write(Write::Checkpoint(checkpoint)) => Some(("checkpoint of op", checkpoint.op.0)),
        _ => None,
    });
    assert_eq!(
        written.collect::<Vec<_>>(),
        [("promise of epoch", 1), ("checkpoint of op", 1)]
    );
}
