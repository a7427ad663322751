//! The changes of a stream. As in Redis's own replication, the follower doesn't learn when a consumer was last seen.

use std::collections::BTreeSet;

use super::writer::{Writer, index, number};
use crate::data::value::{Head, Id, Stream, Subject};
use crate::rdb::fields_of_entry;

pub(super) fn edit(out: &mut Writer<'_>, key: &[u8], old: &Stream, new: &Stream) -> bool {
    let (mut added, mut removed, mut others) = (BTreeSet::new(), Vec::new(), Vec::new());
    let is_same = |one, other| old.part_in(one) == new.part_in(other);
    let whole = (&mut [0; 2], usize::MAX);
    (old.parts()).compare_from(new.parts(), whole, is_same, |before, after| {
        let part = (after.map(|it| new.part_in(it))).or(before.map(|it| old.part_in(it)));
        match part.and_then(|it| it.subject()) {
            Some(Subject::Entry(id)) if after.is_some() => _ = added.insert(id),
            Some(Subject::Entry(id)) => removed.push(id),
            subject => others.extend(subject.map(|it| (it, before.is_some(), after.is_some()))),
        }
        true
    });
    // XCLAIM needs the entry, so one that has come and gone is added for it.
    for (subject, _, stays) in &others {
        if let (Subject::Pending(_, id), true) = (*subject, stays)
            && old.entry(id).or(new.entry(id)).is_none()
            && added.insert(id)
        {
            removed.push(id);
        }
    }
    let (from, to) = (old.head(), new.head());
    let is_inner = |id: &Id| new.len() > 0 && *id > new.first_id();
    let deleted: Vec<_> = removed.iter().copied().filter(is_inner).collect();
    let reached = Head {
        last: added.last().copied().unwrap_or(from.last),
        deleted: deleted.iter().copied().fold(from.deleted, Id::max),
        added: from.added.saturating_add(added.len() as u64),
    };
    let takes_head = reached.deleted <= to.deleted
        && to.deleted <= to.last
        && (new.len() as u64..=i64::MAX.cast_unsigned()).contains(&to.added);
    if added.first().is_some_and(|id| *id <= from.last) || reached != to && !takes_head {
        return false;
    }

    for id in added {
        let value = new.entry(id).map(|it| it.value());
        let fields = (value.as_deref()).map_or(vec![&b""[..]; 2], fields_of_entry);
        out.command(&[&[&b"XADD"[..], key, &id.text()], &fields[..]].concat());
    }
    for (subject, was_there, stays) in &others {
        match (*subject, was_there, stays) {
            (Subject::Group(name), false, _) => {
                out.command(&[b"XGROUP", b"CREATE", key, name, b"0"])
            }
            (Subject::Group(name), _, false) => out.command(&[b"XGROUP", b"DESTROY", key, name]),
            (Subject::Consumer(group, name), false, _) => {
                out.command(&[b"XGROUP", b"CREATECONSUMER", key, group, name]);
            }
            (Subject::Pending(group, id), ..) if new.group(group).is_some() => {
                pending(out, key, new, group, id)
            }
            _ => {}
        }
    }
    out.each(&[b"XDEL", key], deleted.iter().map(|id| [id.text()]));
    if removed.len() > deleted.len() {
        out.command(&[b"XTRIM", key, b"MAXLEN", &index(new.len())]);
    }
    if reached != to {
        let (last, deleted) = (to.last.text(), to.deleted.text());
        out.command(&[
            b"XSETID",
            key,
            &last,
            b"ENTRIESADDED",
            &number(to.added),
            b"MAXDELETEDID",
            &deleted,
        ]);
    }
    for (subject, _, stays) in others {
        match (subject, stays) {
            // Only now, since it takes along the entries that haven't gone to others.
            (Subject::Consumer(group, name), false) if new.group(group).is_some() => {
                out.command(&[b"XGROUP", b"DELCONSUMER", key, group, name]);
            }
            (Subject::Group(name), true) => {
                let last = new.group(name).unwrap_or_default().last.text();
                let read = new.entries_read(name).and_then(|it| i64::try_from(it).ok());
                let read = read.unwrap_or(-1).to_string();
                out.command(&[
                    b"XGROUP",
                    b"SETID",
                    key,
                    name,
                    &last,
                    b"ENTRIESREAD",
                    read.as_bytes(),
                ]);
            }
            _ => {}
        }
    }
    true
}

fn pending(out: &mut Writer<'_>, key: &[u8], stream: &Stream, group: &[u8], id: Id) {
    let Some(given) = stream.given(group, id) else {
        return out.command(&[b"XACK", key, group, &id.text()]);
    };
    let [time, count] =
        [given.time, given.count].map(|it| number(it.min(i64::MAX.cast_unsigned())));
    let claim: [&[u8]; _] = [b"XCLAIM", key, group, &given.consumer, b"0", &id.text()];
    out.command(
        &[
            claim,
            [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"],
        ]
        .concat(),
    );
}
