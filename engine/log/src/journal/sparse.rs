//! Sparse journals for backups. They have the same size as the original's, but hold only a few checkpoints
//! and serve no produce requests. So their files are not preallocated until a node starts on the backup: a
//! used file is sparse, and an unused one is empty.

use super::file::DATA_START;
use super::prewrite::{self, WRITE_BYTES, dir_failed, ensure_free_space, unused_bytes};
use super::scan::{failed, open_files};
use super::spec::JournalSpec;
use flumen_io::{Access, Durability, File, IoBackend};
use flumen_model::Result;
use flumen_model::node::limits::BLOCK_BYTES;
use std::io;

const EXISTING: Access = Access { create: false, ..Access::WRITE };

/// Creates the empty files of a new journal, durably.
///
/// # Errors
/// A file already holds a journal, or the disk fails.
pub async fn create<B: IoBackend>(backend: &B, spec: &JournalSpec) -> Result<()> {
    spec.check();
    backend.create_dir_all(&spec.dir).await.map_err(|error| dir_failed(&spec.dir, &error))?;
    for slot in 0..spec.files {
        unused_bytes(backend, spec, slot).await?;
        let created = backend.open(&spec.file_path(slot), Access::WRITE).await;
        created.map_err(|error| failed(spec, slot, "create", &error))?;
    }
    for dir in [Some(spec.dir.as_path()), spec.dir.parent()].into_iter().flatten() {
        backend.sync_dir(dir).await.map_err(|error| dir_failed(dir, &error))?;
    }
    Ok(())
}

/// Extends the empty files without allocating space. The journal preallocates a file that it finds too short.
///
/// # Errors
/// The disk fails.
pub async fn extend<B: IoBackend>(backend: &B, spec: &JournalSpec) -> Result<()> {
    for_each_file(backend, spec, async |file| match file.size()? {
        0 => file.truncate(spec.file_bytes).await,
        _ => Ok(()),
    })
    .await
}

/// Truncates the unused files of a closed journal to zero length, for tools that copy holes as zeros.
///
/// # Errors
/// The disk fails.
pub async fn shrink<B: IoBackend>(backend: &B, spec: &JournalSpec) -> Result<()> {
    for_each_file(backend, spec, async |file| {
        match is_zero(file, 0, DATA_START + BLOCK_BYTES as u64).await? {
            true => file.truncate(0).await,
            false => Ok(()),
        }
    })
    .await
}

/// Preallocates the unwritten parts of these journals, so that they perform like formatted ones. Calls
/// `progress` with the bytes done and the total. It may be interrupted and repeated.
///
/// # Errors
/// The disk is too small, or fails.
pub async fn preallocate<B: IoBackend>(
    backend: &B,
    specs: &[JournalSpec],
    mut progress: impl FnMut(u64, u64),
) -> Result<()> {
    // The space is checked first, so that a disk that is too small is not filled.
    let (mut total, mut missing, mut done) = (0, 0, 0);
    for spec in specs {
        for_each_file(backend, spec, async |file| {
            total += spec.file_bytes;
            missing += if file.size()? == 0 { spec.file_bytes } else { 0 };
            Ok(())
        })
        .await?;
    }
    if let Some(spec) = specs.first() {
        ensure_free_space(backend, &spec.dir, missing).await?;
    }

    let mut advance = |bytes| {
        done += bytes;
        progress(done, total);
    };
    for spec in specs {
        for (slot, file) in open_files(backend, spec, EXISTING).await? {
            let failed = |error| failed(spec, slot, "preallocate", &error);
            // Only an empty file may be overwritten with random data. Any other may hold checkpoints.
            if file.size().map_err(failed)? == 0 {
                let file = prewrite::open(backend, spec, slot).await.map_err(failed)?;
                prewrite::fill(backend, spec, slot, &file, 0, &mut advance).await?;
            } else {
                fill_holes(backend, &file, &mut advance).await.map_err(failed)?;
            }
        }
    }
    Ok(())
}

/// Overwrites the ranges that read as zeros with zeros. It cannot use random data, since such a range may be
/// part of a checkpoint.
async fn fill_holes<B: IoBackend>(
    backend: &B,
    file: &B::File,
    mut advance: impl FnMut(u64),
) -> io::Result<()> {
    let end = file.size()? / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
    file.allocate(0, end.max(1)).await?;
    for position in (0..end).step_by(WRITE_BYTES as usize) {
        let bytes = WRITE_BYTES.min(end - position);
        // An unreadable range is left for recovery to report.
        if is_zero(file, position, bytes).await.unwrap_or(false) {
            file.write_at(backend.buf(bytes as usize), position, Durability::Volatile).await.0?;
        }
        advance(bytes);
    }
    file.sync_data().await
}

async fn is_zero(file: &impl File, position: u64, bytes: u64) -> io::Result<bool> {
    let read = file.read_at(position, bytes as usize).await?;
    Ok(read.chunks(BLOCK_BYTES).all(|block| *block == [0; BLOCK_BYTES][..block.len()]))
}

async fn for_each_file<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    mut action: impl AsyncFnMut(&B::File) -> io::Result<()>,
) -> Result<()> {
    for (slot, file) in open_files(backend, spec, EXISTING).await? {
        action(&file).await.map_err(|error| failed(spec, slot, "resize", &error))?;
    }
    Ok(())
}
