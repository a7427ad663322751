//! Redis's hash of an element, and its estimator (Ertl's). Only operations that IEEE 754 defines
//! exactly are used, so every CPU gives the same count.

/// So many bits of a hash choose the register.
const INDEX_BITS: u32 = 14;

/// The other bits.
const VALUE_BITS: usize = 64 - INDEX_BITS as usize;

pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// Each is below 64.
pub(super) type Registers = [u8; REGISTERS];

/// MurmurHash64A with Redis's seed.
fn murmur(bytes: &[u8]) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    let shift = |number: u64| number ^ (number >> 47);
    let mut hash = 0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(M);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = shift(u64::from_le_bytes(*word).wrapping_mul(M)).wrapping_mul(M);
        hash = (hash ^ word).wrapping_mul(M);
    }
    if !rest.is_empty() {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(M);
    }
    shift(shift(hash).wrapping_mul(M))
}

/// An element's register, and the value that it raises the register to.
pub(super) fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    let zeros = (hash >> INDEX_BITS | 1 << VALUE_BITS).trailing_zeros();
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let next = z + x * y;
        if next == z {
            return z;
        }
        (y, z) = (y + y, next);
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        (x, y) = (x.sqrt(), y * 0.5);
        let next = z - (1.0 - x) * (1.0 - x) * y;
        if next == z {
            return z / 3.0;
        }
        z = next;
    }
}

/// The number of different elements.
pub(super) fn estimate(registers: &Registers) -> i64 {
    // Neighbours are often equal, and one counter would make each wait for the last.
    let mut lanes = [[0_u32; 64]; 8];
    for registers in registers.as_chunks::<8>().0 {
        for (lane, register) in lanes.iter_mut().zip(registers) {
            lane[usize::from(register % 64)] += 1;
        }
    }
    let histogram: [u32; 64] = std::array::from_fn(|at| lanes.iter().map(|lane| lane[at]).sum());
    let histogram = histogram.map(f64::from);
    let m = REGISTERS as f64;
    let mut z = m * tau((m - histogram[VALUE_BITS + 1]) / m);
    for count in histogram[1..=VALUE_BITS].iter().rev() {
        z = (z + count) * 0.5;
    }
    z += m * sigma(histogram[0] / m);
    let alpha = std::f64::consts::LOG2_E / 2.0;
    (alpha * m * m / z).round() as i64
}
