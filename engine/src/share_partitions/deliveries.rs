//! The requests that decide whether the delivery of a record that may be crashing its workers counts.

use super::SharePartitions;
use crate::partition::{Partition, unknown_share_group};
use crate::shares::Member;
use flumen_io::IoBackend;
use flumen_model::{Offset, Result};

impl<B: IoBackend> SharePartitions<B> {
    /// Whether a record's last delivery ended without an acknowledgement, and the share group's delivery limit.
    ///
    /// # Errors
    /// This replica does not lead, or the share group has not started.
    pub fn describe_delivery(
        &self,
        partition: &Partition<B>,
        share: &str,
        offset: Offset,
    ) -> Result<(bool, u8)> {
        partition
            .with_acquisitions(share, self.delivery_time(), |acquisitions, _, rules| {
                (acquisitions.was_abandoned(offset), rules.deliveries_max)
            })?
            .ok_or_else(|| unknown_share_group(share))
    }

    /// Lets a worker's deliveries of records that are delivered alone count only once it starts them.
    ///
    /// # Errors
    /// As [`Self::describe_delivery`].
    pub fn mark_unconfirmed(&self, partition: &Partition<B>, share: &str, member: Member) -> Result<()> {
        let now = self.delivery_time();
        partition
            .with_acquisitions(share, now, |acquisitions, _, _| acquisitions.mark_unconfirmed(member))?
            .ok_or_else(|| unknown_share_group(share))
    }

    /// Notes that a native worker runs a record, and whether it runs no other.
    ///
    /// # Errors
    /// As [`Self::describe_delivery`].
    pub fn mark_started(
        &self,
        partition: &Partition<B>,
        share: &str,
        member: Member,
        offset: Offset,
        is_alone: bool,
    ) -> Result<()> {
        partition
            .with_acquisitions(share, self.delivery_time(), |acquisitions, _, _| {
                acquisitions.mark_started(member, offset, is_alone)
            })?
            .ok_or_else(|| unknown_share_group(share))
    }
}
