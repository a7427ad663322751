//! The Internet checksum (RFC 1071). Sums are of words as they lie in memory.

use bpf_asm::lang::*;

/// The sum of a word's two halves.
#[function]
pub(super) fn halves(word: u64) -> u64 {
    (word & 0xffff_ffff) + (word >> 32)
}

#[function]
pub(super) fn sum_of<const N: usize>(words: &[u32; N]) -> u64 {
    let mut sum = u64::from(words[0]);
    for at in build_time!(1..N) {
        sum += u64::from(words[at]);
    }
    sum
}

/// Folds a sum of 32-bit words into 16 bits.
#[function]
pub(super) fn folded(sum: u64) -> u64 {
    carried(carried(carried(halves(sum))))
}

#[function]
fn carried(sum: u64) -> u64 {
    (sum & 0xffff) + (sum >> 16)
}

/// The checksum, from the sum of all that it covers.
#[function]
pub(super) fn checksum(sum: u64) -> u16 {
    (folded(sum) ^ 0xffff) as u16
}

/// The same for UDP, where 0 means none.
#[function]
pub(super) fn udp_checksum(sum: u64) -> u16 {
    match checksum(sum) {
        0 => 0xffff,
        other => other,
    }
}

/// The part of UDP's pseudo-header besides the addresses.
#[function]
pub(super) fn length_and_protocol(length: &Be16) -> u64 {
    u64::from(*part::<u16, _>(length, 0)) + build_time!(u64::from(17_u16.to_be()))
}
