//! A replica whose journal is damaged may have forgotten what it acked and how it voted, so it never takes part again. Where the
//! others go on without it, the metadata give its place to a new one. Its files must not go before they say so.

use super::Shard;
use crate::metadata::Command;
use flumen_io::IoBackend;
use flumen_log::superblock::Feature;
use std::rc::Rc;
use std::time::Duration;

/// A leader that counted on a damaged replica for its majority has stepped down after this long.
const STEPS_DOWN_WITHIN: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Wishes for a new replica in the place of each that the start has found damaged, as soon as the others have a leader.
    pub(crate) async fn renew_damaged(self: Rc<Self>, wish: impl Fn(Command)) {
        let mut damaged = self.partitions();
        damaged.retain(|one| one.driver.borrow().is_none() && !one.others().is_empty());
        if damaged.is_empty() {
            return;
        }
        self.backend.sleep(STEPS_DOWN_WITHIN).await;
        let features = Feature::RenewedReplicas as u64;
        wish(Command::FinalizeFeatures { features });
        while !damaged.is_empty() && !self.closing.get() {
            self.copies.led_elsewhere.take();
            self.backend.sleep(LOOK_EVERY).await;
            let (led, is_known) = (self.copies.led_elsewhere.take(), self.view().features() & features != 0);
            damaged.retain(|one| !one.closed.get());
            for partition in damaged.extract_if(.., |one| is_known && led.contains(&one.raft_group())) {
                wish(Command::RenewReplica {
                    raft_group: partition.raft_group(),
                    replica: partition.log.state().replica,
                });
            }
        }
    }
}
