//! The probe file. A glommio executor decides permanently how to read a device by reading the first block of
//! the first direct file that it opens there. An empty or unwritten block leads to the wrong choice, and
//! later reads fail with `EOPNOTSUPP`. So the first file opened is one written here or, on a full disk, an
//! existing written file. No other file is changed.

use crate::real::file_errors;
use crate::real::socket::is_exhausted;
use crate::traits::Core;
use flumen_model::node::limits::BLOCK_BYTES;
use glommio::io::DmaFile;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The descriptors that glommio opens at once to inspect a device, plus a margin.
const DESCRIPTORS: usize = 8;

thread_local! {
    /// Devices that this core's executor has seen.
    static PROBED: RefCell<BTreeSet<u64>> = const { RefCell::new(BTreeSet::new()) };
}

/// Makes this core's executor inspect the device under `directory`, unless it already has. Blocks for a few
/// milliseconds, once per device.
pub(super) async fn probe(directory: PathBuf, core: Core) -> io::Result<()> {
    let explain = |e: io::Error| match is_exhausted(&e) {
        // The error is transient, and callers that retry recognize it by its errno.
        true => e,
        false => {
            file_errors::record(&directory, &e);
            let message = format!("failed to write and read a probe file in {}: {e}", directory.display());
            io::Error::new(e.kind(), message)
        }
    };
    let device = std::fs::metadata(&directory).map_err(explain)?.dev();
    if PROBED.with_borrow(|probed| probed.contains(&device)) {
        return Ok(());
    }
    check_spare_descriptors(&directory).map_err(explain)?;
    let path = directory.join(format!(".flumen-probe-{}-{}", std::process::id(), core.0));
    let seen = match write_block(&path) {
        Ok(()) => match read_block(&path).await.and_then(expect_ours) {
            // Without direct I/O there is nothing to probe.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
            read => read,
        },
        // A node must be able to start on a full disk, since only it can free space.
        Err(error) if is_full(&error) => match written_file(&directory).map_err(explain)? {
            Some(written) => read_block(&written).await.map(drop),
            None => Err(error),
        },
        Err(error) => Err(error),
    };
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(explain(error)),
        _ => {}
    }
    seen.map_err(explain)?;
    PROBED.with_borrow_mut(|probed| probed.insert(device));
    Ok(())
}

/// glommio panics if it runs out of descriptors while inspecting a device.
fn check_spare_descriptors(directory: &Path) -> io::Result<()> {
    let spare = [0; DESCRIPTORS].map(|_| std::fs::File::open(directory));
    spare.into_iter().try_for_each(|file| file.map(drop))
}

fn write_block(path: &Path) -> io::Result<()> {
    let mut file = std::fs::File::create(path)?;
    file.write_all(&[0xA5; BLOCK_BYTES])?;
    file.sync_all()
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The first file by name that has at least one written block. An existing node's superblock qualifies.
fn written_file(directory: &Path) -> io::Result<Option<PathBuf>> {
    let mut first = None;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let about = entry.metadata()?;
        let written = about.is_file() && about.len() >= BLOCK_BYTES as u64 && about.blocks() > 0;
        if written && first.as_ref().is_none_or(|first| entry.path() < *first) {
            first = Some(entry.path());
        }
    }
    Ok(first)
}

async fn read_block(path: &Path) -> io::Result<Vec<u8>> {
    let file = DmaFile::open(path).await.map_err(super::io_error)?;
    let read = file.read_at_aligned(0, BLOCK_BYTES).await.map_err(super::io_error)?.to_vec();
    file.close().await.map_err(super::io_error)?;
    Ok(read)
}

fn expect_ours(read: Vec<u8>) -> io::Result<()> {
    let whole = read == [0xA5; BLOCK_BYTES];
    if whole { Ok(()) } else { Err(io::Error::other("the block read back differs from the one written")) }
}
