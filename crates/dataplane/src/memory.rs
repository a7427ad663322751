//! Maps the programs' memory into this process; the only `unsafe` code of the data plane.

use std::io;
use std::num::NonZeroUsize;
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use electrode_fastpath::abi::delegation::Delegated;
use electrode_fastpath::abi::{Block, Heard, PEERS, SLOTS, Shared, Target};
use electrode_fastpath::host::{Memory, Word};
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};

/// Pages of a map, shared with the kernel. Unmapped when dropped.
#[derive(Debug)]
pub(crate) struct Pages {
    start: NonNull<u8>,
    length: NonZeroUsize,
}

// SAFETY: the mapping belongs to the process, not to a thread, and all accesses are atomic.
unsafe impl Send for Pages {}

impl Pages {
    /// Maps `length` bytes of a map from `offset` on.
    ///
    /// # Errors
    /// The kernel refuses, for example because the map isn't `BPF_F_MMAPABLE`.
    pub(crate) fn map(
        fd: BorrowedFd<'_>,
        length: usize,
        offset: i64,
        writable: bool,
    ) -> io::Result<Pages> {
        let length = NonZeroUsize::new(length).ok_or(io::ErrorKind::InvalidInput)?;
        let protection = if writable {
            ProtFlags::PROT_READ | ProtFlags::PROT_WRITE
        } else {
            ProtFlags::PROT_READ
        };
        // SAFETY: a new mapping at an address that the kernel chooses; nothing else in this process
        // refers to it.
        let start = unsafe { mmap(None, length, protection, MapFlags::MAP_SHARED, fd, offset) }?;
        Ok(Pages {
            start: start.cast(),
            length,
        })
    }

    /// The 64-bit word at this byte offset. Programs and user space access the words by atomics
    /// only.
    #[inline]
    fn word(&self, offset: usize) -> &AtomicU64 {
        assert!(
            offset.is_multiple_of(8) && offset + 8 <= self.length.get(),
            "a word inside the pages"
        );
        // SAFETY: inside the mapping, which lives as long as self; aligned, because mappings start
        // at a page; AtomicU64 may alias memory that others change by atomics, which is what the
        // programs do.
        unsafe { AtomicU64::from_ptr(self.start.as_ptr().add(offset).cast()) }
    }

    /// Writes a plain value word by word, each by a relaxed atomic, so that a program that reads it
    /// at the same time sees whole words.
    fn write<T: Copy>(&self, offset: usize, value: &T) {
        const { assert!(size_of::<T>().is_multiple_of(8) && align_of::<T>() == 8) };
        for at in (0..size_of::<T>()).step_by(8) {
            // SAFETY: T is made of 8-byte words without padding (abi.rs declares only such blocks),
            // so every word is initialised.
            let word = unsafe {
                std::ptr::from_ref(value)
                    .cast::<u8>()
                    .add(at)
                    .cast::<u64>()
                    .read()
            };
            self.word(offset + at).store(word, Ordering::Relaxed);
        }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: this mapping was made by `map`, and no reference to it outlives self.
        let unmapped = unsafe { munmap(self.start.cast(), self.length.get()) };
        debug_assert!(unmapped.is_ok(), "a mapping of ours can be unmapped");
    }
}

/// A list of one robust futex (`struct robust_list_head` of linux/futex.h, and its one entry). The
/// kernel walks it when the thread that registered it dies. It replaces the C library's list, which
/// is for robust mutexes, and nothing here uses any.
#[derive(Debug, Default)]
#[repr(C)]
struct Robust {
    /// Address of the first entry, or of the head if the list is empty.
    first: AtomicUsize,
    /// Distance from an entry to its futex, in bytes.
    offset: AtomicUsize,
    pending: AtomicUsize,
    /// The entry. It holds the address of the next one, which is the head.
    entry: AtomicUsize,
}

impl Robust {
    /// A list that lives as long as any thread that may have registered it.
    fn leaked() -> &'static Robust {
        Box::leak(Box::default())
    }

    fn head(&self) -> usize {
        std::ptr::from_ref(self).expose_provenance()
    }

    /// Makes the calling thread the owner of the futex in the low half of this word.
    fn register(&'static self, pages: &Pages, offset: usize) -> io::Result<()> {
        let half = if cfg!(target_endian = "big") { 4 } else { 0 };
        let thread = nix::unistd::gettid().as_raw().unsigned_abs();
        pages
            .word(offset)
            .store(u64::from(thread), Ordering::SeqCst);
        let futex = pages.start.as_ptr().expose_provenance() + offset + half;
        let entry = std::ptr::from_ref(&self.entry).expose_provenance();
        self.offset
            .store(futex.wrapping_sub(entry), Ordering::SeqCst);
        self.entry.store(self.head(), Ordering::SeqCst);
        self.first.store(entry, Ordering::SeqCst);
        // SAFETY: head and entry have the kernel's layout and live for ever. When this thread ends,
        // the kernel reads them and writes the futex. The futex is in mapped memory, or else the
        // kernel finds nothing there; and it writes only a word that holds this thread's number.
        let set =
            unsafe { nix::libc::syscall(nix::libc::SYS_set_robust_list, self.head(), HEAD_BYTES) };
        nix::errno::Errno::result(set)?;
        Ok(())
    }

    /// Empties the list, since the pages are about to be unmapped.
    fn clear(&self) {
        self.first.store(self.head(), Ordering::SeqCst);
    }
}

/// Bytes of the head: everything before the entry.
const HEAD_BYTES: usize = core::mem::offset_of!(Robust, entry);

/// The maps' memory, on which [`Host`](electrode_fastpath::host::Host) works in a replica.
#[derive(Debug)]
pub struct Maps {
    shared: Pages,
    slots: Pages,
    heard: Pages,
    targets: Pages,
    /// `None`: no program for whole requests is loaded.
    delegated: Option<Pages>,
    ring_consumer: Pages,
    ring_producer: Pages,
    robust: &'static Robust,
}

/// The memory that programs and user space share, at one moment. Tests compare two of them to show
/// that nothing changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Tail, wake word and blocks ([`Shared`]), as words.
    pub shared: Vec<u64>,
    /// The quorum slots.
    pub slots: Vec<u64>,
    /// [`Heard`] of each replica, as words.
    pub heard: Vec<u64>,
    /// [`Target`] of each replica, as words.
    pub targets: Vec<u64>,
    /// [`Delegated`], as words; empty if no program uses it.
    pub delegated: Vec<u64>,
    /// Bytes that have gone through the ring so far: reserved by programs, and taken by user space.
    pub ring: [u64; 2],
}

const SHARED_TAIL: usize = core::mem::offset_of!(Shared, tail);
const SHARED_WAKE: usize = core::mem::offset_of!(Shared, wake);
const SHARED_TURN: usize = core::mem::offset_of!(Shared, turn);
const SHARED_OWNER: usize = core::mem::offset_of!(Shared, owner);
const SHARED_DELEGATION: usize = core::mem::offset_of!(Shared, delegation);
const SHARED_BLOCKS: usize = core::mem::offset_of!(Shared, blocks);

impl Maps {
    /// Maps all of the maps.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(crate) fn map(
        shared: impl AsFd,
        slots: impl AsFd,
        heard: impl AsFd,
        targets: impl AsFd,
        delegated: Option<impl AsFd>,
        ring: impl AsFd,
    ) -> io::Result<Maps> {
        let page = rustix::param::page_size();
        Ok(Maps {
            shared: Pages::map(shared.as_fd(), size_of::<Shared>(), 0, true)?,
            slots: Pages::map(slots.as_fd(), 8 * SLOTS as usize, 0, true)?,
            heard: Pages::map(heard.as_fd(), size_of::<Heard>() * PEERS, 0, true)?,
            targets: Pages::map(targets.as_fd(), size_of::<Target>() * PEERS, 0, true)?,
            delegated: delegated
                .map(|map| Pages::map(map.as_fd(), size_of::<Delegated>(), 0, true))
                .transpose()?,
            // The first page holds the consumer's position, the second the producer's
            // (kernel/bpf/ringbuf.c).
            ring_consumer: Pages::map(ring.as_fd(), page, 0, false)?,
            ring_producer: Pages::map(ring.as_fd(), page, page as i64, false)?,
            robust: Robust::leaked(),
        })
    }

    /// Writes [`Shared::mac`].
    pub(crate) fn write_mac(&self, mac: u64) {
        let word = self.shared.word(core::mem::offset_of!(Shared, mac));
        word.store(mac, Ordering::Relaxed);
    }

    /// Writes the address to which copies for a replica go. The MAC's word is written last.
    pub(crate) fn write_target(&self, index: usize, target: &Target) {
        let at = index * size_of::<Target>();
        self.targets
            .write(at + core::mem::offset_of!(Target, peer), &target.peer);
        self.targets
            .word(at + core::mem::offset_of!(Target, mac))
            .store(target.mac, Ordering::Release);
    }

    /// Copies all of the memory. That isn't one atomic read, so no program or thread may write
    /// meanwhile.
    pub(crate) fn image(&self) -> Image {
        let words = |pages: &Pages| {
            let offsets = (0..pages.length.get()).step_by(8);
            offsets
                .map(|at| pages.word(at).load(Ordering::SeqCst))
                .collect()
        };
        let position = |pages: &Pages| pages.word(0).load(Ordering::SeqCst);
        Image {
            shared: words(&self.shared),
            slots: words(&self.slots),
            heard: words(&self.heard),
            targets: words(&self.targets),
            delegated: self.delegated.as_ref().map(words).unwrap_or_default(),
            ring: [position(&self.ring_producer), position(&self.ring_consumer)],
        }
    }

    /// Writes everything back except the ring.
    pub(crate) fn restore(&self, image: &Image) {
        for (pages, words) in [
            (&self.shared, &image.shared),
            (&self.slots, &image.slots),
            (&self.heard, &image.heard),
            (&self.targets, &image.targets),
        ]
        .into_iter()
        .chain(
            self.delegated
                .as_ref()
                .map(|pages| (pages, &image.delegated)),
        ) {
            assert_eq!(8 * words.len(), pages.length.get(), "an image of such maps");
            for (at, word) in words.iter().enumerate() {
                pages.word(8 * at).store(*word, Ordering::SeqCst);
            }
        }
    }

    /// Makes this thread the one that takes turns. When it dies, the kernel marks that in the
    /// owner's word before it tears the process down, even if other threads still exist.
    ///
    /// # Errors
    /// The kernel has no robust futexes.
    pub(crate) fn take_turns_here(&self) -> io::Result<()> {
        self.robust.register(&self.shared, SHARED_OWNER)
    }

    #[inline]
    fn delegated(&self) -> &Pages {
        let pages = self.delegated.as_ref();
        pages.expect("a host delegates only to programs that are loaded")
    }

    #[inline]
    fn word(&self, word: Word) -> &AtomicU64 {
        match word {
            Word::Tail => self.shared.word(SHARED_TAIL),
            Word::Wake => self.shared.word(SHARED_WAKE),
            Word::Turn => self.shared.word(SHARED_TURN),
            Word::Delegation => self.shared.word(SHARED_DELEGATION),
            Word::Path(_) => self.shared.word(word.place().1),
            Word::Delegated(offset) => self.delegated().word(offset),
            Word::Slot(index) => self.slots.word(8 * index),
            Word::HeardAt(index) => self
                .heard
                .word(index * size_of::<Heard>() + core::mem::offset_of!(Heard, at)),
            Word::HeardOp(index) => self
                .heard
                .word(index * size_of::<Heard>() + core::mem::offset_of!(Heard, op)),
            Word::HeardSign(index) => self
                .heard
                .word(index * size_of::<Heard>() + core::mem::offset_of!(Heard, sign)),
        }
    }
}

impl Drop for Maps {
    fn drop(&mut self) {
        self.robust.clear();
    }
}

impl Memory for Maps {
    #[inline]
    fn load(&self, word: Word) -> u64 {
        self.word(word).load(Ordering::SeqCst)
    }

    #[inline]
    fn store(&self, word: Word, value: u64) {
        self.word(word).store(value, Ordering::SeqCst);
    }

    #[inline]
    fn fetch_add(&self, word: Word, value: u64) -> u64 {
        self.word(word).fetch_add(value, Ordering::SeqCst)
    }

    #[inline]
    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64 {
        match self
            .word(word)
            .compare_exchange(expected, new, Ordering::SeqCst, Ordering::SeqCst)
        {
            Ok(old) | Err(old) => old,
        }
    }

    fn write_block(&self, which: usize, block: &Block) {
        self.shared
            .write(SHARED_BLOCKS + which * size_of::<Block>(), block);
    }

    #[inline]
    fn write_delegated(&self, offset: usize, bytes: &[u8]) {
        let pages = self.delegated();
        for (at, word) in (offset..).step_by(8).zip(bytes.as_chunks().0) {
            pages
                .word(at)
                .store(u64::from_ne_bytes(*word), Ordering::Relaxed);
        }
    }

    #[inline]
    fn ring_has_record(&self) -> bool {
        self.ring_producer.word(0).load(Ordering::Acquire)
            != self.ring_consumer.word(0).load(Ordering::Acquire)
    }
}
