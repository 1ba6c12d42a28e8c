//! The handler that reports a shard's drive to the balancer.

use crate::ShardService;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use flumen_rpc::{DescribeDrive, DriveReport};
use std::rc::Rc;

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn describe_drive(self: Rc<Self>, _: DescribeDrive) -> Result<DriveReport> {
        let log = self.shard.log();
        let limits = self.shard.limits();
        let directory = log.data_dir().display().to_string();
        if self.shard.drive_state().has_failed {
            return Err(Error::new(
                Code::ReadFailed,
                format!("the drive of {directory} has failed; replace it"),
            ));
        }
        let space = self.shard.backend().space(log.data_dir()).await.map_err(|error| {
            Error::new(
                Code::NotReady,
                format!("failed to read the free space of {directory}: {error}; check its mount"),
            )
        })?;
        Ok(DriveReport {
            directory,
            free_bytes: if log.is_full() { 0 } else { space.free },
            low_bytes: DriveReport::low_bytes(space.total, limits.disk_warn_bytes),
            full_bytes: limits.disk_refuse_bytes.max(1),
        })
    }
}
