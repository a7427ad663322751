//! The dirty flag, and the copy of the log's tail that completes a flagged log.

use electrode_vr::Write;

use super::*;
use crate::{Files as _, TailCopy};

#[test]
fn a_copy_completes_the_log_through_all_turns_of_its_files_and_only_if_it_joins() {
    for seed in 0..8 {
        let (files, memory, mut random) =
            (Forgetful::default(), Forgetful::default(), Random(seed));
        let (mut author, mut log) = (Author::new(), open(&files).unwrap().0);
        log.write(&author.enter(|limit| random.below(limit)))
            .unwrap();
        let view = author.stored.last_normal();
        log.write(&Write::Dirty(Some(view))).unwrap();
        log.sync().unwrap();
        let (old_copy, mut durable) = (files.copy(), author.stored.op());
        let mut copy = TailCopy::begin(memory.clone(), view).unwrap();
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
