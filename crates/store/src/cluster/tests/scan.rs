//! CLUSTERSCAN.

use std::collections::BTreeSet;

use super::*;
use crate::slot::tag_of;

/// Two groups that own these ranges of slots in turn, and have the keys of them.
fn groups(keys: &[String], range: u16) -> [Group; 2] {
    let map = || SlotMap::first(|slot| slot / range % 2);
    [0, 1].map(|shard| {
        let mut group = Group::new(1);
        group.context = group.context.at_level(level::LATEST);
        assert_eq!(group.propose(shard, 10 + u64::from(shard)), Reply::Done);
        group.join(map());
        let own = keys
            .iter()
            .filter(|key| map().owner(slot_of(key.as_bytes())) == shard);
        let pairs: Vec<_> = own.map(|key| format!("{key} v")).collect();
        assert_eq!(
            group.run(&format!("mset {}", pairs.join(" "))),
            "Status(\"OK\")"
        );
        group
    })
}

/// Follows the cursor and the redirections, as a client does.
fn scan(groups: &mut [Group; 2], options: &str) -> BTreeSet<String> {
    let (mut cursor, mut at, mut found) = ("0".to_owned(), 1, BTreeSet::new());
    loop {
        let reply = groups[at].run(&format!("clusterscan {cursor} {options}"));
        if let Some(moved) = crate::slot::Moved::parse(&reply) {
            at = moved.shard.into();
            continue;
        }
        let words: Vec<_> = reply.split(' ').map(str::to_owned).collect();
        assert_eq!(words[0], "Array(2)", "{reply}");
        found.extend(words[3..].iter().cloned());
        cursor = words[1].clone();
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
fn a_cursor_leads_through_the_keys_of_all_groups() {
    let edges = [0, SLOTS - 1].map(|slot| format!("{{{}}}", tag_of(slot)));
    let keys: Vec<_> = (0..150)
        .map(|it| format!("k{it}"))
        .chain((0..30).map(|it| format!("{{a}}{it}")))
        .chain(edges)
        .collect();
    let wanted = |start| {
        keys.iter()
            .filter(|it| it.starts_with(start))
            .cloned()
            .collect()
    };
    for range in [SLOTS / 2, 1500] {
        let groups = &mut groups(&keys, range);
        assert_eq!(scan(groups, "count 7"), wanted(""));
        assert_eq!(scan(groups, "count 999 match k1*"), wanted("k1"));
        assert_eq!(scan(groups, "count 4 slot 15495"), wanted("{a}"));
        assert_eq!(scan(groups, "count 99 type list"), wanted("none"));
        // A tag of another slot would let a group skip keys that it doesn't have.
        for cursor in ["x", "5", &format!("0-{{{}}}-{}", tag_of(0), 1_u64 << 47)] {
            assert!(
                groups[0]
                    .run(&format!("clusterscan {cursor}"))
                    .contains("invalid cursor")
            );
        }
    }
}

#[test]
fn every_slot_has_a_tag() {
    assert!((0..SLOTS).all(|slot| slot_of(tag_of(slot).to_string().as_bytes()) == slot));
}
