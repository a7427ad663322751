//! A stream that brings messages: it is cut into messages, and its bytes are acknowledged.

use std::io;
use std::ops::Range;

use electrode_parts::SMALL;
use electrode_vr::{Arriving, Time};
use electrode_wire::header::{FLAG_BULK, FLAG_OFFERS_GMAC, MAGIC};
use electrode_wire::{HEADER_BYTES, Header, Kind, MAX_MESSAGE, cipher};
use zerocopy::FromBytes;

use crate::sockets::{self, Id, Sockets};
use crate::{MS, TAKES_GMAC};

/// The flags of a message whose sender can sign by GMAC.
const OFFER: u8 = FLAG_BULK | FLAG_OFFERS_GMAC;

/// The shortest time between two acknowledgements, in nanoseconds.
const ACK_PAUSE: u64 = MS;

/// Most bytes of one read. More would no longer be in the processor's cache when they are decoded.
const READ_BYTES: usize = 512 << 10;

/// The same within a checkpoint. A chunk of short keys takes milliseconds to load, so a read completes one at most.
const CHECKPOINT_READ_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) id: Id,
    /// The kinds of messages that it may bring.
    kinds: &'static [u8],
    /// Pages that no message reaches are never touched.
    buffer: Box<[u8]>,
    /// The bytes of the message that isn't whole yet.
    rest: Range<usize>,
    /// The most bytes of the next read.
    read_bytes: usize,
    received: u64,
    acknowledged: u64,
    next_ack: Time,
    has_taken_gmac: bool,
    /// What the last bytes belong to.
    pub(crate) arriving: Option<Arriving>,
}

impl Incoming {
    pub(crate) fn new(id: Id, kinds: &'static [u8]) -> Incoming {
        Incoming {
            id,
            kinds,
            buffer: vec![0; MAX_MESSAGE + READ_BYTES].into(),
            rest: 0..0,
            read_bytes: READ_BYTES,
            received: 0,
            acknowledged: 0,
            next_ack: Time(0),
            has_taken_gmac: false,
            arriving: None,
        }
    }

    /// Reads once, and gives `take` the place of each message that is whole now. Earlier places are void.
    pub(crate) fn read(
        &mut self,
        sockets: &mut dyn Sockets,
        mut take: impl FnMut(Range<usize>),
    ) -> io::Result<()> {
        if self.rest.is_empty() || self.rest.end > MAX_MESSAGE {
            self.buffer.copy_within(self.rest.clone(), 0);
            self.rest = 0..self.rest.len();
        }
        let free = &mut self.buffer[self.rest.end..][..self.read_bytes];
        let count = sockets::read(sockets, self.id, free)?;
        self.rest.end += count;
        self.received += count as u64;
        while let Ok((header, _)) = Header::ref_from_prefix(&self.buffer[self.rest.clone()]) {
            let length = HEADER_BYTES.saturating_add(header.length.get() as usize);
            // Short requests take datagrams. Here they would make a turn far longer than those can.
            if header.magic.get() != MAGIC
                || (header.kind == Kind::Request as u8 && length <= SMALL)
                || !self.kinds.contains(&header.kind)
                || length > MAX_MESSAGE
            {
                return Err(io::ErrorKind::InvalidData.into());
            }
            if count > 0 {
                let is_prepare = header.kind == Kind::Prepare as u8;
                self.arriving = Some(if is_prepare {
                    Arriving::Prepare
                } else {
                    Arriving::State
                });
            }
            self.read_bytes = match header.kind == Kind::CheckpointChunk as u8 {
                true => CHECKPOINT_READ_BYTES,
                false => READ_BYTES,
            };
            if length > self.rest.len() {
                break;
            }
            let offers_gmac = header.flags & OFFER == OFFER && cipher::IS_BUILT;
            if offers_gmac && !std::mem::replace(&mut self.has_taken_gmac, true) {
                sockets::write_words(sockets, self.id, &[TAKES_GMAC])?;
            }
            if header.kind == Kind::NewState as u8 {
                // The request for the next chunk must not be far ahead of this acknowledgement.
                self.next_ack = Time(0);
            }
            take(self.rest.start..self.rest.start + length);
            self.rest.start += length;
        }
        Ok(())
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    pub(crate) fn bytes(&self, place: Range<usize>) -> &[u8] {
        &self.buffer[place]
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        (self.acknowledged < self.received).then_some(self.next_ack)
    }

    /// Sends an acknowledgement if one is due.
    pub(crate) fn acknowledge(&mut self, now: Time, sockets: &mut dyn Sockets) -> io::Result<()> {
        if self.deadline().is_none_or(|at| now < at) {
            return Ok(());
        }
        (self.acknowledged, self.next_ack) = (self.received, now.plus(ACK_PAUSE));
        sockets::write_words(sockets, self.id, &[self.received])
    }
}
