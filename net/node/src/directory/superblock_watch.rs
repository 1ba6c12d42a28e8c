//! The warning of a running node whose superblock was deleted. It still serves all its records, so a stop would
//! only take them away.

use super::DataPaths;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_log::superblock::Superblock;
use std::rc::Weak;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);
const SUBJECT: &str = "superblock";

/// Keeps the warning in the first shard's status, until that shard is gone.
pub(crate) async fn watch_superblock<B: IoBackend>(data: DataPaths, shard: Weak<Shard<B>>) {
    let Some(backend) = shard.upgrade().map(|shard| shard.backend().clone()) else { return };
    loop {
        backend.sleep(INTERVAL).await;
        let is_missing = matches!(Superblock::read(&backend, &data).await, Ok(None));
        let Some(shard) = shard.upgrade() else { return };
        if is_missing {
            let warning = format!(
                "super.A and super.B were deleted from {}, so the node cannot start again; put them back, or save \
                 its records with `flumen backup` before it stops",
                data.display()
            );
            tracing::error!("{warning}");
            shard.warnings().set(SUBJECT, warning, None);
        } else {
            shard.warnings().clear(SUBJECT);
        }
    }
}
