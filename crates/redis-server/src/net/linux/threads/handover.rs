//! What the replica's thread and an I/O thread share. The tests compile this file a second time, with loom's mutex and a
//! model of a socket, so it takes those types from its parent.

use std::io::{self, ErrorKind, IoSlice};
use std::sync::{Arc, PoisonError};

use super::{Bell, MOST_BYTES, Mutex, MutexGuard, SHORT_BYTES, Stream};
use crate::room::{Lease as Reservation, Room};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A queue of batches to one thread. Its bell rings only for a batch that finds it empty.
#[derive(Debug)]
pub(super) struct Queue<T> {
    items: Mutex<Vec<T>>,
    pub(super) bell: Bell,
}

impl<T> Queue<T> {
    pub(super) fn new(bell: Bell) -> Queue<T> {
        let items = Mutex::new(Vec::new());
        Queue { items, bell }
    }

    /// Moves the batch into the queue.
    pub(super) fn send(&self, batch: &mut Vec<T>) {
        if batch.is_empty() {
            return;
        }
        let mut items = lock(&self.items);
        let was_empty = items.is_empty();
        items.append(batch);
        drop(items);
        if was_empty {
            self.bell.ring();
        }
    }

    /// Moves all items into an empty batch.
    pub(super) fn take(&self, batch: &mut Vec<T>) {
        std::mem::swap(&mut *lock(&self.items), batch);
    }
}

/// Bytes between the two threads.
#[derive(Debug, Default)]
struct Buffer {
    bytes: Vec<u8>,
    /// The number of bytes at its start that have left.
    start: usize,
    /// The reservation of a capacity above [`SHORT_BYTES`].
    long: Option<Reservation>,
}

impl Buffer {
    fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn push(&mut self, bytes: &[u8], room: &Arc<Room>) {
        let length = self.bytes.len() + bytes.len();
        if length > self.bytes.capacity() {
            let capacity = length.next_power_of_two();
            self.bytes.reserve_exact(capacity - self.bytes.len());
            if capacity > SHORT_BYTES {
                self.long = room.take_anyway(capacity);
            }
        }
        self.bytes.extend_from_slice(bytes);
    }

    fn consume(&mut self, length: usize) {
        self.start += length;
        if self.start == self.bytes.len() {
            self.start = 0;
            self.bytes.clear();
            if self.long.take().is_some() {
                self.bytes = Vec::new();
            }
        }
    }
}

/// A connection whose input an I/O thread reads ahead, and whose output it writes behind.
///
/// That thread only saves work: the replica's thread can do each step itself, in the same order. It does so for long
/// commands and replies, for a full socket, without spare memory, and at the end of the connection.
#[derive(Debug)]
pub(in crate::net::linux) struct Shared(Mutex<State>);

#[derive(Debug)]
struct State {
    /// `None`: the replica's thread has taken it back.
    stream: Option<Stream>,
    input: Buffer,
    /// Whether the socket may have more than `input`, or its end.
    has_more: bool,
    /// While it has bytes, the I/O thread is asked to write them, or the socket will report room for them.
    output: Buffer,
    /// The error that a read or write has met. It follows `input`.
    failure: Option<ErrorKind>,
    room: Arc<Room>,
}

impl State {
    fn stream(&mut self) -> io::Result<&mut Stream> {
        match (self.failure, &mut self.stream) {
            (None, Some(stream)) => Ok(stream),
            (failure, _) => Err(failure.unwrap_or(ErrorKind::NotConnected).into()),
        }
    }

    /// Writes the output. An error leaves some.
    fn flush(&mut self) -> io::Result<()> {
        let Some(stream) = &mut self.stream else {
            return Ok(());
        };
        while !self.output.is_empty() {
            match stream.write(&[IoSlice::new(self.output.rest())]) {
                Ok(length) => self.output.consume(length),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
                Err(error) => {
                    self.output = Buffer::default();
                    self.failure = Some(error.kind());
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Consumes as much input as `copy` takes, and returns what a read does.
    fn take_input(&mut self, copy: impl FnOnce(&[u8]) -> usize) -> (usize, bool) {
        let length = copy(self.input.rest());
        self.input.consume(length);
        let has_more = !self.input.is_empty() || self.has_more || self.failure.is_some();
        (length, has_more)
    }
}

/// The I/O thread's part.
impl Shared {
    /// The socket is readable. Returns whether the replica's thread has to read.
    pub(super) fn read_ahead(&self, buffer: &mut [u8]) -> bool {
        let state = &mut *lock(&self.0);
        state.has_more = true;
        if !state.input.is_empty() || !state.room.has_spare() {
            return true;
        }
        match state.stream().and_then(|stream| stream.read(buffer)) {
            Ok((length, has_more)) => {
                state.input.push(&buffer[..length], &state.room);
                state.has_more = has_more;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) => state.failure = Some(error.kind()),
        }
        true
    }

    /// Writes what the socket takes. After an error the socket reports its end to the replica's thread.
    pub(super) fn write_behind(&self) {
        let _ = lock(&self.0).flush();
    }
}

/// The part of the replica's thread. The methods are those of [`Stream`].
impl Shared {
    /// Its long buffers count against `room`.
    pub(super) fn new(stream: Stream, room: &Arc<Room>) -> Shared {
        Shared(Mutex::new(State {
            stream: Some(stream),
            input: Buffer::default(),
            has_more: false,
            output: Buffer::default(),
            failure: None,
            room: Arc::clone(room),
        }))
    }

    pub(in crate::net::linux) fn read(&self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut state = lock(&self.0);
        if state.input.is_empty() {
            return state.stream()?.read(buffer);
        }
        Ok(state.take_input(|bytes| {
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            length
        }))
    }

    pub(in crate::net::linux) fn append(&self, input: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        let mut state = lock(&self.0);
        if state.input.is_empty() {
            return state.stream()?.append(input);
        }
        Ok(state.take_input(|bytes| {
            let length = bytes.len().min(input.capacity() - input.len());
            input.extend_from_slice(&bytes[..length]);
            length
        }))
    }

    /// Also returns whether the I/O thread has to be asked to write.
    pub(in crate::net::linux) fn write(&self, slices: &[IoSlice<'_>]) -> io::Result<(usize, bool)> {
        let state = &mut *lock(&self.0);
        state.stream()?;
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        let total = state.output.bytes.len() + length;
        if total > SHORT_BYTES && (total > MOST_BYTES || !state.room.has_spare()) {
            state.flush()?;
            return Ok((state.stream()?.write(slices)?, false));
        }
        let was_empty = state.output.is_empty();
        for slice in slices {
            state.output.push(slice, &state.room);
        }
        Ok((length, was_empty))
    }

    pub(in crate::net::linux) fn holds(&self) -> bool {
        let mut state = lock(&self.0);
        let _ = state.flush();
        !state.output.is_empty() || state.stream().is_ok_and(Stream::holds)
    }

    /// For a call that concerns neither input nor output that may wait here.
    pub(in crate::net::linux) fn with_stream(&self, call: impl FnOnce(&mut Stream)) {
        if let Some(stream) = &mut lock(&self.0).stream {
            call(stream);
        }
    }

    pub(in crate::net::linux) fn close(&self) {
        let mut state = lock(&self.0);
        let _ = state.flush();
        if let Some(stream) = state.stream.take() {
            stream.close();
        }
    }

    /// Ends the sharing, unless something is left between the threads.
    pub(super) fn take_back(&self) -> Option<Stream> {
        let mut state = lock(&self.0);
        let is_clear = state.input.is_empty() && state.output.is_empty() && state.failure.is_none();
        state.stream.take_if(|_| is_clear)
    }
}
