//! A replica whose journal is damaged may have forgotten what it acked and how it voted, so it never takes part again. Where the
//! others go on without it, the metadata give its place to a new one. Its files must not go before they say so.

use super::Shard;
use super::follow::Birth;
use crate::metadata::Command;
use flumen_io::Host;
use flumen_log::superblock::Feature;
use flumen_model::{Code, Error, Result};
use std::rc::Rc;
use std::time::Duration;

/// A leader that counted on a damaged replica for its majority has stepped down after this long.
const STEPS_DOWN_WITHIN: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl<H: Host> Shard<H> {
    /// Wishes for a new replica in the place of each that the start has found damaged, as soon as the others have a leader.
    pub(crate) async fn renew_damaged(self: Rc<Self>, wish: impl Fn(Command)) {
        let mut damaged = self.partitions();
        damaged.retain(|one| one.driver.borrow().is_none() && !one.others().is_empty());
        if damaged.is_empty() {
            return;
        }
        self.host.sleep(STEPS_DOWN_WITHIN).await;
        let features = Feature::RenewedReplicas as u64;
        wish(Command::FinalizeFeatures { features });
        while !damaged.is_empty() && !self.closing.get() {
            self.copies.led_elsewhere.take();
            self.host.sleep(LOOK_EVERY).await;
            let (led, is_known) = (self.copies.led_elsewhere.take(), self.view().features() & features != 0);
            damaged.retain(|one| !one.closed.get());
            for partition in damaged.extract_if(.., |one| is_known && led.contains(&one.group())) {
                wish(Command::RenewReplica {
                    group: partition.group(),
                    replica: partition.log.state().replica,
                });
            }
        }
    }

    /// Removes the replicas whose places new ones take, and their files: a crash may have left those alone.
    pub(super) async fn make_way(self: &Rc<Self>, births: &[Birth]) -> Result<()> {
        let joining = || births.iter().filter(|birth| birth.joins());
        for birth in joining() {
            let Some(old) = self.partitions.borrow().get(&birth.group).cloned() else { continue };
            tracing::warn!(
                group = birth.group.0,
                "a damaged replica is deleted, and a new one is filled from the others"
            );
            self.let_go(&old, &Error::new(Code::NotLeader, "the replica is made anew: refresh the metadata"));
            if let Some(segments) = old.log.segments() {
                segments.retire().await;
            }
        }
        let mut has_trash = false;
        for birth in joining() {
            has_trash |= self.discard(birth).await?;
        }
        if has_trash {
            let this = self.clone();
            drop(self.host.spawn(async move {
                this.log
                    .empty_trash()
                    .await
                    .inspect_err(|error| tracing::warn!(%error, "left-over files stay until the next start"))
            }));
        }
        Ok(())
    }

    async fn discard(&self, birth: &Birth) -> Result<bool> {
        while !self.closing.get() {
            match self.log.discard_partition(birth.topic, birth.number).await {
                Ok(had_files) => return Ok(had_files),
                Err(error) => tracing::error!(%error, "a damaged replica's files cannot be removed yet"),
            }
            self.host.sleep(LOOK_EVERY).await;
        }
        Err(Error::new(Code::Closed, "the node is closing"))
    }
}
