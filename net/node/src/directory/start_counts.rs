//! The check that a node's drives are from the same time. An outdated copy of one has forgotten records and
//! votes.
//!
//! Each further drive and the first one have an empty file `drive-starts.POSITION.GENERATION.COUNT`. A start
//! makes the first drive's count odd, and then raises both to the next even number, so a crash never looks
//! like an old copy. A running node repeats that, and so does one that stops.

use super::drive_records::{DriveRecords, record_failure, record_name};
use super::{failed, list, sync_dir};
use flumen_io::local::{LocalQueue, timeout};
use flumen_io::{Access, IoBackend};
use flumen_model::{Code, Error, Result};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

const KIND: &str = "drive-starts";
/// After a crash, a copy from this long before it passes for the current drive.
const INTERVAL: Duration = Duration::from_secs(5);
/// A drive that hangs must not prevent the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// One of the two files; 0 if it is missing.
struct StartCount<'a> {
    dir: &'a Path,
    prefix: &'a str,
    count: u64,
}

impl<'a> StartCount<'a> {
    async fn read<B: IoBackend>(backend: &B, dir: &'a Path, prefix: &'a str) -> Result<StartCount<'a>> {
        let count =
            list(backend, dir).await?.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).max();
        Ok(StartCount { dir, prefix, count: count.unwrap_or(0) })
    }

    /// Returns false on a full drive, which must not prevent the start.
    async fn set<B: IoBackend>(&mut self, backend: &B, count: u64) -> Result<bool> {
        let [old, new] = [self.count, count].map(|count| self.dir.join(format!("{}{count}", self.prefix)));
        let written = match std::mem::replace(&mut self.count, count) {
            0 => backend.open(&new, Access::WRITE).await.map(drop),
            _ if old == new => Ok(()),
            _ => backend.rename(&old, &new).await,
        };
        match written {
            Ok(()) => sync_dir(backend, self.dir).await.map(|()| true),
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Ok(false)
            }
            Err(error) => Err(failed("failed to write to", self.dir, &error)),
        }
    }
}

/// Returns the first drive's count and another drive's, or fails if one is outdated.
async fn compare<'a, B: IoBackend>(
    backend: &B,
    paths: &'a [PathBuf],
    index: usize,
    prefix: &'a str,
) -> Result<(StartCount<'a>, StartCount<'a>)> {
    let first = StartCount::read(backend, &paths[0], prefix).await?;
    let drive = StartCount::read(backend, &paths[index], prefix).await?;
    if first.count.abs_diff(drive.count) > first.count % 2 {
        return Err(if drive.count < first.count {
            outdated(drive.dir, first.dir)
        } else {
            outdated(first.dir, drive.dir)
        });
    }
    Ok((first, drive))
}

fn prefix_of(index: usize, generation: u32) -> String {
    record_name(KIND, index, generation) + "."
}

/// Compares a drive's count with the first drive's, and raises both. The inner error is a failed write to
/// that drive.
async fn raise<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    index: usize,
    prefix: &str,
) -> Result<Result<()>> {
    let (mut first, mut drive) = compare(backend, paths, index, prefix).await?;
    // An interrupted attempt may have left the drive's count without its fsync.
    if drive.count > first.count
        && let Err(error) = sync_dir(backend, drive.dir).await
    {
        return Ok(Err(error));
    }
    let odd = drive.count | 1;
    if first.set(backend, odd).await? {
        match drive.set(backend, odd.saturating_add(1)).await {
            Ok(true) => _ = first.set(backend, drive.count).await?,
            result => return Ok(result.map(drop)),
        }
    }
    Ok(Ok(()))
}

/// The position of each further working drive, and the prefix of its files.
async fn counted_drives<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> Result<Vec<(usize, String)>> {
    let records = DriveRecords::read(backend, paths).await?;
    let working = (1..paths.len()).filter(|index| !records.state(*index).has_failed);
    Ok(working.map(|index| (index, prefix_of(index, records.state(index).generation))).collect())
}

/// Fails if this drive or the first one is outdated. It writes nothing.
pub(super) async fn verify_one<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    index: usize,
    generation: u32,
) -> Result<()> {
    compare(backend, paths, index, &prefix_of(index, generation)).await.map(drop)
}

/// Fails if any working drive is outdated. It writes nothing.
pub(crate) async fn verify<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> Result<()> {
    for (index, prefix) in counted_drives(backend, paths).await? {
        compare(backend, paths, index, &prefix).await?;
    }
    Ok(())
}

/// Compares the counts of each working drive, and raises them.
pub(super) async fn count_start<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> Result<()> {
    for (index, prefix) in counted_drives(backend, paths).await? {
        if let Err(error) = raise(backend, paths, index, &prefix).await? {
            return Err(record_failure(backend, paths, index, error).await);
        }
    }
    Ok(())
}

/// Keeps raising the counts in the background. Awaiting the result raises them for the last time.
pub(crate) fn keep_counting<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> impl Future<Output = ()> {
    let stop = LocalQueue::<()>::unbounded();
    let task =
        (paths.len() > 1).then(|| backend.spawn(count_until(backend.clone(), paths.to_vec(), stop.clone())));
    async move {
        stop.close();
        if let Some(task) = task {
            let _ = timeout(backend, STOP_TIMEOUT, task).await;
        }
    }
}

async fn count_until<B: IoBackend>(backend: B, paths: Vec<PathBuf>, stop: LocalQueue<()>) {
    let mut is_last = false;
    while !is_last {
        is_last = timeout(&backend, INTERVAL, stop.pop()).await.is_ok();
        // A drive's shards report its failure.
        for (index, prefix) in counted_drives(&backend, &paths).await.unwrap_or_default() {
            let _ = raise(&backend, &paths, index, &prefix).await;
        }
    }
}

fn outdated(old: &Path, new: &Path) -> Error {
    let message = format!(
        "{} is older than {}: the node has run since that copy was made, so it may lack acknowledged \
         records; mount the current drive. If that is lost, see \"Only an outdated copy of a drive is left\" \
         in docs/reference/hardware.md",
        old.display(),
        new.display()
    );
    Error::new(Code::InvalidSetting, message)
}
