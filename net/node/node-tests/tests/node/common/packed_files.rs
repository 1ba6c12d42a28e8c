//! The reader of packed directories, which `packed.rs` writes as one Zstandard frame.
//!
//! The frame contains, little-endian, for each file in path order: the u16 length and bytes of its path in
//! the data directory; its u64 size; the u32 number of runs; and for each run its u64 position, u32 length
//! and bytes. Bytes outside the runs are zero.

#![allow(unreachable_pub, clippy::unwrap_used)]

use bytes::{Buf, Bytes};
use std::io::Read;
use std::path::PathBuf;

/// The compression window. It covers the whole journal, so that data in both the journal and a segment is
/// stored once.
pub const WINDOW_LOG: u32 = 27;

/// One file of a packed directory.
pub struct Packed {
    pub path: PathBuf,
    pub size: u64,
    pub runs: Vec<(u64, Bytes)>,
}

/// The files of a packed directory.
pub fn opened(packed: &[u8]) -> Vec<Packed> {
    let mut bytes = Vec::new();
    let mut decoder = zstd::stream::Decoder::new(packed).unwrap();
    decoder.window_log_max(WINDOW_LOG).unwrap();
    decoder.read_to_end(&mut bytes).unwrap();
    let mut rest = Bytes::from(bytes);
    let mut files = Vec::new();
    while rest.has_remaining() {
        let len = usize::from(rest.get_u16_le());
        let path = PathBuf::from(std::str::from_utf8(&rest.split_to(len)).unwrap());
        let size = rest.get_u64_le();
        let count = rest.get_u32_le();
        let run = |rest: &mut Bytes| {
            let position = rest.get_u64_le();
            let len = rest.get_u32_le() as usize;
            (position, rest.split_to(len))
        };
        let runs = (0..count).map(|_| run(&mut rest)).collect();
        files.push(Packed { path, size, runs });
    }
    files
}
