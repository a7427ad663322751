//! Files that vanish under an open log.

use electrode_vr::{OpNumber, StoredCheckpoint, Write};

use super::{GROUP, Random, open, place, write_checkpoint};
use crate::author::Author;
use crate::forgetful::Forgetful;
use crate::{Check, Checkpointer, DiskError, LogWriter};

/// Writes each checkpoint at its start.
#[derive(Default)]
pub(super) struct AtOnce {
    op: OpNumber,
    pub(super) is_resting: bool,
}

impl Checkpointer<Forgetful> for AtOnce {
    fn start(
        &mut self,
        files: Forgetful,
        checkpoint: StoredCheckpoint,
        _: u16,
    ) -> Result<(), DiskError> {
        self.op = checkpoint.op;
        write_checkpoint(&files, &checkpoint)
    }

    fn poll(&mut self) -> Result<Option<OpNumber>, DiskError> {
        Ok(Some(self.op))
    }

    fn wait(&mut self) -> Result<OpNumber, DiskError> {
        Ok(self.op)
    }

    fn written(&self) -> u64 {
        u64::MAX
    }

    fn is_resting(&self) -> bool {
        self.is_resting
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

/// A checkpoint, and one file of log after it.
fn written() -> (Forgetful, Author, LogWriter<Forgetful, AtOnce>) {
    let (files, mut author) = (Forgetful::default(), Author::new());
    let mut writer = LogWriter::new(open(&files).unwrap().0, AtOnce::default());
    for write in [
        author.enter(|_| 1),
        Write::Required(author.checkpoint()),
        author.append(|_| 1),
    ] {
        writer.write(&write).unwrap();
    }
    writer.poll_checkpoint().unwrap();
    assert!(writer.sync(Some(Check::AllFiles)).unwrap().is_some());
    writer.mark().unwrap();
    (files, author, writer)
}

fn rewrite(
    writer: &mut LogWriter<Forgetful, AtOnce>,
    author: &mut Author,
) -> Result<(), DiskError> {
    let (view, after, digest) = place(&author.stored);
    let log = Write::Enter {
        group: GROUP,
        view,
        after,
        digest_after: digest,
        entries: Vec::new(),
        digest,
    };
    writer.rewrite(Some(&author.checkpoint()), &log)
}

#[test]
fn a_write_to_a_vanished_file_is_durable_only_after_the_rewrite() {
    for how in ["removed", "a hole", "a copy"] {
        let (files, mut author, mut writer) = written();
        let name = files.last_log().unwrap();
        let before = files.disk().seen[&name].clone();
        writer.write(&author.append(|_| 1)).unwrap();
        let mut after = files.disk().seen[&name].clone();
        after[..before.len()].fill(0);
        files.tamper(
            &name,
            (how != "removed").then_some(if how == "a hole" { after } else { before }),
        );
        assert_eq!(writer.sync(Some(Check::LastFile)).unwrap(), None, "{how}");
        rewrite(&mut writer, &mut author).unwrap();
        let (view, op, digest) = place(&author.stored);
        assert_eq!(
            writer.sync(Some(Check::AllFiles)).unwrap(),
            Some((view, op))
        );
        files.disk().lose_power(|_| 0);
        assert_eq!(
            place(&open(&files).unwrap().1.unwrap().stored),
            (view, op, digest)
        );
    }
}

#[test]
fn a_power_cut_during_a_rewrite_leaves_the_whole_log_or_a_damaged_one() {
    let (mut random, mut whole) = (Random(1), 0);
    for case in 0..120 {
        let (files, mut author, mut writer) = written();
        let prefix = ["log-", "checkpoint-"][case % 2];
        let name = files
            .disk()
            .seen
            .keys()
            .find(|name| name.starts_with(prefix))
            .cloned();
        files.tamper(&name.unwrap(), None);
        writer.sync(Some(Check::AllFiles)).unwrap();
        writer.write(&author.enter(|_| 1)).unwrap();
        writer.pass_barrier().unwrap();
        files.disk().left = Some(case / 4);
        let is_done = rewrite(&mut writer, &mut author).is_ok();
        files.disk().lose_power(|limit| random.below(limit));
        match open(&files) {
            Ok((_, found)) => assert_eq!(
                place(&found.unwrap().stored),
                place(&author.stored),
                "{case}"
            ),
            Err(error) => assert!(
                matches!(error, DiskError::Damaged { .. }) && !is_done,
                "{case}: {error}"
            ),
        }
        whole += u32::from(is_done);
    }
    assert!((1..120).contains(&whole));
}
