//! The build script's functions, and what they use.

/// What the random functions use, with or without the attribute.
macro_rules! shared {
    ($(#[$function:meta])?) => {
        pub use std::mem::offset_of;

        pub use bpf_asm::lang::*;

        /// It has padding, and a number without alignment.
        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub struct Record {
            pub small: i8,
            pub port: Be16,
            pub word: u32,
            pub halves: [i16; 3],
            pub long: u64,
        }

        pub const SAMPLE: Record =
            Record { small: -3, port: Be16::new(80), word: 1 << 31, halves: [1, -2, 3], long: u64::MAX - 9 };

        pub const THREE: u8 = 3;

        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub struct Block {
            pub record: Record,
            pub words: [u32; 4],
            pub rows: [[u8; 12]; 2],
            pub bytes: [u8; 24],
            pub tail: [u8; 8],
        }

        impl Block {
            /// The offset of `bytes`.
            pub const BYTES: usize = std::mem::offset_of!(Block, bytes);
        }

        /// Its rows are too long for a copy through registers or the stack.
        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub struct Long {
            pub rows: [[u8; 260]; 2],
            pub tail: [u8; 8],
        }

        /// The arguments of a function of forms. Its result replaces the first word.
        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub struct State {
            pub words: [u64; 2],
            pub p: Block,
            pub q: Long,
            pub r: Block,
        }

        #[derive(Typed)]
        pub struct Cursor<'a> {
            pub word: &'a u32,
            pub step: Option<u8>,
        }

        #[derive(Clone, Copy, PartialEq, Typed)]
        pub enum Known {
            One(u8),
            Other,
        }

        #[derive(Equal, Typed)]
        pub enum Shape {
            Empty,
            Line(u8, bool),
            Frame { wide: u8, high: [i16; 2] },
        }

        #[derive(Clone, Copy, Equal, Typed)]
        pub enum Level {
            Low = -2,
            Next,
            High = 300,
        }

        #[derive(Clone, Copy, Data, Equal)]
        #[repr(transparent)]
        pub struct Port(pub u16);

        #[derive(Clone, Copy, Data, Equal)]
        #[repr(C)]
        pub struct Flagged(pub Port, pub bool);

        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub struct ID(pub u16, pub u8);

        #[derive(Typed)]
        pub struct PAIR(pub bool, pub u8);

        $(#[$function])?
        pub fn MIN(a: u8, b: u8) -> u8 {
            a.min(b)
        }

        #[derive(Typed)]
        pub enum Either<'a> {
            Words(&'a mut [u32; 4]),
            Bytes(&'a mut [u8; 24]),
        }

        impl Either<'_> {
            $(#[$function])?
            pub fn lower(&mut self) -> u32 {
                match self {
                    Either::Words(words) => {
                        words[1] -= 1;
                        first(words)
                    }
                    Either::Bytes(bytes) => {
                        bytes.swap(0, 7);
                        (**bytes)[0].into()
                    }
                }
            }

            $(#[$function])?
            pub fn peek(&self) -> u32 {
                if let Either::Words(words) = self { words.iter().fold(0, |all, word| all ^ word) } else { 0 }
            }
        }

        $(#[$function])?
        pub fn next(rest: &mut &[u8]) -> Option<u8> {
            let (head, tail) = rest.split_first()?;
            *rest = tail;
            Some(*head)
        }

        $(#[$function])?
        pub fn pair(rest: &mut &[u8]) -> Option<u8> {
            Some(next(rest)? - next(&mut *rest)? + rest.len() as u8 + digest(rest) as u8)
        }

        pub const FIRST: Known = Known::One(1);

        $(#[$function])?
        pub fn shape(bits: u64) -> Shape {
            match bits & 3 {
                0 => Shape::Empty,
                1 => Shape::Frame { high: [bits as i16, -1], wide: 9 },
                _ => Shape::Line(bits as u8 >> 2, bits & 1 == 0),
            }
        }

        $(#[$function])?
        pub fn halves(a: u8, b: u8) -> Result<u8, Level> {
            let second = if b < 200 { Ok(b / 2) } else { Err(Level::High) };
            Ok(odd(a).ok_or(Level::Low)? + second?)
        }

        $(#[$function])?
        pub fn digest(bytes: &[u8]) -> u32 {
            let mut sum = 1;
            for byte in bytes {
                sum = sum * 3 + u32::from(*byte);
            }
            sum
        }

        $(#[$function])?
        pub fn row(long: &mut Long, number: usize) -> &mut [u8; 260] {
            &mut long.rows[number]
        }

        impl Flip for &mut Record {
            $(#[$function])?
            fn flip(self) {
                self.long = !self.long;
            }
        }

        $(#[$function])?
        pub fn odd(number: u8) -> Option<u8> {
            if number & 1 == 1 { Some(number >> 1) } else { None }
        }

        $(#[$function])?
        pub fn refill(slot: &mut Option<u8>) -> u8 {
            *slot = Some(slot.unwrap_or(5) + 3);
            7
        }

        $(#[$function])?
        pub fn both<T: Int>(a: Option<T>, b: Option<T>) -> Option<T> {
            Some(a? - b?)
        }

        $(#[$function])?
        pub fn first(words: &[u32; 4]) -> u32 {
            words[0]
        }

        $(#[$function])?
        pub fn at_least(byte: &u8, least: u8) -> u8 {
            if *byte < least { least } else { *byte }
        }

        impl Record {
            $(#[$function])?
            pub fn first(&self) -> i8 {
                self.small
            }

            $(#[$function])?
            pub fn word_plus(self, more: u32) -> u32 {
                self.word + more
            }

            $(#[$function])?
            pub fn digest(&self) -> u64 {
                let narrow = self.small as u64 * 7 + u64::from(self.port.get()) + self.halves[1] as u64 * 3;
                narrow ^ self.long ^ u64::from(self.word) << 9
            }

            $(#[$function])?
            pub fn stir(&mut self, by: u32) {
                self.word += by;
                for half in &mut self.halves {
                    *half ^= by as i16;
                }
            }
        }

        $(#[$function])?
        pub fn sum<T: Int, const N: usize>(array: [T; N]) -> T {
            let mut sum = T::default();
            for index in 0..N {
                sum = (sum << 1) + array[index];
            }
            sum
        }

        $(#[$function])?
        pub fn middle<T: Int>(a: T, b: T) -> T {
            let greater = if a > b { &a } else { &b };
            *greater - ((*greater - a.min(b)) >> 1)
        }

        $(#[$function])?
        pub fn bump<T: Int>(number: &mut T, by: T) {
            if by > *number {
                return;
            }
            *number += by;
        }
    };
}

macro_rules! build_time {
    ($value:expr) => {
        $value
    };
}

/// `tests/lang/log.rs` of `bpf-asm` checks the texts.
macro_rules! info {
    ($($all:tt)*) => {};
}

macro_rules! entry {
    ($seed:literal, $top:ident, $forms:ident) => {
        pub struct Seed;

        impl crate::memory::Forms for Seed {
            #[function]
            fn call(p: &mut Block, q: &mut Long, r: &Block, words: [u64; 2]) -> u64 {
                $forms(p, q, r, words[0], words[1])
            }
        }

        #[program(Xdp, otherwise = XDP_ABORTED, target = target)]
        pub fn entry(ctx: &Ctx<Xdp>, target: &crate::Target) -> u32 {
            let words = ctx.packet::<[u64; 4]>(0)?;
            if build_time!($seed % 2 == 1) {
                crowd();
            }
            words[3] = $top(words[0], words[1], words[2]);
            XDP_PASS
        }
    };
}

pub(crate) mod native {
    shared!();

    pub trait Flip {
        fn flip(self);
    }

    /// A copy stands for the part, which can't change while it is borrowed.
    pub fn part<T: Data, S: Data>(of: &S, offset: usize) -> &T {
        Box::leak(Box::new(T::read_from(&of.to_bytes()[offset..])))
    }

    pub fn split_as<T: Data>(bytes: &[u8]) -> Option<(&T, &[u8])> {
        let (head, rest) = bytes.split_at_checked(size_of::<T>())?;
        Some((Box::leak(Box::new(T::read_from(head))), rest))
    }

    pub fn bytes_of<T: Data>(data: &T) -> &[u8] {
        data.to_bytes().leak()
    }

    /// RFC 1071's sum. Kernels fold it differently, so only its remainder by 0xffff counts.
    pub fn csum_diff(from: &[u8], to: &[u8], sum: u32) -> u32 {
        let total = |bytes: &[u8]| {
            let weighted = bytes.iter().zip([1, 256].into_iter().cycle());
            weighted
                .map(|(byte, weight)| i64::from(*byte) * weight)
                .sum::<i64>()
        };
        (i64::from(sum) - total(from) + total(to)).rem_euclid(0xffff) as u32
    }

    pub fn atomic_fetch_add<T: Int>(to: &mut T, amount: T) -> T {
        std::mem::replace(to, *to + amount)
    }

    pub fn through_map(_key: &u32, value: &[u8; 12]) -> [u8; 12] {
        *value
    }

    pub fn part_mut<'a, T, S: AsMut<[u8]>>(of: &'a mut S, offset: usize) -> &'a mut T
    where
        &'a mut T: TryFrom<&'a mut [u8]>,
    {
        let bytes = &mut of.as_mut()[offset..][..size_of::<T>()];
        bytes.try_into().ok().unwrap()
    }
}

pub(crate) mod bpf {
    shared!(#[function]);

    /// Makes more temporaries than the stack holds, so that the whole program is written with shared buffers.
    #[function]
    pub fn crowd() {
        for _ in build_time!(0..9) {
            let _ = &mut [0u64; 8];
        }
    }

    const ROWS: Hash<u32, [u8; 12]> = Hash::new("rows", 64);

    #[function]
    pub fn through_map(key: &u32, value: &[u8; 12]) -> [u8; 12] {
        ROWS.insert(key, value);
        *ROWS.get(&{ *key }).unwrap()
    }

    pub trait Flip {
        fn flip(self) -> Bpf<(), impl Code + use<Self>>;
    }
}

include!(concat!(env!("OUT_DIR"), "/cases.rs"));
