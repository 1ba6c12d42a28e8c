//! The extension of the locks that Kafka workers hold from an earlier leader of an ordered queue.
//!
//! Such a worker contacts the new leader only after it has run all jobs of its fetch, which can take longer than
//! one lock time. The earlier leader's lock keeper can no longer help, so the new leader extends the locks for as
//! long as the worker's heartbeats reach the coordinator.

use crate::ShardService;
use flumen_engine::groups::{HeartbeatOutage, ListLiveShareMembers, ShareMemberState, ShareMemberStatus};
use flumen_engine::shares::{Contact, Liveness, Member};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::RaftGroupId;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the coordinator in one round.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);
/// A member whose heartbeats have just ended counts as exited for this long after the last.
const EXITED_FOR: Duration = Duration::from_secs(15);
/// A heartbeat this long after a node's failure shows that the worker has not been cut off by it.
const OUTAGE_SETTLES_WITHIN: Duration = Duration::from_secs(2);

/// What the coordinator has said of one share group.
#[derive(Default)]
struct LiveMembers {
    members: BTreeMap<Member, ShareMemberStatus>,
    outage: HeartbeatOutage,
    /// The last heartbeat of each member whose disappearance means that it has exited.
    heartbeats: BTreeMap<Member, Mono>,
}

impl LiveMembers {
    fn update(&mut self, members: Vec<(String, ShareMemberStatus)>, outage: HeartbeatOutage, now: Mono) {
        self.members = members.into_iter().map(|(id, status)| (Member::of_kafka_id(&id), status)).collect();
        self.outage = outage;
        let in_group = self.members.iter().filter(|(_, status)| status.state.is_in_group());
        let sent_at = |status: &ShareMemberStatus| {
            Mono(now.0.saturating_sub(status.silent_ms.saturating_mul(1_000_000)))
        };
        self.heartbeats.extend(in_group.map(|(member, status)| (*member, sent_at(status))));
        let since_outage = outage.began_ms_ago.map(Duration::from_millis);
        let age_max = since_outage.map_or(EXITED_FOR, |since| since.saturating_sub(OUTAGE_SETTLES_WITHIN));
        // One that has left sends none, and its node reports its exit.
        let has_left =
            |member: &Member| self.members.get(member).is_some_and(|status| !status.state.is_in_group());
        self.heartbeats.retain(|member, at| now.since(*at) < age_max && !has_left(member));
    }

    fn liveness(&self, member: Member, partition: RaftGroupId) -> Liveness {
        let status = self.members.get(&member);
        let alive_ms = status.map_or(0, |status| status.alive_ms).max(self.outage.rejoin_ms);
        Liveness {
            alive_for: Duration::from_millis(alive_ms),
            silent_for: Duration::from_millis(status.map_or(0, |status| status.silent_ms)),
            will_return: !status.is_some_and(|status| status.state.lacks(partition)),
            contact: match status {
                Some(status) if status.state.is_in_group() => Contact::InGroup,
                Some(status) if status.state == ShareMemberState::Left => Contact::Exited,
                Some(_) => Contact::Departed,
                None if self.heartbeats.contains_key(&member) => Contact::Exited,
                None => Contact::Unreachable,
            },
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
            // The responses from before a wait are outdated.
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
                if let Ok(Ok((members, outage))) = timeout(backend, deadline.since(backend.now()), call).await
                {
                    live.update(members, outage, backend.now());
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
