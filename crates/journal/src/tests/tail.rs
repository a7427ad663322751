//! The dirty flag, and the copy of the log's tail that completes a flagged log.

use electrode_vr::Write;

use super::*;
use crate::backlog::Committed;
use crate::record::{FRONT_BYTES, Kind, decode};
use crate::{CopyFault, CopyId, CopyName, Files as _, TailCopy};

/// Begins a copy in this directory, and sets the flag that names it.
fn set_flag(
    log: &mut DiskLog<Forgetful>,
    author: &Author,
    memory: &Forgetful,
) -> TailCopy<Forgetful> {
    let view = author.stored.last_normal();
    let id = CopyId {
        process: 7,
        after: author.stored.op(),
    };
    log.name_copy(Some(CopyName {
        id,
        path: b"/dev/shm/copy".into(),
        owner: b"/var/lib/electrode".into(),
        boot: "boot".into(),
    }));
    log.write(&Write::Dirty(Some(view))).unwrap();
    TailCopy::begin(memory.clone(), view, id).unwrap()
}

/// A primary with the flag on its disk.
struct Primary {
    author: Author,
    files: Forgetful,
    log: DiskLog<Forgetful>,
    memory: Forgetful,
    copy: TailCopy<Forgetful>,
}

impl Primary {
    fn new() -> Primary {
        let mut author = Author::new();
        let files = Forgetful::default();
        let memory = Forgetful::default();
        let mut log = open(&files).unwrap().0;
        log.write(&author.enter(|_| 0)).unwrap();
        let copy = set_flag(&mut log, &author, &memory);
        Primary {
            author,
            files,
            log,
            memory,
            copy,
        }
    }

    /// Orders ops, and copies them.
    fn order(&mut self) -> Write {
        let append = self.author.append(|limit| limit / 2);
        self.copy.append(&append, OpNumber(0)).unwrap();
        append
    }

    fn order_and_log(&mut self) {
        let append = self.order();
        self.log.write(&append).unwrap();
    }

    /// The last op of a start with this copy.
    fn start_with(&self, memory: &Forgetful) -> Result<OpNumber, CopyFault> {
        let (mut log, found) = open(&self.files.copy()).unwrap();
        let mut stored = found.unwrap().stored;
        let fault = log.complete_from(memory.clone(), &mut stored).unwrap();
        assert_eq!(stored.is_incomplete(), fault.is_some());
        fault.map_or(Ok(stored.op()), Err)
    }

    /// The name and the bytes of the file that has the copy's records.
    fn written_half(&self) -> (String, Vec<u8>) {
        let files = self.memory.disk().seen.clone();
        files
            .into_iter()
            .max_by_key(|(_, bytes)| bytes.len())
            .unwrap()
    }
}

#[test]
fn the_copy_of_an_earlier_flag_completes_nothing_even_if_it_was_closed() {
    let mut primary = Primary::new();
    primary.order_and_log();
    let open_copy = primary.memory.copy();
    primary.copy.close();
    let closed_copy = primary.memory.copy();
    primary.log.write(&Write::Dirty(None)).unwrap();
    primary.copy = set_flag(&mut primary.log, &primary.author, &primary.memory);
    primary.order_and_log();
    primary.order();
    for earlier in [open_copy, closed_copy] {
        assert_eq!(primary.start_with(&earlier), Err(CopyFault::Outdated));
    }
    assert_eq!(
        primary.start_with(&primary.memory),
        Ok(primary.author.stored.op())
    );
}

#[test]
fn only_a_closed_copy_may_end_before_the_log() {
    let mut primary = Primary::new();
    let empty = primary.memory.copy();
    primary.order_and_log();
    assert_eq!(primary.start_with(&empty), Err(CopyFault::Outdated));
    primary.log.write(&primary.author.append(|_| 0)).unwrap();
    assert_eq!(
        primary.start_with(&primary.memory),
        Err(CopyFault::Outdated)
    );
    let next = TailCopy::begin(
        Forgetful::default(),
        View(0),
        primary.log.copy_name().unwrap().id,
    );
    std::mem::replace(&mut primary.copy, next.unwrap()).close();
    assert_eq!(
        primary.start_with(&primary.memory),
        Ok(primary.author.stored.op())
    );
}

#[test]
fn a_kill_at_any_step_of_the_next_copy_leaves_the_earlier_flag_a_copy() {
    let mut primary = Primary::new();
    primary.order_and_log();
    let stored = &primary.author.stored;
    let id = CopyId {
        process: 7,
        after: stored.op(),
    };
    for steps in 0.. {
        let memory = primary.memory.copy();
        memory.disk().left = Some(steps);
        let begun = TailCopy::begin(memory.clone(), stored.last_normal(), id);
        memory.disk().left = None;
        assert_eq!(primary.start_with(&memory), Ok(stored.op()), "{steps}");
        if begun.is_ok() {
            break;
        }
    }
    let foreign = Forgetful::default();
    TailCopy::begin(
        foreign.clone(),
        stored.last_normal(),
        CopyId { process: 8, ..id },
    )
    .unwrap();
    assert_eq!(primary.start_with(&foreign), Err(CopyFault::Outdated));
}

#[test]
fn every_flipped_bit_of_a_copy_is_damage_and_every_cut_of_its_last_record_is_its_end() {
    let mut primary = Primary::new();
    primary.order_and_log();
    primary.order();
    let sent = primary.author.stored.op();
    let last_record = primary.written_half().1.len();
    primary.order();
    let (name, bytes) = primary.written_half();
    let start_with = |bytes: Vec<u8>| {
        let memory = primary.memory.copy();
        memory.tamper(&name, Some(bytes));
        primary.start_with(&memory)
    };
    for bit in 0..8 * bytes.len() {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(start_with(flipped), Err(CopyFault::Damaged), "bit {bit}");
    }
    for at in FRONT_BYTES..bytes.len() {
        for filler in [0, 0xff] {
            let mut filled = bytes.clone();
            filled[at..].fill(filler);
            assert!(
                filled == bytes || start_with(filled) == Err(CopyFault::Damaged),
                "{filler} from {at}"
            );
        }
    }
    for length in last_record..bytes.len() {
        assert_eq!(
            start_with(bytes[..length].to_vec()),
            Ok(sent),
            "cut at {length}"
        );
    }
}

/// What 0.5.0 reads and writes as a flag.
type Flag050 = (Write, Committed, Option<View>);

#[test]
fn flags_and_copies_are_those_of_0_5_0_with_an_addition_that_it_ignores() {
    let mut primary = Primary::new();
    let name = primary.files.last_log().unwrap();
    let bytes = primary.files.read(&name).unwrap();
    let records =
        std::iter::successors(decode(&bytes, 0, 0), |record| decode(&bytes, 0, record.end));
    let flag: Flag050 = records.last().unwrap().read(Kind::Write).unwrap();
    assert_eq!(flag.2, Some(primary.author.stored.last_normal()));

    primary.log.put(Kind::Write, &flag).unwrap();
    primary.order_and_log();
    primary.order();
    assert_eq!(
        primary.start_with(&primary.memory),
        Err(CopyFault::Outdated)
    );
    let names = primary.memory.list().unwrap();
    let label = names.iter().find(|name| name.starts_with("id-")).unwrap();
    primary.memory.remove(label).unwrap();
    assert_eq!(
        primary.start_with(&primary.memory),
        Ok(primary.author.stored.op())
    );
}

#[test]
fn a_copy_completes_the_log_through_all_turns_of_its_files_and_only_if_it_joins() {
    for seed in 0..8 {
        let (files, memory, mut random) =
            (Forgetful::default(), Forgetful::default(), Random(seed));
        let (mut author, mut log) = (Author::new(), open(&files).unwrap().0);
        log.write(&author.enter(|limit| random.below(limit)))
            .unwrap();
        let mut copy = set_flag(&mut log, &author, &memory);
        log.sync().unwrap();
        let (old_copy, mut durable) = (files.copy(), author.stored.op());
        for _ in 0..1500 + random.below(1000) {
            let append = author.append(|limit| random.below(limit));
            copy.append(&append, durable).unwrap();
            log.write(&append).unwrap();
            if random.below(20 + 60 * seed as usize) == 0 {
                // Only the new file has the flag then.
                let checkpoint = author.checkpoint();
                log.rotate().unwrap();
                write_checkpoint(&files, &checkpoint).unwrap();
                log.trim(checkpoint.op).unwrap();
                durable = author.stored.op();
            }
        }
        files.disk().lose_power(|limit| random.below(limit));
        let start = |files: &Forgetful, memory: Forgetful| {
            let (mut log, found) = open(files).unwrap();
            let mut stored = found.unwrap().stored;
            log.complete_from(memory, &mut stored).unwrap();
            (!stored.is_incomplete()).then(|| place(&stored))
        };
        assert_eq!(start(&files, Forgetful::default()), None);
        assert!(copy.is_intact());
        for name in memory.clone().list().unwrap() {
            let mut emptied = memory.copy();
            emptied.truncate(&name, 0).unwrap();
            assert!(name.starts_with("id-") || start(&files, emptied.clone()).is_none());
            emptied.remove(&name).unwrap();
            assert_eq!(start(&files, emptied), None, "{name}");
        }
        assert!(seed > 0 || start(&old_copy, memory.clone()).is_none());
        assert_eq!(start(&files, memory.clone()), Some(place(&author.stored)));
        files.disk().lose_power(|_| 0);
        assert_eq!(
            start(&files, Forgetful::default()),
            Some(place(&author.stored))
        );
        let mut memory = memory;
        let name = memory.list().unwrap().remove(0);
        memory.remove(&name).unwrap();
        assert!(!copy.is_intact());
    }
}

#[test]
fn an_unverified_log_gets_the_ops_of_its_copy_and_stays_flagged_and_unverified() {
    let mut primary = Primary::new();
    primary.order_and_log();
    primary.order();
    let files = primary.files.copy();
    files.tamper(crate::mark::MARK, None);
    let (mut log, found) = open(&files).unwrap();
    let mut stored = found.unwrap().stored;
    assert!(stored.op() < primary.author.stored.op());
    let fault = log.complete_from(primary.memory.clone(), &mut stored);
    assert_eq!(fault.unwrap(), None);
    for stored in [stored, open(&files.copy()).unwrap().1.unwrap().stored] {
        assert_eq!(stored.op(), primary.author.stored.op());
        assert!(stored.is_incomplete() && stored.is_unverified());
    }
}
