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

/// The time for which each member of a share group counts as alive.
#[derive(Default)]
struct Liveness {
    members: BTreeMap<Member, Duration>,
    others: Duration,
}

impl Liveness {
    fn new(members: &[(String, u64)], others_ms: u64) -> Liveness {
        let members = members.iter().map(|(id, ms)| (Member::of_kafka_id(id), Duration::from_millis(*ms)));
        Liveness { members: members.collect(), others: Duration::from_millis(others_ms) }
    }

    fn of(&self, member: Member) -> Duration {
        self.members.get(&member).copied().unwrap_or(self.others)
    }
}

impl<B: IoBackend> ShardService<B> {
    /// Extends the inherited locks of this shard's partitions, until the shard stops.
    pub(crate) async fn keep_inherited_locks(self: Rc<Self>) {
        let backend = self.shard.backend();
        let shares = &self.shard.jobs().shares;
        // The coordinator's last response for each share group.
        let mut known: BTreeMap<Box<str>, Liveness> = BTreeMap::new();
        while let Some(inherited) = shares.wait_for_inherited_locks().await {
            let Ok(router) = self.router() else { return };
            let calls = Vec::from_iter(inherited.keys().map(|group| {
                backend.spawn(router.call_coordinator(ListLiveShareMembers { group: group.to_string() }))
            }));
            drop(router);

            let deadline = backend.now().plus(COORDINATOR_TIMEOUT);
            let mut earlier = std::mem::take(&mut known);
            for ((group, partitions), call) in inherited.into_iter().zip(calls) {
                let liveness = match timeout(backend, deadline.since(backend.now()), call).await {
                    Ok(Ok((members, others_ms))) => Liveness::new(&members, others_ms),
                    // A coordinator's outage says nothing about the workers, so they keep their locks.
                    _ => earlier.remove(&group).unwrap_or_default(),
                };
                for partition in partitions {
                    shares.extend_inherited_locks(&partition, &group, |member| liveness.of(member));
                }
                known.insert(group, liveness);
            }
            backend.sleep(INTERVAL).await;
        }
    }
}
