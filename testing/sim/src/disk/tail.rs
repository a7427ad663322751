//! What may happen to a primary's copy of its unsynced ops between two processes.

use electrode_journal::forgetful::Forgetful;

use super::Disk;
use crate::random::Random;

#[derive(Clone, Copy, Debug)]
pub(crate) enum TailFault {
    /// The next process has other shared memory, as in a new container.
    Hidden,
    /// A bit of a record is flipped.
    Damaged,
    /// The copy of an earlier flag is back, as from under a mount.
    Outdated,
}

impl TailFault {
    pub(crate) const ALL: [TailFault; 3] =
        [TailFault::Hidden, TailFault::Damaged, TailFault::Outdated];

    /// Changes the copy of a machine that has one.
    pub(crate) fn inflict(self, disk: &mut Disk, random: &mut Random) {
        match self {
            TailFault::Hidden => disk.tail = Forgetful::default(),
            TailFault::Outdated => disk.tail = disk.earlier_tail.copy(),
            TailFault::Damaged => {
                let mut files: Vec<_> = disk.tail.disk().seen.clone().into_iter().collect();
                files.retain(|(_, bytes)| !bytes.is_empty());
                // An empty half has only its header.
                files.sort_by_key(|(_, bytes)| bytes.len());
                let Some((name, mut bytes)) = files.pop() else {
                    return;
                };
                // The last records are those that the log lacks.
                let range = random.pick(&[200, 400, usize::MAX]).min(bytes.len());
                let at = bytes.len() - 1 - random.index(range);
                bytes[at] ^= 1 << random.index(8);
                disk.tail.tamper(&name, Some(bytes));
            }
        }
    }
}
