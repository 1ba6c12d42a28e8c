//! The source of a node's [`RetentionPolicy`]. It collects the defaults and clocks of the other nodes,
//! notices when the defaults in force are lowered, and encodes what must survive a restart
//! (`engine/log/FORMAT.md`).

use super::announcements::{Announcement, Announcements, Mismatch};
use super::clocks::{Clocks, ClusterTime};
use super::policy::{Hold, Retention, RetentionPolicy};
use super::stored;
use flumen_model::node::limits::RETENTION_HOLD_MS;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Mono, NodeId, RaftGroupId, UnixMillis};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const STORED_VERSION: u32 = 1;

/// Announces a node's defaults to another node, and requests that node's clock.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DefaultsRequest {
    /// The sender's defaults.
    pub announcement: Announcement,
    /// A digest of all announcements that the sender knows.
    pub digest: u32,
}

/// The response to a [`DefaultsRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DefaultsResponse {
    /// The responder's wall clock.
    pub time: UnixMillis,
    /// All announcements that it knows; empty if the sender knows the same.
    pub announcements: Vec<Announcement>,
    /// Its holds, for a sender with a new data directory.
    pub holds: Vec<Hold>,
}

/// What survives a restart.
#[derive(Archive, Serialize, Deserialize)]
struct Stored {
    in_force: Option<Retention>,
    holds: Vec<Hold>,
    announcements: Vec<Announcement>,
}

/// One per node, on shard 0.
pub struct RetentionCoordinator {
    announcements: Announcements,
    clocks: Clocks,
    /// A majority has responded since the start, so the announcements are current.
    is_synced: bool,
    /// The defaults last in force; `None` in a new data directory.
    in_force: Option<Retention>,
    holds: Vec<Hold>,
}

impl RetentionCoordinator {
    /// For a data directory that was just formatted.
    pub fn new(own: Announcement) -> RetentionCoordinator {
        RetentionCoordinator {
            announcements: Announcements::new(own),
            clocks: Clocks::default(),
            is_synced: false,
            in_force: None,
            holds: Vec::new(),
        }
    }

    /// For an existing data directory, from what [`RetentionCoordinator::encode`] returned in the last run.
    /// If that is missing or corrupt, the last run is assumed to have had the built-in defaults.
    pub fn restore(own: Announcement, stored: &[u8]) -> RetentionCoordinator {
        let built_in = Some(Retention::of(&TopicSettings::default()));
        let unknown = Stored { in_force: built_in, holds: Vec::new(), announcements: Vec::new() };
        let Stored { in_force, holds, announcements } = decode(stored).unwrap_or(unknown);
        let mut restored = RetentionCoordinator { in_force, holds, ..RetentionCoordinator::new(own) };
        announcements.into_iter().for_each(|announcement| restored.announcements.merge(announcement));
        restored
    }

    /// The bytes to store. Zeros may be appended to them.
    pub fn encode(&self) -> Vec<u8> {
        let announcements = self.announcements.iter().cloned().collect();
        let stored = Stored { in_force: self.in_force, holds: self.holds.clone(), announcements };
        let body = rkyv::to_bytes::<Failure>(&stored).expect("serializing to memory cannot fail");
        stored::with_header(STORED_VERSION, &body)
    }

    /// The request to send to every other node.
    pub fn request(&self) -> DefaultsRequest {
        DefaultsRequest {
            announcement: self.announcements.own().clone(),
            digest: self.announcements.digest(),
        }
    }

    /// Changes whenever the known announcements do.
    pub fn digest(&self) -> u32 {
        self.announcements.digest()
    }

    /// Handles another node's request.
    pub fn respond(&mut self, request: DefaultsRequest, time: UnixMillis) -> DefaultsResponse {
        self.announcements.merge_direct(request.announcement);
        let differs = self.announcements.digest() != request.digest;
        let announcements = self.announcements.iter().filter(|_| differs).cloned().collect();
        DefaultsResponse { time, announcements, holds: self.holds.clone() }
    }

    /// Handles another node's response, received at `now`.
    pub fn on_response(&mut self, node: NodeId, response: DefaultsResponse, now: Mono) {
        self.clocks.record(node, response.time, now);
        response.announcements.into_iter().for_each(|announcement| self.announcements.merge(announcement));
        if self.in_force.is_none() {
            // This node must not delete what the others are holding.
            response.holds.into_iter().for_each(|hold| self.add_hold(hold));
        }
    }

    /// Computes the policy after a round of requests. `members` are the nodes of the cluster, none for a
    /// single node.
    pub fn update(
        &mut self,
        members: &BTreeSet<NodeId>,
        next_partition: RaftGroupId,
        now: Mono,
        local: UnixMillis,
    ) -> RetentionPolicy {
        self.announcements.retain(|node| members.contains(&node));
        self.clocks.retain(|node| members.contains(&node));
        let time = self.clocks.cluster_time(members.len(), now, local);
        self.is_synced |= time != ClusterTime::Unknown;
        if !self.is_synced {
            return RetentionPolicy::default();
        }
        let own = self.announcements.own();
        let mut policy =
            RetentionPolicy { defaults: own.retention, offsets_retention_ms: 0, time, ..Default::default() };
        for announcement in self.announcements.iter() {
            policy.defaults = policy.defaults.max(announcement.retention);
            policy.offsets_retention_ms = policy.offsets_retention_ms.max(announcement.offsets_retention_ms);
            policy.grace_ms = policy.grace_ms.max(announcement.grace_ms);
        }
        // A hold also ends without a majority of clocks: it may be delaying retention by size.
        let wall = time.for_expiry(now, local).unwrap_or(local);
        let latest = self.clocks.read(now).map(|(_, time)| time).fold(local, UnixMillis::max);
        policy.latest_clock_lead_ms = latest.0.saturating_sub(wall.0);
        let until = UnixMillis(wall.0.saturating_add(RETENTION_HOLD_MS));
        let previous = self.in_force.replace(policy.defaults);
        let previous = previous.filter(|previous| previous.max(policy.defaults) != policy.defaults);
        if let Some(previous) = previous {
            self.add_hold(Hold { previous, next_partition, until });
        }
        self.holds.retain(|hold| hold.until > wall);
        // The clock was far ahead when such a hold began.
        let too_long = |hold: &&mut Hold| hold.until.0 > until.0.saturating_add(RETENTION_HOLD_MS);
        self.holds.iter_mut().filter(too_long).for_each(|hold| hold.until = until);
        RetentionPolicy { holds: self.holds.clone(), ..policy }
    }

    fn add_hold(&mut self, hold: Hold) {
        match self.holds.iter_mut().find(|known| known.previous == hold.previous) {
            Some(known) => {
                known.next_partition = known.next_partition.max(hold.next_partition);
                known.until = known.until.max(hold.until);
            }
            None => self.holds.push(hold),
        }
    }

    /// The settings whose defaults differ between nodes.
    pub fn mismatches(&self) -> Vec<Mismatch> {
        self.announcements.mismatches()
    }

    /// How many milliseconds the clock of each responding node, this one included, is ahead of the cluster's
    /// median.
    pub fn clock_skews(&self, now: Mono, local: UnixMillis) -> BTreeMap<NodeId, i64> {
        let clocks: Vec<_> = self.clocks.read(now).chain([(self.announcements.own().node, local)]).collect();
        let mut times: Vec<_> = clocks.iter().map(|(_, time)| time.0).collect();
        times.sort_unstable();
        let median = times[(times.len() - 1) / 2];
        clocks.into_iter().map(|(node, time)| (node, time.0.saturating_sub(median))).collect()
    }
}

fn decode(bytes: &[u8]) -> Option<Stored> {
    rkyv::from_bytes::<Stored, Failure>(stored::body(STORED_VERSION, bytes)?).ok()
}
