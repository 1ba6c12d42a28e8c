//! Replacement of corrupt replicas. A replica with a corrupt journal may have forgotten its acknowledgements
//! and votes, so it never participates again. If the other replicas have a leader, the controller replaces it
//! with a new one. Its files must stay until the metadata says so.

use super::Shard;
use crate::metadata::Command;
use flumen_io::IoBackend;
use std::rc::Rc;
use std::time::Duration;

/// A leader whose majority depended on a corrupt replica steps down within this time.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Requests a replacement for each replica that recovery found corrupt, as soon as the other replicas
    /// have a leader.
    pub(crate) async fn replace_corrupt_replicas(self: Rc<Self>, propose: impl Fn(Command)) {
        let mut corrupt = self.partitions();
        corrupt.retain(|one| one.driver.borrow().is_none() && !one.other_replicas().is_empty());
        if corrupt.is_empty() {
            return;
        }

        // Only a leader that remains after this wait has a majority without the corrupt replica.
        self.backend.sleep(STEP_DOWN_TIMEOUT).await;
        while !corrupt.is_empty() && !self.closing.get() {
            // Earlier messages may be from a leader that has stepped down since, so only those of this
            // interval count.
            self.led_elsewhere.take();
            self.backend.sleep(CHECK_INTERVAL).await;
            let led = self.led_elsewhere.take();
            corrupt.retain(|one| !one.closed.get());
            for partition in corrupt.extract_if(.., |one| led.contains(&one.raft_group())) {
                propose(Command::RenewReplica {
                    raft_group: partition.raft_group(),
                    replica: partition.log.state().replica,
                });
            }
        }
    }
}
