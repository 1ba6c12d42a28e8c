//! The label of a backup: its source cluster, its point in time, and whether partitions are missing. It is
//! stored as the node name in the superblock. Until the first run completes, a marker file also keeps nodes
//! from starting; it is created before the superblock, and an operator can delete it. Release 0.1.1 also set
//! it during later runs.

use crate::NodeConfig;
use crate::directory::{DataPaths, failed, journal_specs, list};
use flumen_io::{Access, IoBackend};
use flumen_log::journal::{sparse, staged};
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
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
    /// The time of the last completed run; `None` if the backup is unfinished.
    pub moment: Option<UnixMillis>,
    /// Partitions that this run could not copy.
    pub missing: usize,
}

impl Label {
    /// `None` if the directory is not a backup, or no longer one.
    pub(crate) fn of(superblock: &Superblock) -> Option<Label> {
        let name = superblock.node_name.trim_end_matches(staged::COMMITTED_SUFFIX);
        match name.split(' ').collect::<Vec<_>>()[..] {
            ["backup", "of", of] => Some(Label { of: of.parse().ok()?, moment: None, missing: 0 }),
            ["backup", "of", of, "at", ms, "without", missing] => {
                let moment = Some(UnixMillis(ms.parse().ok()?));
                Some(Label { of: of.parse().ok()?, moment, missing: missing.parse().ok()? })
            }
            _ => None,
        }
    }

    /// As [`Label::of`], but without a time if a node would refuse the directory.
    pub(crate) async fn read<B: IoBackend>(
        backend: &B,
        data: &Path,
        superblock: &Superblock,
    ) -> Result<Option<Label>> {
        let is_finished = refuse_unfinished(data, &list(backend, data).await?).is_ok();
        Ok(Label::of(superblock).map(|label| Label { moment: label.moment.filter(|_| is_finished), ..label }))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.moment.is_some() && self.missing == 0
    }

    pub(super) fn name(&self) -> String {
        match self.moment {
            None => format!("backup of {}", self.of),
            Some(moment) => format!("backup of {} at {} without {}", self.of, moment.0, self.missing),
        }
    }

    /// Marks the first run as complete.
    pub(super) async fn finish<B: IoBackend>(&self, backend: &B, data: &Path) -> Result<()> {
        Superblock::rename(backend, data, &self.name()).await?;
        let path = data.join(UNFINISHED);
        match backend.remove_file(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(failed("failed to remove", &path, &error))
            }
            _ => backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error)),
        }
    }
}

/// Whether a superblock's node name is a label.
pub(crate) fn is_of_backup(node_name: &str) -> bool {
    node_name.starts_with("backup of ")
}

/// Creates the marker file at the start of a run.
pub(super) async fn begin<B: IoBackend>(backend: &B, data: &Path) -> Result<()> {
    let path = data.join(UNFINISHED);
    backend.open(&path, Access::WRITE).await.map_err(|error| failed("failed to create", &path, &error))?;
    backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error))
}

/// Completes or discards an interrupted run, if the directory is a backup.
pub(crate) async fn finish_staged<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    superblock: &Superblock,
    limits: &Limits,
) -> Result<()> {
    if Label::of(superblock).is_none() {
        return Ok(());
    }
    staged::finish(backend, data, &superblock.node_name, &journal_specs(data, superblock, limits)).await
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

/// Turns a backup into a regular data directory when a node starts on it: logs its age, preallocates the
/// journals, and begins the hold on its records.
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
                snapshot_time_ms = moment.0,
                age_minutes,
                partitions_missing = missing,
                "starting from a backup"
            );
        }
    }
    finish_staged(backend, &config.data, superblock, &config.limits).await?;
    sparse::preallocate(backend, &journal_specs(&config.data, superblock, &config.limits), progress).await?;
    crate::retention::restore::begin(backend, &config.data).await?;
    RESTORED.clone_into(&mut superblock.node_name);
    Superblock::rename(backend, &config.data, RESTORED).await
}
