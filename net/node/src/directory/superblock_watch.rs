//! The task that restores a running node's superblock after it was deleted or moved. The node never stops for
//! that, because only a running node could still be backed up.

use super::{DataPaths, drives, lock_file, shard_dir, start_counts};
use flumen_engine::Shard;
use flumen_io::local::{LocalQueue, timeout};
use flumen_io::{IoBackend, Lock};
use flumen_log::superblock::{Superblock, SuperblockKeeper};
use flumen_model::{Result, ShardId};
use std::rc::{Rc, Weak};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A drive that hangs must not prevent the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const SUBJECT: &str = "superblock";

/// Watches the superblock in the background. Awaiting the result checks it for the last time.
///
/// # Errors
/// The superblock cannot be opened.
pub(crate) async fn watch_superblock<'a, B: IoBackend>(
    backend: &'a B,
    data: &DataPaths,
    first_shard: &Rc<Shard<B>>,
) -> Result<impl Future<Output = ()> + use<'a, B>> {
    let watch = SuperblockWatch {
        keeper: SuperblockKeeper::open(backend, data).await?,
        backend: backend.clone(),
        data: data.clone(),
        first_shard: Rc::downgrade(first_shard),
        locks: Vec::new(),
        is_warning: false,
    };
    let stop = LocalQueue::<()>::unbounded();
    let task = backend.spawn(watch.run(stop.clone()));
    Ok(async move {
        stop.close();
        let _ = timeout(backend, STOP_TIMEOUT, task).await;
    })
}

struct SuperblockWatch<B: IoBackend> {
    keeper: SuperblockKeeper<B>,
    backend: B,
    data: DataPaths,
    /// Its status has the warning.
    first_shard: Weak<Shard<B>>,
    /// The locks on new files, since those from the start were lost with theirs.
    locks: Vec<Lock>,
    is_warning: bool,
}

impl<B: IoBackend> SuperblockWatch<B> {
    async fn run(mut self, stop: LocalQueue<()>) {
        let mut is_last = false;
        while !is_last && self.first_shard.strong_count() > 0 {
            is_last = timeout(&self.backend, INTERVAL, stop.pop()).await.is_ok();
            if self.is_warning || !self.keeper.is_in_place() {
                let restored = self.restore().await;
                self.report(restored);
            }
        }
    }

    /// Fails if the node could not start afterwards.
    async fn restore(&mut self) -> Result<()> {
        let (backend, data) = (&self.backend, &self.data);
        if !self.keeper.is_in_place() {
            // The whole directory is gone, for which the journal stops the node. The path may be an empty mount
            // point now.
            if backend.path_kind(&shard_dir(data, ShardId(0))).await.is_err() {
                return Ok(());
            }
            for name in ["lock", "super.B"] {
                // This fails for a file that the node still has locked.
                self.locks.extend(lock_file(backend, data, name).await.ok());
            }
            self.keeper.restore(backend).await?;
            tracing::warn!(dir = %data.display(),
                "restored the deleted or moved superblock; keep cleanup jobs out of the data directory");
        }
        // The records of further drives were beside the superblock.
        if let Some((superblock, _)) = Superblock::read(backend, data).await? {
            drives::verify(backend, data.all(), &superblock).await?;
        }
        start_counts::verify(backend, data.all()).await
    }

    fn report(&mut self, restored: Result<()>) {
        let Some(shard) = self.first_shard.upgrade() else { return };
        let was_warning = std::mem::replace(&mut self.is_warning, restored.is_err());
        let Err(error) = restored else { return shard.warnings().clear(SUBJECT) };
        let warning = format!(
            "files were deleted from {}, so the node cannot start again; put them back, or save its records \
             with `flumen backup` before it stops ({error})",
            self.data.display()
        );
        if !was_warning {
            tracing::error!("{warning}");
        }
        shard.warnings().set(SUBJECT, warning, None);
    }
}
