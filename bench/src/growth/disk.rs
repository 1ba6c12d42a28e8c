//! The disk baseline of the growth benchmark: writes a given amount durably to new files and reads it back. A
//! disk often slows down at large sizes when its internal cache overflows, which must not be blamed on the
//! node.

use crate::baseline::aligned::Aligned;
use crate::baseline::scratch::{create_direct, open_read};
use crate::error::failed;
use flumen_model::error::Result;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Instant;

/// Number of files that are written, and then read, concurrently.
const LANES: u64 = 4;
const WRITE_BYTES: usize = 1 << 20;
/// The size of a read, which is that of a node's catch-up reads.
const READ_BYTES: usize = 128 * 1024;

/// How long the disk took.
pub(super) struct Times {
    pub(super) write_seconds: f64,
    pub(super) read_seconds: f64,
}

/// Writes `bytes`, or a little more, into files that stay in `dir`, and reads them.
pub(super) fn write_and_read(dir: &Path, bytes: u64) -> Result<Times> {
    let lane_bytes = bytes.div_ceil(LANES).next_multiple_of(WRITE_BYTES as u64);
    let refused = |error| failed(format!("disk I/O failed in {}", dir.display()), error);
    let write = |path: &Path| {
        let file = create_direct(path, true).map_err(refused)?;
        let noise = Aligned::noise(WRITE_BYTES);
        let mut positions = (0..lane_bytes).step_by(WRITE_BYTES);
        positions.try_for_each(|position| file.write_all_at(noise.bytes(), position)).map_err(refused)
    };
    let read = |path: &Path| {
        let file = open_read(path)?;
        let mut buffer = Aligned::noise(READ_BYTES);
        let mut positions = (0..lane_bytes).step_by(READ_BYTES);
        positions.try_for_each(|position| file.read_exact_at(buffer.bytes_mut(), position)).map_err(refused)
    };
    Ok(Times { write_seconds: in_lanes(dir, &write)?, read_seconds: in_lanes(dir, &read)? })
}

/// Runs `work` on each file concurrently, and returns the total seconds.
fn in_lanes(dir: &Path, work: &(impl Fn(&Path) -> Result<()> + Sync)) -> Result<f64> {
    let began = Instant::now();
    thread::scope(|scope| {
        let lane = |lane| scope.spawn(move || work(&dir.join(format!("bare-{lane}"))));
        let lanes: Vec<_> = (0..LANES).map(lane).collect();
        lanes.into_iter().try_for_each(|lane| lane.join().expect("a panic of a lane ends the run"))
    })?;
    Ok(began.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn all_requested_bytes_are_written_and_none_are_zeros() {
        let dir = tempfile::tempdir_in(".").unwrap();
        write_and_read(dir.path(), 5_000_000).unwrap();
        let files = fs::read_dir(dir.path()).unwrap();
        let written: Vec<u8> = files.flat_map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
        assert_eq!(written.len(), 8 << 20);
        assert!(written.chunks(64).all(|bytes| bytes != [0; 64]));
    }
}
