//! The node's record of its failed and replaced drives: empty files in the first data directory, named
//! `KIND.POSITION.GENERATION`.

use super::{failed, list, sync_dir};
use flumen_engine::metadata::DriveState;
use flumen_io::local::timeout;
use flumen_io::{Access, IoBackend};
use flumen_model::{Code, Error, Result};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const FAILED: &str = "failed-drive";
pub(super) const REPLACED: &str = "replaced-drive";
/// The operator has returned to an earlier drive. The generation is not used again, because the controller
/// may know it.
pub(super) const WITHDRAWN: &str = "withdrawn-drive";
pub(super) const ACCEPTED_LOSS: &str = "accepted-loss";

/// The node must exit even if its first drive hangs too.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// The records among the names in a first data directory.
#[derive(Clone, Debug)]
pub struct DriveRecords(pub Vec<String>);

pub(super) fn record_name(kind: &str, index: usize, generation: u32) -> String {
    format!("{kind}.{}.{generation}", index + 1)
}

/// Creates an empty file durably.
pub(super) async fn create<B: IoBackend>(backend: &B, dir: &Path, name: &str) -> Result<()> {
    backend
        .open(&dir.join(name), Access::WRITE)
        .await
        .map_err(|error| failed("failed to write to", dir, &error))?;
    sync_dir(backend, dir).await
}

impl DriveRecords {
    pub(crate) async fn read<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> Result<DriveRecords> {
        Ok(DriveRecords(if paths.len() > 1 { list(backend, &paths[0]).await? } else { Vec::new() }))
    }

    /// The state of the data directory at an index.
    pub fn state(&self, index: usize) -> DriveState {
        let generation =
            (1..=self.last_generation(index)).rfind(|one| !self.has(WITHDRAWN, index, *one)).unwrap_or(0);
        DriveState { generation, has_failed: self.has(FAILED, index, generation) }
    }

    /// The highest generation that a replacement has had.
    pub(super) fn last_generation(&self, index: usize) -> u32 {
        (1..).take_while(|next| self.has(REPLACED, index, *next)).last().unwrap_or(0)
    }

    pub(crate) fn accepts_loss(&self, index: usize) -> bool {
        self.has(ACCEPTED_LOSS, index, self.state(index).generation)
    }

    pub(super) fn has(&self, kind: &str, index: usize, generation: u32) -> bool {
        index > 0 && self.0.contains(&record_name(kind, index, generation))
    }
}

/// Records a data directory as failed if a fatal error there came from its device. It
/// must run on the core that had the error. Returns the error to exit with.
pub(crate) async fn record_failure<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    index: usize,
    error: Error,
) -> Error {
    // The node survives some device errors, so a later failure of another kind is not the drive's. A
    // read-only filesystem has the code of a limit.
    let is_storage_error =
        matches!(error.code, Code::LogFailed | Code::ReadFailed | Code::Corrupt | Code::LimitReached);
    if index == 0 || !is_storage_error || !backend.has_device_error(&paths[index]) {
        return error;
    }
    let record = async {
        let generation = DriveRecords::read(backend, paths).await.ok()?.state(index).generation;
        create(backend, &paths[0], &record_name(FAILED, index, generation)).await.ok()
    };
    match timeout(backend, RECORD_TIMEOUT, Box::pin(record)).await {
        Ok(Some(())) => {
            let message =
                format!("{}; the next start runs without {}", error.message, paths[index].display());
            Error::new(Code::LogFailed, message)
        }
        _ => error,
    }
}
