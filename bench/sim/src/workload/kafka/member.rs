//! A consumer group member: it joins, consumes its assignment, commits and heartbeats. In some incarnations
//! it also crashes, leaves, stops heartbeating, or commits with stale credentials.

use super::Catalog;
use super::membership::Membership;
use super::session::FetchSession;
use crate::oracle::{Credentials, PartitionKey, PartitionName};
use crate::plan::Plan;
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::{Dialect, KafkaClient};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The group of all members.
pub(super) const GROUP: &str = "readers";
/// The session timeout.
pub(super) const SESSION: Duration = Duration::from_secs(3);
/// The heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(700);

/// How far the group has consumed during this node incarnation.
pub(crate) type Progress = Arc<Mutex<BTreeMap<PartitionKey, u64>>>;

/// A member's state across node incarnations. The lock is never contended: everything runs on one thread.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(super) number: u32,
    dialect: Dialect,
    pub(super) instance: Option<String>,
    kept: Arc<Mutex<ClientState>>,
    pub(super) progress: Progress,
}

#[derive(Debug, Default)]
pub(super) struct ClientState {
    /// The member id from the coordinator; empty before the first join.
    pub(super) id: String,
    /// The current membership, once the assignment has arrived.
    pub(super) membership: Option<Membership>,
    /// The previous credentials and offsets, for stale commits.
    former: Option<(Credentials, Vec<(PartitionName, u64)>)>,
}

impl Member {
    /// The first member uses librdkafka's API versions and the others the Java client's. The second member is
    /// static.
    pub(crate) fn new(one: u8, number: u32, progress: &Progress) -> Member {
        Member {
            number,
            dialect: if one == 0 { Dialect::Librdkafka } else { Dialect::Java },
            instance: (one == 1).then(|| "static".to_string()),
            kept: Arc::default(),
            progress: progress.clone(),
        }
    }

    pub(crate) fn start(&self, backend: &MemBackend, shared: &Shared, incarnation: u64) -> MemberTask {
        let plan: Plan = shared.lock().plan.clone();
        let mut rng = rng::stream(plan.seed, (incarnation << 8) + u64::from(self.number));
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).clear();
        MemberTask {
            own: self.clone(),
            backend: backend.clone(),
            shared: shared.clone(),
            coordinator: KafkaClient::new(backend, &plan, "member", self.dialect, self.number),
            broker: KafkaClient::new(backend, &plan, "member", self.dialect, self.number),
            session: FetchSession::default(),
            bytes_max: rng.skewed(1, 1 << 20) as i32,
            catalog: Catalog::default(),
            next_heartbeat: 0,
            has_returned: self.lock().membership.is_some(),
            is_disruptive: rng.one_in(2),
            rng,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ClientState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A member's task during one node incarnation.
pub(crate) struct MemberTask {
    pub(super) own: Member,
    pub(super) backend: MemBackend,
    pub(super) shared: Shared,
    /// Group requests have their own connection, as in real clients.
    pub(super) coordinator: KafkaClient,
    pub(super) broker: KafkaClient,
    pub(super) session: FetchSession,
    /// The fetch size limit per partition.
    pub(super) bytes_max: i32,
    pub(super) catalog: Catalog,
    next_heartbeat: u64,
    is_disruptive: bool,
    /// The member belongs to a generation from an earlier incarnation, and has not contacted the node since.
    pub(super) has_returned: bool,
    pub(super) rng: Rng,
}

impl MemberTask {
    pub(crate) async fn run(&mut self) {
        while self.shared.step() {
            self.heartbeat_if_due().await;
            if self.own.lock().membership.is_none() {
                self.join().await;
            } else {
                match self.rng.below(60) {
                    0 if self.is_disruptive => self.die(),
                    1 if self.is_disruptive => self.leave().await,
                    2 if self.is_disruptive => self.stop_heartbeating().await,
                    3..=4 => self.commit_as_former_member().await,
                    5..=6 => self.watch().await,
                    7..=14 => self.commit().await,
                    _ => self.read().await,
                }
            }
            let wait = self.rng.skewed(1, 60);
            self.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Consumes until the group has reached the end of every partition, which it must once faults have ended.
    pub(crate) async fn catch_up(&mut self, within: Duration) {
        let mut until = self.backend.now().plus(within);
        let mut behind = self.behind();
        while !behind.is_empty() && !self.shared.is_over() {
            if self.backend.now() >= until {
                return self.shared.lock().oracle.final_progress(GROUP, Some(behind.join(", ")));
            }
            self.heartbeat_if_due().await;
            if self.own.lock().membership.is_none() {
                self.join().await;
            } else {
                self.watch().await;
                self.read().await;
            }
            self.backend.sleep(Duration::from_millis(50)).await;
            let now_behind = self.behind();
            if now_behind != behind {
                until = self.backend.now().plus(within);
                behind = now_behind;
            }
        }
        self.shared.count("members that reached the end of all partitions", 1);
    }

    /// Describes what the group has not consumed yet.
    fn behind(&self) -> Vec<String> {
        let mut behind = Vec::new();
        if self.own.lock().membership.is_none() {
            behind.push(format!("client {} is not a member", self.own.number));
        }
        let read = self.own.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let sim = self.shared.lock();
        for key in sim.oracle.topics.live().flat_map(|run| run.keys()) {
            let part = sim.oracle.topics.part(key);
            let at = read.get(&key).copied();
            if !part.corrupt && at.unwrap_or(0) < part.end {
                behind.push(format!("{key} is read to {at:?} of {}", part.end));
            }
        }
        behind
    }

    async fn heartbeat_if_due(&mut self) {
        let now = self.backend.now();
        if now.0 >= self.next_heartbeat {
            self.next_heartbeat = now.plus(HEARTBEAT_INTERVAL).0;
            self.heartbeat().await;
        }
    }

    /// Refreshes the metadata, and rejoins if the set of partitions has changed.
    async fn watch(&mut self) {
        self.refresh_metadata().await;
        let seen = self.own.lock().membership.as_ref().map(|membership| membership.seen.clone());
        if seen.is_some_and(|seen| seen != self.catalog.as_text()) {
            self.shared.count("members that saw the partitions change", 1);
            self.commit().await;
            self.join().await;
        }
    }

    pub(super) async fn refresh_metadata(&mut self) {
        if let Some(catalog) = Catalog::fetch(&mut self.broker, &self.backend, &self.shared).await {
            self.catalog = catalog;
        }
    }

    /// Ends the membership and keeps its credentials for stale commits.
    pub(super) fn end_membership(&mut self) {
        let mut kept = self.own.lock();
        if let Some(membership) = kept.membership.take() {
            kept.former = Some((membership.by.clone(), membership.offsets()));
        }
    }

    /// Simulates a crash and restart of the client, without LeaveGroup.
    fn die(&mut self) {
        self.shared.count("members that died", 1);
        self.end_membership();
        self.own.lock().id.clear();
    }

    async fn stop_heartbeating(&mut self) {
        self.shared.count("members that fell silent", 1);
        let wait = self.rng.skewed(100, 2_000);
        self.backend.sleep(SESSION + Duration::from_millis(wait)).await;
    }

    /// Commits with the credentials of the previous membership.
    async fn commit_as_former_member(&mut self) {
        let former = self.own.lock().former.clone();
        let Some((by, offsets)) = former.filter(|(_, offsets)| !offsets.is_empty()) else { return };
        let code = self.commit_as(&by, &offsets).await;
        self.shared.count(&format!("commits of former members: {code:?}"), 1);
    }
}
