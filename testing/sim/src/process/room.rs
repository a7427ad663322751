//! What a process knows of its disk's free space, as the thread that watches it on Linux.

use electrode_journal::forgetful::Forgetful;
use electrode_journal::space::{Space, Usage};

use crate::disk::Volume;

#[derive(Debug)]
pub(super) struct Room {
    pub(super) volume: Volume,
    pub(super) files: Forgetful,
    /// The bytes of the last checkpoint that was offered.
    state: std::cell::Cell<u64>,
    pub(super) is_low: bool,
    pub(super) is_tight: bool,
}

impl Room {
    pub(super) fn new(volume: Volume, files: Forgetful) -> Room {
        let lengths: Vec<_> = (files.disk().seen.iter())
            .map(|(name, bytes)| (name.clone(), bytes.len() as u64))
            .collect();
        Room {
            volume,
            files,
            state: Usage::of(lengths).checkpoint.into(),
            is_low: false,
            is_tight: false,
        }
    }

    fn measure(&self) -> Option<Space> {
        self.volume.measure(&self.files)
    }

    pub(super) fn follow(&mut self) {
        let state = self.state.get();
        if let Some(bytes) = self.measure().and_then(|it| it.reserve_to_make(state)) {
            self.volume.set_reserve(bytes);
        }
        if let Some(space) = self.measure() {
            self.is_low = space.is_low(state, self.is_low);
            self.is_tight = space.wants_offers(state);
        }
    }

    /// Whether the log finds room for so many bytes, if need be in the reserve.
    pub(super) fn takes(&mut self, bytes: u64) -> bool {
        if self.volume.available(&self.files) < bytes {
            self.volume.set_reserve(0);
        }
        self.volume.available(&self.files) >= bytes
    }

    /// A checkpoint of so many bytes begins. Returns the bytes of log that may come meanwhile.
    pub(super) fn begin_checkpoint(&self, state: u64) -> u64 {
        self.state.set(state);
        self.measure().map_or(u64::MAX, |space| {
            if space.needs_reserve_for(state) {
                self.volume.set_reserve(0);
            }
            space.room_for_log(state)
        })
    }

    /// Whether the disk has no room for a checkpoint of so many bytes, even with its reserve.
    pub(super) fn refuses(&self, state: u64) -> bool {
        (self.measure()).is_some_and(|space| space.verdict(state, self.is_low) == Some(false))
    }

    pub(super) fn verdict(&self, state: u64) -> Option<bool> {
        self.state.set(state);
        self.measure()?.verdict(state, self.is_low)
    }
}
