//! The final checks of the compacted topic: every replica holds exactly what the naive model leaves, no other
//! file remains, and consumers get from any offset or time to the next remaining record.

use super::CompactedTopic;
use super::disks::describe;
use super::scenarios::Policy;
use crate::cluster::RECOVERY_TIMEOUT;
use crate::cluster::reader::{EARLIEST, offset_of};
use crate::oracle::Invariant;
use crate::oracle::compaction::{Consumer, stored_offsets};
use crate::rng;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_simulated_node::StoredReplica;
use std::time::Duration;

/// The number of offsets and times from which a consumer starts.
const SEEKS: usize = 24;
/// A partition without faults responds within this many attempts.
const ATTEMPTS_MAX: usize = 100;

impl CompactedTopic {
    /// Lets the nodes compact everything and checks the result, after the faults and the writer have ended.
    pub(in crate::cluster) async fn finish(&self) {
        self.context.until(4 * RECOVERY_TIMEOUT, || self.is_backup_done.get()).await;
        let max_lag = (self.plan.retention.min_lag.as_millis() + 200).to_string();
        let mut settings = vec![("max.compaction.lag.ms", &*max_lag)];
        settings
            .extend((self.plan.policy != Policy::CompactAndDelete).then_some(("cleanup.policy", "compact")));
        let mut client = self.client("operator");
        for (key, value) in settings {
            for _ in 0..ATTEMPTS_MAX {
                if self.alter(&mut client, key, value).await {
                    break;
                }
                client.find_leader().await;
            }
        }
        let replicas = self.await_model(RECOVERY_TIMEOUT).await;
        let Some(first) = replicas.first() else { return };
        let start = replicas.iter().map(|replica| replica.log_start.0).max().unwrap_or(0);
        if replicas.iter().any(|replica| batches_from(replica, start) != batches_from(first, start)) {
            self.report(
                Invariant::ReplicasIdentical,
                "the replicas have the same records in different bytes",
            );
        }
        self.count_removals(start);
        let generation = |replica: &StoredReplica| replica.segments.iter().map(|one| one.generation).max();
        self.count("segment replacements", replicas.iter().filter_map(generation).sum());
        self.count("replicas that match the model", replicas.len() as u64);
        self.read_from_everywhere().await;
    }

    fn count_removals(&self, start: u64) {
        let history = self.history.borrow();
        let remaining = self.model(start);
        let latest = history.compacted(start, true);
        let expired = || latest.iter().filter(|offset| remaining.binary_search(offset).is_err());
        let keyless = expired().filter(|offset| history.record(**offset).key.is_none()).count() as u64;
        self.count("superseded records removed", history.end() - start - latest.len() as u64);
        self.count("tombstones removed", expired().count() as u64 - keyless);
        self.count("records without a key removed", keyless);
    }

    fn model(&self, start: u64) -> Vec<u64> {
        self.history.borrow().compacted(start, self.plan.keeps_tombstones())
    }

    /// Waits until all replicas match the model, and returns them; none after a violation.
    pub(super) async fn await_model(&self, within: Duration) -> Vec<StoredReplica> {
        let until = self.context.backend.now().plus(within);
        let mut pause = Duration::from_millis(400);
        while self.context.wait(pause).await {
            match self.settled_replicas() {
                Ok(replicas) => return replicas,
                Err(why) if self.context.backend.now() >= until => {
                    self.report(Invariant::CompactionCompletes, &format!("after {within:?}, {why}"));
                }
                Err(_) => pause += pause / 2,
            }
        }
        Vec::new()
    }

    /// All replicas if they match the model, or else the first difference.
    fn settled_replicas(&self) -> Result<Vec<StoredReplica>, String> {
        let mut settled = Vec::new();
        for sim_node in self.context.used() {
            let node = sim_node.number + 1;
            let replicas = self.check_node(sim_node.number, None);
            for file in self.segment_files(sim_node.machine.world()) {
                if !replicas.iter().any(|replica| file.is_listed_by(replica)) {
                    return Err(format!("node {node} still has {}", file.path.display()));
                }
            }
            for replica in replicas {
                let stored = stored_offsets(&self.history.borrow(), &replica)
                    .map_err(|violation| format!("node {node}: {}", violation.detail))?;
                let expected = self.model(replica.log_start.0);
                if stored != expected {
                    let extra: Vec<_> =
                        stored.iter().filter(|offset| !expected.contains(offset)).take(5).collect();
                    let stored = stored.len();
                    let expected = expected.len();
                    let replica = describe(&replica);
                    return Err(format!(
                        "node {node} has {stored} records instead of {expected}, among them {extra:?}: \
                         {replica}"
                    ));
                }
                settled.push(replica);
            }
        }
        match settled.len() == self.context.plan.replicas.min(self.context.plan.nodes) {
            true => Ok(settled),
            false => Err(format!("the partition has {} replicas", settled.len())),
        }
    }

    async fn read_from_everywhere(&self) {
        let mut client = self.client("verifier");
        let mut rng = rng::stream(self.context.plan.seed, 0x9005);
        let (start, end) = (self.history.borrow().trim_requested, self.acked.get());
        let expected = self.model(start);
        for seek in 0..SEEKS {
            let from = if seek == 0 { start } else { rng.between(start, end - 1) };
            let expected = &expected[expected.partition_point(|offset| *offset < from)..];
            // Only the first consumer reads on to the end.
            let (to, bytes_max) = if seek == 0 { (end, 1 << 18) } else { (expected[0] + 1, 1) };
            let mut consumer = Consumer::at(from);
            for _ in 0..ATTEMPTS_MAX {
                if consumer.next < to {
                    self.fetch(&mut client, &mut consumer, bytes_max).await;
                }
            }
            if consumer.next < to {
                let what = format!("a consumer that starts at {from} stays at {} of {end}", consumer.next);
                return self.report(Invariant::ConsumersReachTheEnd, &what);
            }
            if !consumer.received().eq(expected.iter().copied().take_while(|offset| *offset < consumer.next))
            {
                let what = format!("a consumer that starts at {from} receives records that the disks lack");
                return self.report(Invariant::CompactionCompletes, &what);
            }
            let time = self.history.borrow().record(from).timestamp;
            let Some(log_start) = offset_of(&mut client, EARLIEST).await else { continue };
            let Some(found) = offset_of(&mut client, time).await else { continue };
            let is_match = |offset: &u64| self.history.borrow().record(*offset).timestamp >= time;
            let first = self.model(log_start).into_iter().find(is_match);
            self.count("lookups by time", 1);
            if found != first.unwrap_or(u64::MAX) {
                let what = format!("the lookup of time {time} returns offset {found} instead of {first:?}");
                return self.report(Invariant::SeekByTime, &what);
            }
        }
    }
}

/// A replica's batches that begin at or after an offset.
fn batches_from(replica: &StoredReplica, start: u64) -> Vec<&[u8]> {
    let batches = Batches::new(replica.batches.as_deref().unwrap_or_default());
    batches.filter(|batch| batch.base_offset().0 >= start).map(|batch| batch.bytes()).collect()
}
