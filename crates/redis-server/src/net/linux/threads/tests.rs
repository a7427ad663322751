//! The handover under all interleavings of the replica's thread, an I/O thread and a client, by loom. A lost wake-up is a deadlock.

#[expect(clippy::duplicate_mod, reason = "this copy has loom's mutex")]
#[path = "handover.rs"]
mod handover;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;

use loom::sync::{Mutex, MutexGuard, Notify};
use loom::thread;

use crate::room::Room;
use handover::{Queue, Shared};

const MOST_BYTES: usize = 4;
const SHORT_BYTES: usize = 1;

/// An edge-triggered event.
#[derive(Debug, Default)]
struct Bell(Notify);

impl Bell {
    fn ring(&self) {
        self.0.notify();
    }

    fn wait(&self) {
        self.0.wait();
    }
}

/// A socket's buffers.
#[derive(Debug, Default)]
struct Kernel {
    input: VecDeque<u8>,
    output: Vec<u8>,
    /// The bytes that the output still takes.
    space: usize,
    /// Whether a write was refused, so that new space is an event.
    was_full: bool,
    is_broken: bool,
    is_closed: bool,
}

#[derive(Clone, Debug, Default)]
pub(in crate::net::linux) struct Stream(Arc<Mutex<Kernel>>);

impl Stream {
    fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.0.lock().unwrap()
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut kernel = self.kernel();
        if kernel.input.is_empty() {
            // A real socket reports its error once, too.
            let is_broken = std::mem::take(&mut kernel.is_broken);
            return Err(if is_broken {
                ErrorKind::ConnectionReset
            } else {
                ErrorKind::WouldBlock
            }
            .into());
        }
        let length = io::Read::read(&mut kernel.input, buffer)?;
        Ok((length, !kernel.input.is_empty()))
    }

    fn append(&mut self, input: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        crate::group::append_by(input, |buffer| self.read(buffer))
    }

    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut kernel = self.kernel();
        let length = slices[0].len().min(kernel.space);
        kernel.was_full = length == 0;
        if kernel.was_full {
            return Err(ErrorKind::WouldBlock.into());
        }
        kernel.space -= length;
        kernel.output.extend(&slices[0][..length]);
        Ok(length)
    }

    fn holds(&mut self) -> bool {
        false
    }

    fn close(self) {
        self.kernel().is_closed = true;
    }
}

/// Runs a model with spare memory and without, and checks that the idle connection then has none of it.
fn model(test: impl Fn(Stream, Arc<Shared>) + Copy + Send + Sync + 'static) {
    for bytes in [0, 1000] {
        loom::model(move || {
            let (socket, room) = (Stream::default(), Room::new(bytes));
            let shared = Arc::new(Shared::new(socket.clone(), &room));
            test(socket, Arc::clone(&shared));
            assert_eq!(room.used(), 0);
        });
    }
}

/// Reads as a connection does: until a read reports that there is no more.
fn read_all(
    input: &mut Vec<u8>,
    mut read: impl FnMut(&mut Vec<u8>) -> io::Result<(usize, bool)>,
) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(2);
        let result = read(&mut chunk);
        input.extend(chunk);
        match result {
            Ok((_, true)) => {}
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => return Ok(()),
        }
    }
}

#[test]
fn a_queue_loses_no_item_and_no_wake_up() {
    // One thread sends jobs, and several report input.
    const SENDERS: [&[&[u8]]; 2] = [&[&[1, 2, 3]], &[&[1], &[1]]];
    for senders in SENDERS {
        loom::model(move || {
            let queue = Arc::new(Queue::new(Bell::default()));
            for items in senders {
                let queue = Arc::clone(&queue);
                thread::spawn(move || items.iter().for_each(|item| queue.send(&mut vec![*item])));
            }
            let (due, mut all, mut batch) = (senders.concat(), Vec::new(), Vec::new());
            while all.len() < due.len() {
                queue.bell.wait();
                queue.take(&mut batch);
                all.append(&mut batch);
            }
            assert_eq!(all, due);
        });
    }
}

#[test]
fn all_input_arrives_in_order_and_then_the_error() {
    model(|socket, shared| {
        let bell = Arc::new(Bell::default());
        let (own_bell, own) = (Arc::clone(&bell), Arc::clone(&shared));
        let worker = thread::spawn(move || {
            for part in [&b"abcd"[..], b"e", b""] {
                let mut kernel = socket.kernel();
                kernel.input.extend(part);
                kernel.is_broken = part.is_empty();
                drop(kernel);
                if own.read_ahead(&mut [0; 3]) {
                    own_bell.ring();
                }
            }
        });
        let mut input = Vec::new();
        // A broken socket also reports a hang-up, after which the connection reads on.
        let mut ended = Ok(());
        while input.len() < 5 && ended.is_ok() {
            bell.wait();
            ended = read_all(&mut input, |chunk| shared.append(chunk));
        }
        worker.join().unwrap();
        let ended = ended.and_then(|()| shared.read(&mut [0]).map(drop));
        assert_eq!(input, b"abcde");
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_connection_that_is_taken_back_leaves_nothing_behind() {
    model(|socket, shared| {
        socket.kernel().input.extend(b"abc");
        socket.kernel().space = 2;
        assert_eq!(shared.write(&[IoSlice::new(b"x")]).unwrap(), (1, true));
        let own = Arc::clone(&shared);
        let worker = thread::spawn(move || {
            own.write_behind();
            own.read_ahead(&mut [0; 2]);
        });
        let mut input = Vec::new();
        if let Some(mut stream) = shared.take_back() {
            stream.write(&[IoSlice::new(b"y")]).unwrap();
            read_all(&mut input, |chunk| stream.append(chunk)).unwrap();
        } else {
            shared.write(&[IoSlice::new(b"y")]).unwrap();
            read_all(&mut input, |chunk| shared.append(chunk)).unwrap();
            assert!(!shared.holds());
        }
        worker.join().unwrap();
        assert_eq!(input, b"abc");
        assert_eq!(socket.kernel().output, b"xy");
    });
}

#[test]
fn no_output_waits_without_a_job() {
    model(|socket, shared| {
        socket.kernel().space = 2;
        assert_eq!(shared.write(&[IoSlice::new(b"a")]).unwrap(), (1, true));
        let own = Arc::clone(&shared);
        let worker = thread::spawn(move || own.write_behind());
        let (_, needs_thread) = shared.write(&[IoSlice::new(b"b")]).unwrap();
        worker.join().unwrap();
        if needs_thread {
            shared.write_behind();
        }
        assert_eq!(socket.kernel().output, b"ab");
    });
}

#[test]
fn output_leaves_in_order_through_a_full_socket_and_a_close_loses_none() {
    model(|socket, shared| {
        socket.kernel().space = 1;
        let writable = Arc::new(Bell::default());
        let (bell, client, own) = (Arc::clone(&writable), socket.clone(), Arc::clone(&shared));
        let worker = thread::spawn(move || {
            own.write_behind();
            let mut kernel = client.kernel();
            kernel.space = 100;
            if kernel.was_full {
                bell.ring();
            }
            drop(kernel);
            own.write_behind();
        });
        for reply in [&b"ab"[..], b"cdefg", b"h"] {
            let mut rest = reply;
            while !rest.is_empty() {
                match shared.write(&[IoSlice::new(rest)]) {
                    Ok((length, _)) => rest = &rest[length..],
                    Err(_) => writable.wait(),
                }
            }
        }
        shared.close();
        assert_eq!(socket.kernel().output, b"abcdefgh");
        assert!(socket.kernel().is_closed);
        shared.with_stream(|_| unreachable!("it is closed"));
        worker.join().unwrap();
    });
}
