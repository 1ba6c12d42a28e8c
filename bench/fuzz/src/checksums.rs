//! Checksum repair for mutated inputs, so that the fuzzer reaches the code behind the checksum test. Only
//! checksum fields change, and only where the input is long enough to have them.

/// The location of a batch's CRC, which covers everything after it (Kafka record batch v2).
const BATCH_CRC: std::ops::Range<usize> = 17..21;

/// Fixes the big-endian CRC-32C of the first record batch, up to the batch's stated length.
pub fn batch(input: &mut [u8]) {
    let Some(length) = input.get(8..12) else { return };
    let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
    let end = length.saturating_add(12).min(input.len());
    if end > BATCH_CRC.end {
        let crc = crc32c::crc32c(&input[BATCH_CRC.end..end]);
        input[BATCH_CRC].copy_from_slice(&crc.to_be_bytes());
    }
}

/// Fixes the little-endian CRC-32C of each peer frame, which covers the rest of that frame.
pub fn peer_frame(mut input: &mut [u8]) {
    while let Some(length) = input.first_chunk() {
        let length = u32::from_le_bytes(*length) as usize;
        if length < 16 || length > input.len() {
            return;
        }
        let (frame, rest) = input.split_at_mut(length);
        let crc = crc32c::crc32c(&frame[8..]);
        frame[4..8].copy_from_slice(&crc.to_le_bytes());
        input = rest;
    }
}

/// Fixes a superblock's little-endian CRC-32C, which covers the rest of its block.
pub fn superblock(input: &mut [u8]) {
    front(input, 4096, 0);
}

/// Fixes the CRCs of a journal file: both headers, and every frame that starts at a valid frame position. The
/// frames' CRC seed comes from the file header.
pub fn journal(input: &mut [u8]) {
    const BLOCK: usize = 4096;
    const FILE_HEADER: usize = 128;
    for copy in input.chunks_mut(BLOCK).take(2) {
        front(copy, FILE_HEADER, 0);
    }
    let Some(header) = input.get(..FILE_HEADER).filter(|header| &header[4..8] == b"FLMJ") else { return };
    // Directory, shard, number, nonce: see the journal's FORMAT.md.
    let seed = [&header[16..32], &header[10..12], &header[32..40], &header[40..56]];
    let seed = seed.into_iter().fold(0, crc32c::crc32c_append);
    let mut at = 2 * BLOCK;
    while at + 64 <= input.len() {
        at += if &input[at + 4..at + 6] == b"LF" { frame(&mut input[at..], seed) } else { 8 };
    }
}

/// Fixes a frame's CRCs and returns the frame's length.
fn frame(bytes: &mut [u8], seed: u32) -> usize {
    let payload = u32::from_le_bytes(bytes[24..28].try_into().expect("four bytes")) as usize;
    let whole = payload.checked_add(64).filter(|whole| *whole <= bytes.len());
    if let Some(whole) = whole {
        let crc = crc32c::crc32c_append(seed, &bytes[64..whole]);
        bytes[28..32].copy_from_slice(&crc.to_le_bytes());
    }
    front(bytes, 64, seed);
    whole.map_or(8, |whole| whole.next_multiple_of(8))
}

/// Stores in the first four bytes the CRC of the rest of the first `len` bytes.
fn front(bytes: &mut [u8], len: usize, seed: u32) {
    if let Some(covered) = bytes.get(4..len) {
        let crc = crc32c::crc32c_append(seed, covered);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
    }
}

/// A document of tiered storage ends with its checksum.
pub(crate) fn object(data: &mut [u8]) {
    if let Some((rest, crc)) = data.split_last_chunk_mut() {
        *crc = crc32c::crc32c(rest).to_le_bytes();
    }
}
