//! Preallocation of journal files. Every byte is written once with random data, so that no later write has to
//! wait for the filesystem or the device to allocate a block. A file that holds a journal is never
//! overwritten.

use flumen_io::local::join2;
use flumen_io::{Access, Buf, Durability, File, IoBackend, PathKind};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::file::{COPIES, FileHeader};
use super::scan::failed;
use super::spec::JournalSpec;

/// The size of one preallocation write.
pub(super) const WRITE_BYTES: u64 = 1024 * 1024;

/// Creates the files of one journal.
///
/// # Errors
/// As [`format_all`].
pub async fn format<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    progress: impl FnMut(u64, u64),
) -> Result<()> {
    format_all(backend, std::slice::from_ref(spec), progress).await
}

/// Creates the files of new journals durably, several at a time. Calls `progress` with the bytes done and the
/// total.
///
/// After a crash, the next call completes the files without rewriting the parts that are done.
///
/// # Errors
/// A file already holds a journal, the disk has too little free space, or an I/O error occurs. The first two
/// change nothing.
pub async fn format_all<B: IoBackend>(
    backend: &B,
    specs: &[JournalSpec],
    mut progress: impl FnMut(u64, u64),
) -> Result<()> {
    let mut files = Vec::new();
    for spec in specs {
        spec.check();
        backend.create_dir_all(&spec.dir).await.map_err(|error| dir_failed(&spec.dir, &error))?;
        for slot in 0..spec.files {
            files.push((spec, slot, unused_bytes(backend, spec, slot).await?));
        }
    }
    let total = files.iter().map(|(spec, ..)| spec.file_bytes).sum();
    let mut missing = BTreeMap::<&Path, u64>::new();
    for (spec, _, existing_bytes) in &files {
        let data_dir =
            spec.dir.ancestors().nth(2).filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(&spec.dir);
        *missing.entry(data_dir).or_default() += spec.file_bytes.saturating_sub(*existing_bytes);
    }
    for (dir, bytes) in missing {
        ensure_free_space(backend, dir, bytes).await?;
    }
    let files = RefCell::new(files.into_iter());
    let mut done = 0;
    let progress = RefCell::new(|bytes| {
        done += bytes;
        progress(done, total);
    });
    let failed = Cell::new(false);
    let writer = async || {
        while !failed.get() {
            let Some((spec, slot, existing_bytes)) = files.borrow_mut().next() else { break };
            let written =
                create_file(backend, spec, slot, existing_bytes, |bytes| progress.borrow_mut()(bytes)).await;
            failed.set(failed.get() || written.is_err());
            written?;
        }
        Ok::<(), Error>(())
    };
    // Four concurrent writers keep the device busy.
    let ((one, two), (three, four)) = join2(join2(writer(), writer()), join2(writer(), writer())).await;
    one.and(two).and(three).and(four)?;
    for spec in specs {
        for dir in [Some(spec.dir.as_path()), spec.dir.parent()].into_iter().flatten() {
            backend.sync_dir(dir).await.map_err(|error| dir_failed(dir, &error))?;
        }
    }
    Ok(())
}

/// Deletes the files that an interrupted [`format_all`] left.
///
/// # Errors
/// A file holds a journal, in which case nothing is deleted, or an I/O error occurs.
pub async fn discard<B: IoBackend>(backend: &B, spec: &JournalSpec) -> Result<()> {
    for slot in 0..spec.files {
        unused_bytes(backend, spec, slot).await?;
    }
    for slot in 0..spec.files {
        match backend.remove_file(&spec.file_path(slot)).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(failed(spec, slot, "delete", &error));
            }
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn dir_failed(dir: &Path, error: &std::io::Error) -> Error {
    let message = format!("failed to create the journal directory {}: {error}", dir.display());
    Error::new(Code::LogFailed, message)
}

/// Checks the free space up front, so that a disk that is too small is not filled first.
pub(super) async fn ensure_free_space<B: IoBackend>(backend: &B, dir: &Path, bytes: u64) -> Result<()> {
    let space = backend.space(dir).await.map_err(|error| dir_failed(dir, &error))?;
    if space.free >= bytes {
        return Ok(());
    }
    let message = format!(
        "{} has {} MiB free but the new journals need {} MiB; free disk space, or configure fewer \
         shards or a smaller journal_bytes",
        dir.display(),
        space.free >> 20,
        bytes.div_ceil(1 << 20)
    );
    Err(Error::new(Code::DiskFull, message))
}

/// The size of an existing file that holds no journal, or 0 if it is missing. Fails if the file holds a
/// journal.
pub(super) async fn unused_bytes<B: IoBackend>(backend: &B, spec: &JournalSpec, slot: usize) -> Result<u64> {
    let path = spec.file_path(slot);
    let bytes = match backend.path_kind(&path).await {
        Ok(PathKind::File(bytes @ 1..)) => bytes,
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(spec, slot, "stat", &error)),
        _ => return Ok(0),
    };
    let file = backend.open(&path, Access::READ).await.map_err(|error| failed(spec, slot, "open", &error))?;
    let front = file.read_at(0, COPIES * BLOCK_BYTES).await;
    let front = front.map_err(|error| failed(spec, slot, "read", &error))?;
    if FileHeader::newest(&front).is_none() {
        return Ok(bytes);
    }
    let message =
        format!("{} already holds a journal; move the directory away before formatting", path.display());
    Err(Error::new(Code::InvalidRequest, message))
}

/// Creates one file of a new journal.
async fn create_file<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    slot: usize,
    existing_bytes: u64,
    progress: impl FnMut(u64),
) -> Result<()> {
    let file = open(backend, spec, slot).await.map_err(|error| failed(spec, slot, "create", &error))?;
    fill(backend, spec, slot, &file, existing_bytes, progress).await
}

/// Opens or creates one file and allocates its space. This writes no data, so it can be retried.
pub(super) async fn open<B: IoBackend>(backend: &B, spec: &JournalSpec, slot: usize) -> io::Result<B::File> {
    let file = backend.open(&spec.file_path(slot), Access::DURABLE).await?;
    file.truncate(spec.file_bytes).await?;
    file.allocate(0, spec.file_bytes).await?;
    Ok(file)
}

/// Fills an open file with random data and fsyncs it. Within the first `existing_bytes` bytes, it skips the
/// parts that are already written. It does not fsync the directory.
pub(super) async fn fill<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    slot: usize,
    file: &B::File,
    existing_bytes: u64,
    mut progress: impl FnMut(u64),
) -> Result<()> {
    let written = |error| failed(spec, slot, "write", &error);
    let mut rng_state = backend.entropy();
    let mut buf = backend.buf(WRITE_BYTES.min(spec.file_bytes) as usize);

    let mut done = 0;
    while done < spec.file_bytes {
        let bytes = WRITE_BYTES.min(spec.file_bytes - done);
        if done + bytes > existing_bytes || !is_written_before(file, done + bytes).await {
            if bytes < buf.bytes().len() as u64 {
                buf = backend.buf(bytes as usize);
            }
            fill_with_noise(buf.bytes_mut(), &mut rng_state);
            // One fsync at the end covers all writes.
            let (result, back) = file.write_at(buf, done, Durability::Volatile).await;
            result.map_err(written)?;
            buf = back;
        }

        done += bytes;
        progress(bytes);
    }

    // Also needed if every part was skipped: the interrupted run may not have reached its fsync.
    file.sync_data().await.map_err(|error| failed(spec, slot, "fsync", &error))?;
    Ok(())
}

/// Whether the write that ends at `end` was done before. A block that was never written reads as zeros.
async fn is_written_before(file: &impl File, end: u64) -> bool {
    let last = file.read_at(end - BLOCK_BYTES as u64, BLOCK_BYTES).await;
    last.is_ok_and(|last| last.iter().any(|byte| *byte != 0))
}

/// Generates SplitMix64 output, which a device can neither compress nor deduplicate.
fn fill_with_noise(bytes: &mut [u8], rng_state: &mut u64) {
    for word in bytes.as_chunks_mut().0 {
        *rng_state = rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut noise = *rng_state;
        noise = (noise ^ (noise >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        noise = (noise ^ (noise >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        *word = (noise ^ (noise >> 31)).to_le_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::Machine;
    use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
    use flumen_model::{Lsn, ShardId};
    use std::collections::BTreeMap;
    use std::path::PathBuf;
    use std::time::Duration;
    use uuid::Uuid;

    const FILE_BYTES: u64 = 2 * WRITE_BYTES + 64 * 1024;

    fn journals() -> Vec<JournalSpec> {
        let spec = |shard| JournalSpec {
            dir: format!("/data/{shard}/journal").into(),
            file_bytes: FILE_BYTES,
            files: 4,
            write_bytes_max: 8 * 1024,
            append_bytes_max: 3900,
            directory_id: Uuid::from_bytes([7; 16]),
            shard: ShardId(shard),
            mark_idle: Duration::from_millis(1),
        };
        (0..2).map(spec).collect()
    }

    /// Formats both journals. Returns the result and the last progress report, or `None` if the process was
    /// killed first.
    fn format(world: &MemWorld, machine: MemMachine) -> Option<(Result<()>, (u64, u64))> {
        let main = move |backend: MemBackend| async move {
            let mut reported = (0, 0);
            let result = format_all(&backend, &journals(), |done, total| reported = (done, total)).await;
            (result, reported)
        };
        let result = machine.block_on(main).expect("the run ends");
        assert!(world.last_run().is_some());
        result
    }

    /// The last block of each write that was done.
    fn written(world: &MemWorld) -> BTreeMap<(PathBuf, usize), Vec<u8>> {
        let mut blocks = BTreeMap::new();
        for (path, _) in world.files() {
            let bytes = world.read_file(&path).expect("it is there");
            for (place, write) in bytes.chunks(WRITE_BYTES as usize).enumerate() {
                let last = &write[write.len().saturating_sub(BLOCK_BYTES)..];
                if last.iter().any(|byte| *byte != 0) {
                    blocks.insert((path.clone(), place), last.to_vec());
                }
            }
        }
        blocks
    }

    #[test]
    fn formatting_resumes_after_a_kill() {
        let mut kept = 0;
        for polls in (10..).step_by(25) {
            let world = MemWorld::new();
            let killed = format(&world, MemMachine::new(world.clone(), polls).stop_after_polls(polls));
            let before = written(&world);
            let all = 2 * 4 * FILE_BYTES;
            assert_eq!(format(&world, MemMachine::new(world.clone(), 1)), Some((Ok(()), (all, all))));
            let after = written(&world);
            assert_eq!(after.len(), 2 * 4 * 3, "every write was done, after {polls} polls");
            assert!(before.iter().all(|(place, block)| after[place] == *block), "none was done twice");
            if killed.is_some() {
                break;
            }
            kept += before.len();
        }
        assert!(kept > 0, "some runs were killed midway");
    }

    #[test]
    fn formatting_resumes_after_a_power_loss() {
        for seed in 1..6 {
            let world = MemWorld::new();
            format(&world, MemMachine::new(world.clone(), seed).stop_after_polls(60 * seed));
            world.crash(seed);
            assert!(matches!(format(&world, MemMachine::new(world.clone(), 1)), Some((Ok(()), _))));
            assert_eq!(written(&world).len(), 2 * 4 * 3);
        }
    }

    #[test]
    fn a_disk_that_is_too_small_is_not_filled() {
        let world = MemWorld::new();
        world.set_space_limit(Some(2 * 4 * FILE_BYTES - 1));
        let (result, _) = format(&world, MemMachine::new(world.clone(), 1)).expect("it ends");
        assert_eq!(result.expect_err("the disk is too small").code, Code::DiskFull);
        assert_eq!(world.files(), []);
    }

    #[test]
    fn formatting_rejects_an_existing_journal_before_writing_anything() {
        let world = MemWorld::new();
        let used = journals()[1].file_path(3);
        let main = move |backend: MemBackend| async move {
            backend.create_dir_all(used.parent().expect("its directory")).await.expect("made");
            let file = backend.open(&used, Access::WRITE).await.expect("made");
            let mut front = backend.buf(COPIES * BLOCK_BYTES);
            let header = FileHeader {
                shard: ShardId(1),
                directory_id: Uuid::nil(),
                seq: 1,
                nonce: [1; 16],
                first: Lsn(0),
                oldest_live_seq: 1,
                previous_nonce: [0; 16],
                previous_end: Lsn(0),
                created_ms: 0,
                file_bytes: FILE_BYTES,
            };
            header.encode(&mut front.bytes_mut()[..BLOCK_BYTES]);
            file.write_at(front, 0, Durability::Volatile).await.0.expect("written");
            for journal in journals() {
                let code = discard(&backend, &journal).await.map_err(|error| error.code);
                assert_eq!(code.err(), (journal.shard.0 == 1).then_some(Code::InvalidRequest));
            }
        };
        MemMachine::new(world.clone(), 1).run(vec![main]).expect("the run ends");
        let (result, _) = format(&world, MemMachine::new(world.clone(), 2)).expect("it ends");
        assert_eq!(result.expect_err("a journal").code, Code::InvalidRequest);
        assert_eq!(world.files().len(), 1, "only the existing journal file");
    }
}
