//! The label of a backup: its source cluster, its point in time, and whether partitions are missing. It is
//! stored as the node name in the superblock. Until the first run completes, a marker file also keeps nodes
//! from starting; it is created before the superblock, and an operator can delete it. With transactions, every run sets
//! it, because an incomplete one may leave half a transaction.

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
/// The node name of a backup on which a node has run.
pub(super) const RESTORED: &str = "restored";

/// The source, time and completeness of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The cluster that was copied.
    pub of: Uuid,
    /// The start time of the last completed run; `None` until the first run completes.
    pub moment: Option<UnixMillis>,
    /// Partitions that this run could not copy.
    pub missing: usize,
}

impl Label {
    /// `None` if the directory is not a backup, or no longer one.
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

    /// Marks a run as complete.
    pub(super) async fn finish<B: IoBackend>(&self, backend: &B, data: &Path) -> Result<()> {
        let path = data.join(UNFINISHED);
        match backend.remove_file(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(failed("failed to remove", &path, &error))
            }
            // This also fsyncs the directory.
            _ => Superblock::rename(backend, data, &self.name()).await,
        }
    }
}

/// Creates the marker file at the start of a run.
pub(super) async fn begin<B: IoBackend>(backend: &B, data: &Path) -> Result<()> {
    let path = data.join(UNFINISHED);
    backend.open(&path, Access::WRITE).await.map_err(|error| failed("failed to create", &path, &error))?;
    backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error))
}

/// Keeps a node from starting on a backup that has the marker file.
pub(crate) fn refuse_unfinished(data: &Path, names: &[String]) -> Result<()> {
    if !names.iter().any(|name| name == UNFINISHED) {
        return Ok(());
    }
    let message = format!(
        "{} is an incomplete backup; run `flumen backup` on it again, or delete {} to start with the \
         data that it has, which may include half a transaction",
        data.display(),
        data.join(UNFINISHED).display()
    );
    Err(Error::new(Code::Corrupt, message))
}

/// Turns a backup into a regular data directory when a node starts on it: logs its age and preallocates the
/// journals.
pub(crate) async fn restore<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    superblock: &mut Superblock,
    progress: impl FnMut(u64, u64),
) -> Result<()> {
    let Some(Label { moment, missing, .. }) = Label::of(superblock) else { return Ok(()) };
    match moment {
        None => {
            tracing::warn!("starting from an incomplete backup; records and committed offsets are missing")
        }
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
    sparse::preallocate(backend, &journal_specs(&config.data, superblock, &config.limits), progress).await?;
    RESTORED.clone_into(&mut superblock.node_name);
    Superblock::rename(backend, &config.data, RESTORED).await
}
