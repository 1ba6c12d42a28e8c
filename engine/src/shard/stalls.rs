//! A shard's use of the stall recorder: it times acks, watches for pauses of its core, and logs the stalls.

use super::Shard;
use crate::stalls::{StageTimes, Stall, StallCounts, StallRecorder, StallStage};
use crate::{Ack, AckSink, PartitionName};
use flumen_io::{IoBackend, Mono};
use flumen_log::ShardLog;
use flumen_model::RaftGroupId;
use flumen_model::node::limits::Limits;
use std::rc::Rc;
use std::time::Duration;

/// The shortest time between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The core is watched for this long after an append, so that an idle node has no timer.
const WATCHED_FOR: Duration = Duration::from_secs(2);
/// The watch runs this often within the threshold. Up to one interval of a pause counts for another stage.
const TICKS_PER_THRESHOLD: u32 = 4;

pub(super) fn recorder<B: IoBackend>(backend: B, log: &ShardLog<B>, limits: &Limits) -> Rc<StallRecorder> {
    let threshold = Duration::from_millis(limits.stall_threshold_ms);
    Rc::new(StallRecorder::new(
        Box::new(move || backend.recent()),
        threshold,
        log.journal_full().clone(),
        log.filesystem_work().clone(),
    ))
}

impl<B: IoBackend> Shard<B> {
    /// The ack of a batch that is about to be proposed. It is recorded as a stall if it comes long after
    /// `received`.
    pub fn timed_ack(&self, sink: Rc<dyn AckSink>, slot: u64, partition: RaftGroupId, received: Mono) -> Ack {
        Ack { sink, slot, timer: Some(self.stalls.start(partition, received)) }
    }

    /// The stalls since the shard started.
    pub fn stall_counts(&self) -> StallCounts {
        *self.stalls.counts.borrow()
    }

    /// Measures how late a timer runs. A long pause is a stall of its own, since the requests that wait in
    /// their sockets meanwhile would look fast.
    pub(super) async fn watch_core(&self) {
        let recorder = &self.stalls;
        let backend = &self.backend;
        while !self.closing.get() {
            recorder.appended.notified().await;
            while !self.closing.get() && backend.now().since(recorder.last_append.get()) < WATCHED_FOR {
                let tick = match recorder.threshold.get() {
                    Duration::ZERO => WATCHED_FOR,
                    threshold => (threshold / TICKS_PER_THRESHOLD).min(WATCHED_FOR),
                };

                // The pause is open from the due time on, so that an ack that completes before this task runs
                // sees it.
                let due = backend.now().plus(tick);
                recorder.pauses.begin(due);
                backend.sleep(tick).await;
                recorder.pauses.end(|| backend.now());

                let mut times = StageTimes::default();
                times[StallStage::Core as usize] = backend.now().since(due);
                let pause = Stall { partition: None, times };
                if recorder.is_stall(pause.total()) {
                    recorder.record(pause);
                }
            }
        }
    }

    /// Logs the slowest stall since the last line, if `next` has come. Call it every second.
    pub(super) fn log_stalls(&self, next: &mut Mono) {
        let now = self.backend.now();
        let Some((stall, count)) = (now >= *next).then(|| self.stalls.unlogged.take()).flatten() else {
            return;
        };
        *next = now.plus(LOG_INTERVAL);

        let stage = stall.longest_stage();
        let name = stall.partition.map(|partition| self.partition_name(partition));
        let [queueing_ms, checkpoint_ms, disk_ms, filesystem_ms, followers_ms, core_ms] =
            stall.times.map(|time| time.as_millis() as u64);
        tracing::warn!(
            shard = self.id.0,
            count,
            topic = name.as_ref().map(|name| display(name.topic())),
            partition = name.as_ref().map(PartitionName::partition),
            stage = stage.name(),
            total_ms = stall.total().as_millis() as u64,
            queueing_ms,
            checkpoint_ms,
            disk_ms,
            filesystem_ms,
            followers_ms,
            core_ms,
            "acknowledgements stalled: {}",
            stage.remedy()
        );
    }
}
