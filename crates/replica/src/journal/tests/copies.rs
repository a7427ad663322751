//! How a start finds the copy of the tail in the machine's shared memory.

use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use electrode_vr::TailWrite;

use super::super::shared_memory::runtime_directory;
use super::super::{Directory, directory};
use super::*;

/// Leaves a flagged log that lacks its last op. Returns that op, and the directory of the copy that has it.
fn kill_primary(state_dir: &Path) -> (OpNumber, PathBuf) {
    let (mut journal, _) = open(state_dir).unwrap();
    let mut author = Author::new();
    journal.write(author.enter(|_| 0)).unwrap();
    let view = author.stored.last_normal();
    assert!(journal.copy_tail(TailWrite::Begin(GroupId(7), view, author.stored.op())));
    journal.write(Write::Dirty(Some(view))).unwrap();
    assert!(journal.copy_tail(TailWrite::Append(author.append(|_| 0), OpNumber(0))));
    drop(journal);
    let (log, _) = DiskLog::open(Directory::new(&directory(state_dir)), IDENTITY).unwrap();
    let path = log.copy_name().unwrap().path.clone();
    (
        author.stored.op(),
        std::ffi::OsString::from_vec(path).into(),
    )
}

fn clone_of(state_dir: &Path) -> tempfile::TempDir {
    let clone = tempfile::tempdir().unwrap();
    fs::create_dir(directory(clone.path())).unwrap();
    for file in fs::read_dir(directory(state_dir)).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), directory(clone.path()).join(file.file_name())).unwrap();
    }
    clone
}

#[test]
fn a_log_in_another_state_directory_finds_its_copy_and_a_clone_leaves_it_to_the_original() {
    if !electrode_testkit::require(runtime_directory().is_some(), "no shared memory") {
        return;
    }
    let original = tempfile::tempdir().unwrap();
    let (last, copy) = kill_primary(original.path());
    let clone = clone_of(original.path());
    let (mut journal, _) = open(clone.path()).unwrap();
    journal.write(Write::Dirty(None)).unwrap();
    drop(journal);
    assert!(copy.exists());

    let moved = tempfile::tempdir().unwrap();
    fs::rename(directory(original.path()), directory(moved.path())).unwrap();
    let (journal, found) = open(moved.path()).unwrap();
    let stored = found.unwrap().stored;
    assert_eq!((stored.op(), stored.is_incomplete()), (last, false));
    drop(journal);
    assert!(!copy.exists());
}
