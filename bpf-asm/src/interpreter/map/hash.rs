//! Elements by key. New elements get places in order, and keep them until they are removed.

use std::collections::{HashMap, VecDeque};

/// Keys and the places of their elements.
#[derive(Debug, Default)]
pub(in super::super) struct Slab {
    places: HashMap<Box<[u8]>, u32>,
    elements: Vec<Element>,
    /// Free places, the longest free first, so that stale pointers see the old value as long as
    /// possible.
    free: VecDeque<u32>,
    clock: u64,
}

#[derive(Debug)]
struct Element {
    /// The key stays while the place is free, since a callback may read it after removing its element.
    key: Box<[u8]>,
    is_free: bool,
    /// The time of the last look-up or insertion.
    used: u64,
}

impl Slab {
    pub(super) fn new() -> Slab {
        Slab::default()
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn find(&mut self, key: &[u8]) -> Option<u32> {
        let place = *self.places.get(key)?;
        self.touch(place);
        Some(place)
    }

    /// Inserts a key that isn't in the map yet.
    pub(super) fn insert(&mut self, key: &[u8]) -> u32 {
        let key: Box<[u8]> = key.into();
        let element = Element {
            key: key.clone(),
            is_free: false,
            used: 0,
        };
        let place = match self.free.pop_front() {
            Some(place) => {
                self.elements[place as usize] = element;
                place
            }
            None => {
                self.elements.push(element);
                self.elements.len() as u32 - 1
            }
        };
        self.places.insert(key, place);
        self.touch(place);
        place
    }

    /// Moves an existing element to a new place.
    pub(super) fn replace(&mut self, key: &[u8]) -> u32 {
        let old = self.detach(key);
        let place = self.insert(key);
        self.free.extend(old);
        place
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<u32> {
        let place = self.detach(key)?;
        self.free.push_back(place);
        Some(place)
    }

    /// Removes the least recently used element.
    pub(super) fn evict(&mut self) {
        let oldest = self
            .elements
            .iter()
            .filter(|element| !element.is_free)
            .min_by_key(|element| element.used)
            .map(|element| element.key.clone());
        if let Some(key) = oldest {
            self.remove(&key);
        }
    }

    /// Finds the element with the longest prefix of `key`. An LPM key is the prefix length, then
    /// the bits.
    pub(super) fn longest_prefix(&mut self, key: &[u8]) -> Option<u32> {
        let (length, bits) = split(key)?;
        (0..=length).rev().find_map(|length| {
            let key = with_length(length, bits);
            self.places.get(&key[..]).copied()
        })
    }

    pub(super) fn key(&self, place: u32) -> &[u8] {
        match self.elements.get(place as usize) {
            Some(element) => &element.key,
            None => &[],
        }
    }

    pub(super) fn elements(&self) -> impl Iterator<Item = u32> {
        (0..)
            .zip(&self.elements)
            .filter(|(_, element)| !element.is_free)
            .map(|(place, _)| place)
    }

    fn detach(&mut self, key: &[u8]) -> Option<u32> {
        let place = self.places.remove(key)?;
        self.elements[place as usize].is_free = true;
        Some(place)
    }

    fn touch(&mut self, place: u32) {
        self.clock += 1;
        self.elements[place as usize].used = self.clock;
    }
}

/// An LPM key with the bits after its prefix cleared. None if the prefix is longer than the key.
pub(super) fn masked(key: &[u8]) -> Option<Vec<u8>> {
    let (length, bits) = split(key)?;
    Some(with_length(length, bits))
}

fn split(key: &[u8]) -> Option<(u32, &[u8])> {
    let (length, bits) = key.split_first_chunk::<4>()?;
    let length = u32::from_le_bytes(*length);
    (u64::from(length) <= 8 * bits.len() as u64).then_some((length, bits))
}

fn with_length(length: u32, bits: &[u8]) -> Vec<u8> {
    let mut key = length.to_le_bytes().to_vec();
    key.extend((0..).zip(bits).map(|(at, byte)| {
        let kept = length.saturating_sub(8 * at).min(8);
        byte & !(0xff_u16 >> kept) as u8
    }));
    key
}
