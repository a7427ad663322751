//! Files that are long enough to be read ahead.

use std::sync::Arc;

use electrode_vr::Write;
use electrode_vr::pieces::Pieces as _;

use super::*;
use crate::disk_log::{checkpoint_name, log_name};

/// A checkpoint with this content, and seven log files after it.
fn long_files(content: &[u8]) -> (Forgetful, Author) {
    let (files, mut author) = (Forgetful::default(), Author::new());
    let mut log = open(&files).unwrap().0;
    log.write(&author.enter(|_| 0)).unwrap();
    log.write(&author.append(|_| 0)).unwrap();
    let checkpoint = StoredCheckpoint {
        digest: content.to_vec().digest(),
        content: Arc::new(content.to_vec()),
        ..author.checkpoint()
    };
    write_checkpoint(&files, &checkpoint).unwrap();
    for _ in 0..7 {
        log.rotate().unwrap();
        let write: Write = author.append(|_| 0);
        log.write(&write).and_then(|()| log.sync()).unwrap();
    }
    (files, author)
}

#[test]
fn long_files_are_read_whole_in_steps_of_any_size() {
    for length in [1500, 1501, 1600, 5050] {
        let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        let (files, author) = long_files(&content);
        let stored = open(&files).unwrap().1.unwrap().stored;
        assert_eq!(place(&stored), place(&author.stored));
        let op = stored.checkpoint().unwrap();
        let source = crate::checkpoint::open_checkpoint(&files, op)
            .unwrap()
            .content;
        for step in [100, 300, 7, 150, 9999] {
            let parts = (0..length)
                .step_by(step)
                .map(|at| source.read(at, step).unwrap());
            assert_eq!(parts.collect::<Vec<_>>().concat(), content, "{step}");
            // Another reader interrupts one that has just begun.
            source.read(0, 100).unwrap();
            assert_eq!(source.read(700, 200).unwrap(), content[700..900]);
        }
    }
}

#[test]
fn damage_is_found_in_every_piece_and_in_every_file() {
    let (files, author) = long_files(&[1; 5050]);
    let checkpoint = checkpoint_name(author.stored.checkpoint().unwrap());
    let length = files.disk().seen[&checkpoint].len();
    let in_pieces = (200..length).step_by(40).map(|at| (checkpoint.clone(), at));
    let logs: Vec<_> = (0..9)
        .map(log_name)
        .filter(|it| files.disk().seen.contains_key(it))
        .collect();
    assert!(logs.len() > 6);
    for (name, at) in in_pieces.chain(logs[1..].iter().map(|it| (it.clone(), 40))) {
        let flip = || files.disk().seen.get_mut(&name).unwrap()[at] ^= 1;
        flip();
        let error = open(&files).err();
        assert!(
            matches!(&error, Some(DiskError::Damaged { path, .. }) if path.ends_with(&name)),
            "{name} {at}: {error:?}"
        );
        flip();
    }
}
