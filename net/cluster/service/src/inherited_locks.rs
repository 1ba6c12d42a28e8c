//! The extension of the locks that Kafka workers hold from an earlier leader of an ordered queue.
//!
//! Such a worker contacts the new leader only after it has run all jobs of its fetch, which can take longer than
//! one lock time. The earlier leader's lock keeper can no longer help, so the new leader extends the locks for as
//! long as the worker's heartbeats reach the coordinator.

use crate::ShardService;
use flumen_engine::groups::{ListLiveShareMembers, ShareMemberState, ShareMemberStatus};
use flumen_engine::shares::{DISCONNECT_GRACE, Liveness, Member};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::RaftGroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the coordinator in one round.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);
/// A member that stays connected for this long after leaving its group has not simply closed its client.
const OUTLIVES_AFTER: Duration = Duration::from_secs(8);

/// What the coordinator has said of one share group.
#[derive(Default)]
struct LiveMembers {
    members: BTreeMap<Member, ShareMemberStatus>,
    others_ms: u64,
    /// When each member was first seen to have left its group with its connection open.
    departed: BTreeMap<Member, Mono>,
    /// The ones that have stayed for [`OUTLIVES_AFTER`]. They count as alive until they rejoin, because their
    /// client closes an idle connection, and does not replace a broken one before its next poll.
    outliving: BTreeSet<Member>,
}

impl LiveMembers {
    fn update(&mut self, members: Vec<(String, ShareMemberStatus)>, others_ms: u64, now: Mono) {
        self.members = members.into_iter().map(|(id, status)| (Member::of_kafka_id(&id), status)).collect();
        self.others_ms = others_ms;
        let earlier = std::mem::take(&mut self.departed);
        for (member, status) in &self.members {
            if status.state != ShareMemberState::LeftButConnected {
                self.outliving.remove(member);
                continue;
            }
            let since = earlier.get(member).copied().unwrap_or(now);
            self.departed.insert(*member, since);
            if now.since(since) > OUTLIVES_AFTER {
                self.outliving.insert(*member);
            }
        }
    }

    fn liveness(&self, member: Member, partition: RaftGroupId) -> Liveness {
        if self.outliving.contains(&member) {
            return Liveness { alive_for: DISCONNECT_GRACE, will_return: true, has_left: true };
        }
        let status = self.members.get(&member);
        Liveness {
            alive_for: Duration::from_millis(status.map_or(self.others_ms, |status| status.alive_ms)),
            will_return: !status.is_some_and(|status| status.state.lacks(partition)),
            has_left: self.departed.contains_key(&member),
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
        loop {
            let waits_since = backend.now();
            let Some(inherited) = shares.wait_for_inherited_locks().await else { return };
            // Moving the leaderships away is the remedy for an outliving member that has exited.
            if backend.now().since(waits_since) > INTERVAL {
                known.clear();
            }
            let Ok(router) = self.router() else { return };
            let calls = Vec::from_iter(inherited.keys().map(|group| {
                backend.spawn(router.call_coordinator(ListLiveShareMembers { group: group.to_string() }))
            }));
            drop(router);

            let deadline = backend.now().plus(COORDINATOR_TIMEOUT);
            let mut earlier = std::mem::take(&mut known);
            for ((group, partitions), call) in inherited.into_iter().zip(calls) {
                let mut live = earlier.remove(&group).unwrap_or_default();
                // A coordinator's outage says nothing about the workers, so they keep their locks.
                if let Ok(Ok((members, others_ms))) =
                    timeout(backend, deadline.since(backend.now()), call).await
                {
                    live.update(members, others_ms, backend.now());
                }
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
