//! The extension of the locks that Kafka workers hold from an earlier leader of an ordered queue.
//!
//! Such a worker contacts the new leader only after it has run all jobs of its fetch, which can take longer than
//! one lock time. The earlier leader's lock keeper can no longer help, so the new leader extends the locks for as
//! long as the worker's heartbeats reach the coordinator.

use crate::ShardService;
use flumen_engine::groups::{ListLiveShareMembers, ShareMemberState, ShareMemberStatus};
use flumen_engine::shares::{Liveness, Member};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::RaftGroupId;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the coordinator in one round.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);

/// The coordinator's response for one share group.
#[derive(Default)]
struct LiveMembers {
    members: BTreeMap<Member, ShareMemberStatus>,
    others_ms: u64,
}

impl LiveMembers {
    fn new(members: Vec<(String, ShareMemberStatus)>, others_ms: u64) -> LiveMembers {
        let members = members.into_iter().map(|(id, status)| (Member::of_kafka_id(&id), status));
        LiveMembers { members: members.collect(), others_ms }
    }

    fn liveness(&self, member: Member, partition: RaftGroupId) -> Liveness {
        let status = self.members.get(&member);
        Liveness {
            alive_for: Duration::from_millis(status.map_or(self.others_ms, |status| status.alive_ms)),
            will_return: !status.is_some_and(|status| status.state.lacks(partition)),
            has_left: status.is_some_and(|status| status.state == ShareMemberState::LeftButConnected),
        }
    }
}

impl<B: IoBackend> ShardService<B> {
    /// Extends the inherited locks of this shard's partitions, until the shard stops.
    pub(crate) async fn keep_inherited_locks(self: Rc<Self>) {
        let backend = self.shard.backend();
        let shares = &self.shard.jobs().shares;
        // The coordinator's last response for each share group.
        let mut known: BTreeMap<Box<str>, LiveMembers> = BTreeMap::new();
        while let Some(inherited) = shares.wait_for_inherited_locks().await {
            let Ok(router) = self.router() else { return };
            let calls = Vec::from_iter(inherited.keys().map(|group| {
                backend.spawn(router.call_coordinator(ListLiveShareMembers { group: group.to_string() }))
            }));
            drop(router);

            let deadline = backend.now().plus(COORDINATOR_TIMEOUT);
            let mut earlier = std::mem::take(&mut known);
            for ((group, partitions), call) in inherited.into_iter().zip(calls) {
                let live = match timeout(backend, deadline.since(backend.now()), call).await {
                    Ok(Ok((members, others_ms))) => LiveMembers::new(members, others_ms),
                    // A coordinator's outage says nothing about the workers, so they keep their locks.
                    _ => earlier.remove(&group).unwrap_or_default(),
                };
                for partition in partitions {
                    let liveness = |member| live.liveness(member, partition.raft_group());
                    shares.extend_inherited_locks(&partition, &group, liveness);
                }
                known.insert(group, live);
            }
            backend.sleep(INTERVAL).await;
        }
    }
}
