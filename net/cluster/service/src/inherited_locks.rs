//! The extension of the locks that Kafka workers hold from an earlier leader of an ordered queue.
//!
//! Such a worker contacts the new leader only after it has run all jobs of its fetch, which can take longer than
//! one lock time. The earlier leader's lock keeper can no longer help, so the new leader extends the locks for as
//! long as the worker's heartbeats reach the coordinator.

use crate::ShardService;
use flumen_engine::groups::ListLiveShareMembers;
use flumen_engine::shares::Member;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the coordinator in one round.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);

impl<B: IoBackend> ShardService<B> {
    /// Extends the inherited locks of this shard's partitions, until the shard stops.
    pub(crate) async fn keep_inherited_locks(self: Rc<Self>) {
        let backend = self.shard.backend();
        let shares = &self.shard.jobs().shares;
        // The coordinator's last response for each share group.
        let mut known: BTreeMap<Box<str>, BTreeMap<Member, Duration>> = BTreeMap::new();
        while let Some(inherited) = shares.with_inherited_locks().await {
            let Ok(router) = self.router() else { return };
            let calls = Vec::from_iter(inherited.keys().map(|group| {
                backend.spawn(router.call_coordinator(ListLiveShareMembers { group: group.to_string() }))
            }));
            drop(router);

            let deadline = backend.now().plus(COORDINATOR_TIMEOUT);
            let mut earlier = std::mem::take(&mut known);
            for ((group, partitions), call) in inherited.into_iter().zip(calls) {
                let alive_for = match timeout(backend, deadline.since(backend.now()), call).await {
                    Ok(Ok(members)) => members.iter().map(time_of_member).collect(),
                    // A coordinator's outage says nothing about the workers, so they keep their locks.
                    _ => earlier.remove(&group).unwrap_or_default(),
                };
                for partition in partitions {
                    shares.extend_inherited_locks(&partition, &group, &alive_for);
                }
                known.insert(group, alive_for);
            }
            backend.sleep(INTERVAL).await;
        }
    }
}

fn time_of_member((id, alive_ms): &(String, u64)) -> (Member, Duration) {
    (Member::of_kafka_id(id), Duration::from_millis(*alive_ms))
}
