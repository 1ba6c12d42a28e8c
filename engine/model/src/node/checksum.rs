//! CRC-32C of bytes that contain a batch, derived from the batch's own checksum without another pass over it.
//! The values equal those of a pass. If the batch has changed in memory since it was verified, they do not
//! match its bytes, so the next reader finds the corruption.
//!
//! A CRC is a polynomial over GF(2), with x^0 in the highest bit. `crc32c::crc32c_combine` builds its tables
//! at each call, which takes longer than a pass over 200 KB.

use crate::batch::{BatchView, CRC_STARTS};
use crc32c::crc32c_append;

/// A pass over fewer bytes is as fast.
const DERIVED_BYTES_MIN: usize = 512;
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// Each value of a CRC's lowest byte, times x^8.
static TIMES_X8: [u32; 256] = {
    let mut table = [0; 256];
    let mut step = 0;
    while step < 8 * 256 {
        let value = if step % 8 == 0 { step as u32 / 8 } else { table[step / 8] };
        table[step / 8] = (value >> 1) ^ ((value & 1) * POLYNOMIAL);
        step += 1;
    }
    table
};

/// `POWERS[i][n]` is x^(8 · n · 256^i).
static POWERS: Powers = powers_of(ONE >> 1);
/// `INVERSE_POWERS[i][n]` is (1/x)^(8 · n · 256^i). 1/x is the polynomial without its constant term, divided
/// by x.
static INVERSE_POWERS: Powers = powers_of((POLYNOMIAL << 1) | 1);

type Powers = [[u32; 256]; 4];

const fn powers_of(x: u32) -> Powers {
    let x4 = multiply(multiply(x, x), multiply(x, x));
    let mut table = [[ONE; 256]; 4];
    let mut base = multiply(x4, x4);
    let mut digit = 0;
    while digit < 4 {
        let mut n = 1;
        while n < 256 {
            table[digit][n] = multiply(table[digit][n - 1], base);
            n += 1;
        }
        base = multiply(table[digit][255], base);
        digit += 1;
    }
    table
}

/// The product modulo the polynomial. Integers with only every fourth bit set multiply without carries
/// between those bits, so no special instruction is needed.
const fn multiply(a: u32, b: u32) -> u32 {
    const BITS: u64 = 0x1111_1111_1111_1111;
    const fn parts(value: u64) -> [u64; 4] {
        [value & BITS, value & (BITS << 1), value & (BITS << 2), value & (BITS << 3)]
    }
    const fn times_x8(value: u32) -> u32 {
        (value >> 8) ^ TIMES_X8[value as u8 as usize]
    }
    let [a0, a1, a2, a3] = parts(a as u64);
    let [b0, b1, b2, b3] = parts(b as u64);
    let product = (((a0 * b0) ^ (a1 * b3) ^ (a2 * b2) ^ (a3 * b1)) & BITS)
        | (((a0 * b1) ^ (a1 * b0) ^ (a2 * b3) ^ (a3 * b2)) & (BITS << 1))
        | (((a0 * b2) ^ (a1 * b1) ^ (a2 * b0) ^ (a3 * b3)) & (BITS << 2))
        | (((a0 * b3) ^ (a1 * b2) ^ (a2 * b1) ^ (a3 * b0)) & (BITS << 3));
    (product >> 31) as u32 ^ times_x8(times_x8(times_x8(times_x8((product << 1) as u32))))
}

/// The contribution of a prefix with this CRC to the CRC after `bytes` more.
fn shift(crc: u32, bytes: usize) -> u32 {
    times_power(crc, &POWERS, bytes)
}

fn times_power(crc: u32, powers: &Powers, bytes: usize) -> u32 {
    let digits = (bytes as u32).to_le_bytes().into_iter().zip(powers).filter(|(digit, _)| *digit != 0);
    digits.fold(crc, |crc, (digit, powers)| multiply(crc, powers[usize::from(digit)]))
}

/// The checksum in a batch's header, if deriving from it pays.
#[inline]
fn own_crc(batch: &[u8]) -> Option<u32> {
    if batch.len() < DERIVED_BYTES_MIN {
        return None;
    }
    let view = BatchView::parse(batch).ok().filter(|view| view.total_bytes() == batch.len())?;
    Some(view.crc())
}

/// `crc32c_append(crc, batch)`, for a batch whose own checksum was verified.
#[inline]
pub fn append_batch(crc: u32, batch: &[u8]) -> u32 {
    match own_crc(batch) {
        Some(own) => shift(crc32c_append(crc, &batch[..CRC_STARTS]), batch.len() - CRC_STARTS) ^ own,
        None => crc32c_append(crc, batch),
    }
}

/// A batch whose own checksum was verified, as consecutive pieces for different checksums. A piece costs a
/// pass over it or over the rest of the batch, whichever is shorter.
pub struct BatchPieces<'a> {
    batch: &'a [u8],
    own: Option<u32>,
    at: usize,
    /// The batch's own checksum up to `at`.
    prefix: u32,
}

impl BatchPieces<'_> {
    /// Starts at the first byte of a batch.
    #[inline]
    pub fn new(batch: &[u8]) -> BatchPieces<'_> {
        BatchPieces { batch, own: own_crc(batch), at: 0, prefix: 0 }
    }

    /// `crc32c_append` for the next `len` bytes.
    pub fn append(&mut self, crc: u32, len: usize) -> u32 {
        let (piece, rest) = self.batch[self.at..].split_at(len);
        let (header, covered) = piece.split_at(CRC_STARTS.saturating_sub(self.at).min(len));
        self.at += len;
        let Some(own) = self.own else { return crc32c_append(crc, piece) };
        let before = crc32c_append(crc, header) ^ self.prefix;
        self.prefix = match rest.len() {
            0 => own,
            left if left < covered.len() => times_power(own ^ crc32c::crc32c(rest), &INVERSE_POWERS, left),
            _ => crc32c_append(self.prefix, covered),
        };
        shift(before, covered.len()) ^ self.prefix
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn batch(len: usize) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..len).map(|at| if at < 61 { 0 } else { (at * 31 % 251) as u8 }).collect();
        bytes[8..12].copy_from_slice(&(len as u32 - 12).to_be_bytes());
        bytes[16] = 2;
        let crc = crc32c::crc32c(&bytes[CRC_STARTS..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    proptest! {
        #[test]
        fn derived_checksums_equal_those_of_a_pass(
            len in prop_oneof![61..2_000usize, 61..200_000usize],
            at in prop_oneof![0..40usize, 0..200_000usize],
            seeds: (u32, u32),
        ) {
            let (batch, at) = (batch(len), at % (len + 1));
            prop_assert_eq!(append_batch(seeds.0, &batch), crc32c_append(seeds.0, &batch));
            let (mut pieces, later) = (BatchPieces::new(&batch), at + seeds.0 as usize % (len - at + 1));
            for piece in [&batch[..at], &batch[at..later], &batch[later..]] {
                prop_assert_eq!(pieces.append(seeds.1, piece.len()), crc32c_append(seeds.1, piece));
            }
        }

        #[test]
        fn a_shift_agrees_with_the_library_for_every_size(crc in prop_oneof![Just(u32::MAX), any::<u32>()], bytes: u32) {
            prop_assert_eq!(shift(crc, bytes as usize), crc32c::crc32c_combine(crc, 0, bytes as usize));
        }
    }

    #[test]
    fn a_bit_that_flips_in_memory_does_not_get_a_valid_checksum() {
        let mut batch = batch(5_000);
        batch[3_000] ^= 1;
        assert_ne!(append_batch(7, &batch), crc32c_append(7, &batch));
    }
}
