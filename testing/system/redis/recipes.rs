//! The recipes for moving in and for undoing a mistake, run as they are printed.

use super::archive::Archive;
use super::harness::Group;
use super::source::{DEBIAN, Source, call, connect};
use crate::recovery::recipes::follow_on;

#[test]
fn move_from_redis() {
    let group = Group::start();
    let Some(source) = Source::start(&group, DEBIAN, 0, &[]) else {
        return;
    };
    call::<()>(&mut source.connect(), "debug populate 1000");
    let _shell = follow_on(
        "import-export.md",
        &group,
        "Move from Redis",
        &[("SOURCE", &source.url())],
    );
    let mut ours = connect(&group, 0);
    assert_eq!(call::<u64>(&mut ours, "del key:0"), 1);
    assert_eq!(call::<u64>(&mut ours, "dbsize"), 999);
}

#[test]
fn undo_a_flushall() {
    let (group, archive) = (Group::start(), Archive::new());
    let (mut ours, _process) = (connect(&group, 0), archive.start(&group, &[]));
    archive.wait(&group);
    for command in ["mset a old b old", "flushall", "set b new"] {
        call::<()>(&mut ours, command);
    }
    archive.wait(&group);
    let _shell = follow_on(
        "archive.md",
        &group,
        "Undo a FLUSHALL",
        &[("ARCHIVE", &archive.path())],
    );
    assert_eq!(call::<Vec<String>>(&mut ours, "mget a b"), ["old", "new"]);
}
