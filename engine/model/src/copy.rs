//! Memory copies for large buffers. The choice of method depends only on the addresses, never on the
//! contents.
//!
//! On some CPUs (AMD Zen 3 and 4), the string-move instructions that C libraries use for large copies run at
//! a fifth of their speed when the destination is 1 to 63 bytes after the source within its page (glibc bug
//! 30994). Copying a batch from after its request header to after its journal frame header hits exactly that
//! case. Copying in short pieces uses the vector path instead.

use bytes::{Bytes, BytesMut};

/// The slowdown depends on addresses modulo this size.
const PAGE_BYTES: usize = 4096;
/// The slow distances from source to destination.
const SLOW: std::ops::Range<usize> = 1..64;
/// Short enough to use the vector path on every platform.
const PIECE_BYTES: usize = 512;

/// Copies `from` to `to`, which must have the same length.
#[inline]
pub fn copy(to: &mut [u8], from: &[u8]) {
    if !is_slow(to.as_ptr(), from) {
        return to.copy_from_slice(from);
    }
    assert_eq!(to.len(), from.len(), "source and destination have the same length");
    for (to, from) in to.chunks_mut(PIECE_BYTES).zip(from.chunks(PIECE_BYTES)) {
        to.copy_from_slice(from);
    }
}

/// Copies `from` into a new allocation.
pub fn copied(from: &[u8]) -> Bytes {
    let mut to = BytesMut::new();
    append(&mut to, from);
    to.freeze()
}

/// Appends a copy of `from` to `to`.
pub fn append(to: &mut BytesMut, from: &[u8]) {
    to.reserve(from.len());
    if !is_slow(to.spare_capacity_mut().as_ptr().cast(), from) {
        return to.extend_from_slice(from);
    }
    from.chunks(PIECE_BYTES).for_each(|piece| to.extend_from_slice(piece));
}

#[inline]
fn is_slow(to: *const u8, from: &[u8]) -> bool {
    let distance = to.addr().wrapping_sub(from.as_ptr().addr()) % PAGE_BYTES;
    from.len() > 4 * PIECE_BYTES && SLOW.contains(&distance)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_equals_its_source_at_any_alignment() {
        let from: Vec<u8> = (0..40_000u32).map(|at| (at * 7 / 3) as u8).collect();
        let mut to = vec![0; 50_000];
        for (len, distance) in [(0, 0), (1, 5), (2048, 8), (2049, 8), (30_001, 8), (30_001, 63), (39_000, 64)]
        {
            for start in [0, 1, 100] {
                let source = &from[start..start + len];
                let gap = (source.as_ptr().addr() + distance).wrapping_sub(to.as_ptr().addr()) % PAGE_BYTES;
                to.fill(0xee);
                copy(&mut to[gap..gap + len], source);
                assert_eq!(&to[gap..gap + len], source);
                assert_eq!(copied(source), source);
                assert!(to[..gap].iter().chain(&to[gap + len..]).all(|&byte| byte == 0xee));
            }
        }
    }
}
