//! A partition's part in the quarantine of a Kafka worker; see [`crate::shares::Suspects`].

use super::SharePartitions;
use crate::partition::Partition;
use crate::shares::{Member, QuarantineId, QuarantineStatus};
use flumen_io::IoBackend;
use std::time::Duration;

impl<B: IoBackend> SharePartitions<B> {
    /// Withholds new jobs from a worker for `valid_for`, or stops doing so if that is zero. A replica that does not
    /// lead has nothing to report.
    pub fn quarantine(
        &self,
        partition: &Partition<B>,
        share: &str,
        (member, id): (Member, QuarantineId),
        valid_for: Duration,
    ) -> QuarantineStatus {
        let now = self.delivery_time();
        let result = partition.with_acquisitions(share, now, |acquisitions, bounds, rules| {
            let is_intact = acquisitions.quarantine(member, id, valid_for, now.mono);
            let holds_jobs = acquisitions.holds_jobs(member);
            let jobs = acquisitions.indexed(bounds, rules)?;
            let has_ready = jobs.ready(bounds.log_start).next().is_some();
            let status = QuarantineStatus {
                holds_jobs,
                has_suspect: jobs.has_suspect(),
                partitions: 1,
                intact_partitions: is_intact.into(),
            };
            Some((status, has_ready))
        });
        let Ok(Some(Some((status, has_ready)))) = result else { return QuarantineStatus::default() };
        if valid_for.is_zero() && has_ready {
            partition.wake_watchers();
        }
        status
    }
}
