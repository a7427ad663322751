//! Faults of a replica's machine that last for a while (its disk, or a program before its own), and
//! floods.

use anyhow::Result;
use electrode_lab::{Frozen, Full, Loaded};

use super::{Chaos, Later};
use crate::flood::Flood;
use crate::network::Narrow;

/// A fault that lasts until it is dropped.
pub(super) enum Trouble {
    Frozen { _disk: Frozen },
    Full { _disk: Full },
    Filtered { _before: Loaded },
}

impl Chaos<'_> {
    /// Freezes the disk of one replica. Only one at a time is frozen, so that others have durable
    /// copies.
    pub(super) fn hang_disk(&mut self) -> Result<Option<String>> {
        let primary = self.deck.random.chance(500);
        let Some(index) = self.find(primary).filter(|_| self.troubles.is_empty()) else {
            return Ok(None);
        };
        let _disk = self.group.disks[index].freeze()?;
        self.trouble(index, Trouble::Frozen { _disk })
    }

    /// Kills the primary while the other replicas' disks have room for nothing but their promises,
    /// which the next view needs.
    pub(super) fn kill_over_full_disks(&mut self) -> Result<Option<String>> {
        let Some(primary) = self.find(true).filter(|_| self.troubles.is_empty()) else {
            return Ok(None);
        };
        if self.lost() >= self.f {
            return Ok(None);
        }
        for index in (0..self.group.size()).filter(|index| *index != primary) {
            let _disk = self.group.disks[index].fill()?;
            self.trouble(index, Trouble::Full { _disk })?;
        }
        self.kill(primary, self.group.how_started(primary))
    }

    /// One running replica, or in a third of the cases all.
    fn one_or_all(&mut self) -> Vec<usize> {
        let (is_all, primary) = (self.deck.random.chance(333), self.deck.random.chance(500));
        match is_all {
            true => (0..self.group.size())
                .filter(|it| self.group.runs(*it))
                .collect(),
            false => self.find(primary).into_iter().collect(),
        }
    }

    pub(super) fn fill_disks(&mut self) -> Result<Option<String>> {
        let chosen = self.one_or_all();
        if chosen.is_empty() || !self.troubles.is_empty() {
            return Ok(None);
        }
        let length = self.between(1000, 8000);
        for index in &chosen {
            let _disk = self.group.disks[*index].fill()?;
            self.troubles.push((*index, Trouble::Full { _disk }));
            self.after(length, Later::LetGo(*index));
        }
        Ok(Some(format!("replicas {chosen:?}, for {length:?}")))
    }

    pub(super) fn narrow_links(&mut self) -> Result<Option<String>> {
        let (chosen, mbit) = (self.one_or_all(), self.deck.random.pick(&[10, 20, 50]));
        if chosen.is_empty() || !self.narrow.is_empty() {
            return Ok(None);
        }
        for index in &chosen {
            self.narrow
                .push(Narrow::new(&self.group.hosts[*index], mbit)?);
        }
        let length = self.between(3000, 15_000);
        self.after(length, Later::Widen);
        Ok(Some(format!(
            "from replicas {chosen:?}, {mbit} Mbit/s for {length:?}"
        )))
    }

    /// Attaches a filter before a replica's own program, so that packets pass that `broadcast`
    /// would copy.
    pub(super) fn bypass(&mut self) -> Result<Option<String>> {
        let primary = self.deck.random.chance(700);
        let Some(index) = self.find(primary) else {
            return Ok(None);
        };
        let _before = self.group.hosts[index].filter_egress()?;
        self.trouble(index, Trouble::Filtered { _before })
    }

    pub(super) fn flood(&mut self) -> Result<Option<String>> {
        let (host, random) = (self.stranger.clone(), self.deck.random.fork());
        let flood = Flood::begin(host, self.group.addresses.clone(), random)?;
        self.floods.push(flood);
        Ok(Some("from a stranger".to_owned()))
    }

    fn trouble(&mut self, index: usize, trouble: Trouble) -> Result<Option<String>> {
        self.troubles.push((index, trouble));
        let length = self.between(200, 2500);
        self.after(length, Later::LetGo(index));
        Ok(Some(format!("replica {index}, for {length:?}")))
    }

    /// Ends a replica's faults. This comes before it is killed, since a process can't end while its
    /// disk hangs.
    pub(super) fn let_go(&mut self, index: usize) {
        self.troubles.retain(|(of, _)| *of != index);
    }
}
