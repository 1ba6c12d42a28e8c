//! The task that applies the controller's metadata updates to a shard, purges deleted topics, and reports
//! back.

use super::Shard;
use crate::controller::{MetadataUpdate, ShardReport};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_model::{Code, TopicId};
use std::rc::Rc;
use std::time::Duration;

/// The retry interval of a purge that failed, for example on a full disk.
const PURGE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Applies metadata updates to this shard until the queue closes.
    pub async fn run_metadata_follower(
        self: Rc<Self>,
        inbox: LocalQueue<MetadataUpdate>,
        report: impl Fn(ShardReport) + Clone + 'static,
    ) {
        let shard = self.id();
        *self.metadata_inbox.borrow_mut() = Some(inbox.clone());
        let mut cleaned = false;
        while let Some(mut update) = inbox.pop().await {
            // Each update has the whole view and all unpurged topics, so only the newest matters.
            while let Some(newer) = inbox.try_pop() {
                update = newer;
            }

            let version = update.view.version();
            if let Err(error) = self.apply_metadata(update.view).await {
                tracing::warn!(%error, version, "failed to apply a metadata update");
                if error.code == Code::Corrupt {
                    report(ShardReport::Rejected(error));
                }
                continue;
            }

            report(ShardReport::Applied { shard, version });
            self.take_discarded()
                .into_iter()
                .for_each(|discarded| report(ShardReport::Proposal(Box::new(discarded))));

            // These tasks start once, and need a view: without one, every stored topic would look deleted.
            if self.has_view.get() && !std::mem::replace(&mut cleaned, true) {
                let this = self.clone();
                drop(self.backend.spawn(async move { this.clean_up().await }));
                let send_report = report.clone();
                let propose = move |command| send_report(ShardReport::Proposal(Box::new(command)));
                drop(self.backend.spawn(self.clone().replace_corrupt_replicas(propose)));
                let this = self.clone();
                let report = report.clone();
                let notify = move || report(ShardReport::Rebuilt { shard });
                drop(self.backend.spawn(async move { this.report_when_rebuilt(notify).await }));
            }

            for topic in update.purge {
                self.purge_in_background(topic, report.clone());
            }
        }
    }

    /// Purges a topic and retries until that succeeds, because nothing else would retry it. Every update
    /// lists all unpurged topics, so a purge that is already running is skipped.
    fn purge_in_background(self: &Rc<Self>, topic: TopicId, report: impl Fn(ShardReport) + 'static) {
        if !self.purging.borrow_mut().insert(topic) {
            return;
        }
        let this = self.clone();
        drop(self.backend.spawn(async move {
            while let Err(error) = this.purge(topic).await {
                tracing::error!(%topic, %error, "failed to purge the files of a deleted topic; retrying");
                this.backend.sleep(PURGE_RETRY_INTERVAL).await;
                if this.closing.get() {
                    return;
                }
            }
            report(ShardReport::Purged { shard: this.id(), topic });
        }));
    }
}
