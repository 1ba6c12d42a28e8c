//! What a backup says of itself: whose it is, of which moment, and whether it lacks something. That is the name in its superblock.
//! Until its first run has ended a file keeps nodes out too, which is there before the superblock, and which a person can delete.

use crate::NodeConfig;
use crate::directory::{failed, journal_specs};
use flumen_io::{Access, IoBackend};
use flumen_log::journal::sparse;
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Result, UnixMillis};
use std::io::ErrorKind;
use std::path::Path;
use uuid::Uuid;

pub(crate) const UNFINISHED: &str = "unfinished-backup";
/// The name of a backup on which a node has run.
pub(super) const RESTORED: &str = "restored";

/// See the head of this file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The cluster that was copied.
    pub of: Uuid,
    /// When the last run began that came to its end; none before the first has.
    pub moment: Option<UnixMillis>,
    /// Partitions that this run could not copy.
    pub missing: usize,
}

impl Label {
    /// None of a directory that is no backup, or not any more.
    pub(crate) fn of(superblock: &Superblock) -> Option<Label> {
        match superblock.node_name.split(' ').collect::<Vec<_>>()[..] {
            ["backup", "of", of] => Some(Label { of: of.parse().ok()?, moment: None, missing: 0 }),
            ["backup", "of", of, "at", ms, "without", missing] => {
                let moment = Some(UnixMillis(ms.parse().ok()?));
                Some(Label { of: of.parse().ok()?, moment, missing: missing.parse().ok()? })
            }
            _ => None,
        }
    }

    pub(super) fn name(&self) -> String {
        match self.moment {
            None => format!("backup of {}", self.of),
            Some(moment) => format!("backup of {} at {} without {}", self.of, moment.0, self.missing),
        }
    }

    /// A run has come to its end.
    pub(super) async fn finish<B: IoBackend>(&self, backend: &B, data: &Path) -> Result<()> {
        let path = data.join(UNFINISHED);
        match backend.remove_file(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed("cannot remove", &path, &error)),
            // This flushes the directory too.
            _ => Superblock::rename(backend, data, &self.name()).await,
        }
    }
}

/// The first run begins.
pub(super) async fn begin<B: IoBackend>(backend: &B, data: &Path) -> Result<()> {
    let path = data.join(UNFINISHED);
    backend.open(&path, Access::WRITE).await.map_err(|error| failed("cannot create", &path, &error))?;
    backend.sync_dir(data).await.map_err(|error| failed("cannot sync", data, &error))
}

/// Keeps a node from starting on a backup that never came to its end.
pub(crate) fn refuse_unfinished(data: &Path, names: &[String]) -> Result<()> {
    if !names.iter().any(|name| name == UNFINISHED) {
        return Ok(());
    }
    let message = format!(
        "{} is a backup that was cut off: run `flumen backup` on it again. To start with the part that it has, delete {}",
        data.display(),
        data.join(UNFINISHED).display()
    );
    Err(Error::new(Code::Corrupt, message))
}

/// A node starts on the directory: if that is a backup it says so, preallocates the journals, and is none from then on.
pub(crate) async fn restore<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    superblock: &mut Superblock,
    progress: impl FnMut(u64, u64),
) -> Result<()> {
    let Some(Label { moment, missing, .. }) = Label::of(superblock) else { return Ok(()) };
    match moment {
        None => tracing::warn!("starting from a backup that was cut off: records and positions are missing"),
        Some(moment) => {
            let age_minutes = backend.wall_ms().saturating_sub(moment.0) / 60_000;
            tracing::warn!(
                moment_ms = moment.0,
                age_minutes,
                partitions_missing = missing,
                "starting from a backup"
            );
        }
    }
    sparse::preallocate(backend, &journal_specs(config, superblock), progress).await?;
    RESTORED.clone_into(&mut superblock.node_name);
    Superblock::rename(backend, &config.data, RESTORED).await
}
