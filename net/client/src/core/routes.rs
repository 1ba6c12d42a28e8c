//! The metadata cache: topics and the leaders of their partitions. It tracks only the topics in use, and
//! never replaces a leader with an older one. The session does the fetching.

use crate::core::link::{BOOTSTRAP, Endpoint};
use crate::core::moment::Moment;
use flumen_model::{Code, Error, NodeId, PartitionNumber, RaftGroupId, ShardId, TopicId};
use flumen_wire::{Leader, MetadataReply, NodeRoute, RoutesReply};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The cached metadata of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    /// Its name.
    pub(crate) name: Arc<str>,
    /// Its id.
    pub(crate) id: TopicId,
    /// The Raft group of each partition, in order.
    pub(crate) partitions: Vec<RaftGroupId>,
}

impl Topic {
    /// The Raft group of a partition.
    pub(crate) fn raft_group(&self, number: PartitionNumber) -> Option<RaftGroupId> {
        self.partitions.get(number.0 as usize).copied()
    }
}

/// The result of a topic lookup.
#[derive(Debug)]
pub(crate) enum Lookup<'a> {
    /// The topic.
    Known(&'a Topic),
    /// The latest refresh found no such topic.
    Absent,
    /// The topic is not cached; the next refresh requests it.
    Pending,
}

/// The leader of a partition, with its epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KnownLeader {
    place: Option<Endpoint>,
    epoch: u32,
}

impl KnownLeader {
    fn of(leader: &Leader) -> KnownLeader {
        let place = leader.node.map(|node| Endpoint { node, shard: leader.shard });
        KnownLeader { place, epoch: leader.epoch }
    }

    /// This leader's node, if `next` is on another.
    fn replaced_by(self, next: KnownLeader) -> Option<NodeId> {
        let (old, new) = (self.place?.node, next.place?.node);
        (old != new).then_some(old)
    }

    /// Merges an update into the cached leader. A node that lags or is partitioned reports an older leader or
    /// none, which is ignored.
    fn or_newer(self, update: KnownLeader) -> KnownLeader {
        let is_proxy = update.place.is_some_and(|place| place.node == BOOTSTRAP);
        let is_older = update.place.is_none() || update.epoch < self.epoch;
        if self.place.is_some() && is_older && !is_proxy { self } else { update }
    }
}

/// A metadata response, independent of the protocol version.
#[derive(Debug)]
pub(crate) struct MetadataUpdate {
    source: Option<NodeId>,
    nodes: BTreeMap<NodeId, Arc<str>>,
    topics: Vec<(Topic, Vec<KnownLeader>)>,
}

impl MetadataUpdate {
    /// The id of the responding node, if the response has one.
    pub(crate) fn source(&self) -> Option<NodeId> {
        self.source
    }

    /// The advertised addresses of the nodes.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes.values()
    }
}

impl From<MetadataReply> for MetadataUpdate {
    /// In protocol version 1, the bootstrap node serves every partition.
    fn from(reply: MetadataReply) -> MetadataUpdate {
        let topics = reply.topics.into_iter().map(|topic| {
            let known = |shard| KnownLeader { place: Some(Endpoint::bootstrap(shard)), epoch: 0 };
            let leaders = topic.partitions.iter().map(|partition| known(partition.shard)).collect();
            let partitions = topic.partitions.iter().map(|partition| partition.group).collect();
            (Topic { name: topic.name.into(), id: topic.id, partitions }, leaders)
        });
        MetadataUpdate { source: None, nodes: BTreeMap::new(), topics: topics.collect() }
    }
}

impl From<RoutesReply> for MetadataUpdate {
    fn from(reply: RoutesReply) -> MetadataUpdate {
        let address = |NodeRoute { node, host, port }: NodeRoute| match host.contains(':') {
            true => (node, format!("[{host}]:{port}").into()),
            false => (node, format!("{host}:{port}").into()),
        };
        let topics = reply.topics.into_iter().map(|topic| {
            let leaders = topic.partitions.iter().map(KnownLeader::of).collect();
            let partitions = topic.partitions.iter().map(|leader| leader.group).collect();
            (Topic { name: topic.name.into(), id: topic.id, partitions }, leaders)
        });
        let nodes = reply.nodes.into_iter().map(address).collect();
        MetadataUpdate { source: Some(reply.node), nodes, topics: topics.collect() }
    }
}

/// The metadata cache.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    topics: BTreeMap<Arc<str>, Topic>,
    absent: BTreeSet<Arc<str>>,
    interest: BTreeSet<Arc<str>>,
    leaders: BTreeMap<RaftGroupId, KnownLeader>,
    /// The nodes' advertised addresses; empty for a standalone node.
    nodes: BTreeMap<NodeId, Arc<str>>,
    /// The id of the bootstrap node.
    bootstrap_node: Option<NodeId>,
    /// The nodes that lead a partition according to the last response.
    named: BTreeSet<NodeId>,
    /// The partitions for which the bootstrap node reported no leader.
    leaderless: BTreeSet<RaftGroupId>,
    /// The first partition without a leader, as an error.
    missing_leader: Option<Error>,
    /// The nodes that have lost a leadership, until the session takes them.
    former_leaders: BTreeSet<NodeId>,
    /// The cache may be stale.
    stale: bool,
    /// A requested topic is missing from the cache.
    is_incomplete: bool,
    /// The earliest time of the next refresh, so that errors do not flood the node with requests.
    not_before: Moment,
    /// The earliest time of the next refresh of missing topics.
    incomplete_not_before: Moment,
}

impl Routes {
    /// Looks up a topic, and schedules a refresh if it is not cached.
    pub(crate) fn topic(&mut self, name: &str) -> Lookup<'_> {
        if self.absent.contains(name) {
            return Lookup::Absent;
        }
        if !self.topics.contains_key(name) {
            self.interest.insert(name.into());
            self.is_incomplete = true;
            return Lookup::Pending;
        }
        Lookup::Known(&self.topics[name])
    }

    /// Looks up a topic without scheduling a refresh.
    pub(crate) fn known(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    /// Whether a Raft group belongs to a cached topic.
    pub(crate) fn has(&self, raft_group: RaftGroupId) -> bool {
        self.leaders.contains_key(&raft_group)
    }

    /// The endpoint of a partition's leader. The bootstrap node is reached over the existing bootstrap
    /// connection, and so is a node without an advertised address.
    pub(crate) fn endpoint(&self, raft_group: RaftGroupId) -> Option<Endpoint> {
        let place = self.leaders.get(&raft_group)?.place?;
        let is_bootstrap = self.bootstrap_node == Some(place.node) && place.shard == ShardId(0);
        let is_known = self.nodes.contains_key(&place.node);
        Some(if is_bootstrap || !is_known { Endpoint::bootstrap(place.shard) } else { place })
    }

    /// Whether the bootstrap node knows a leader of a partition.
    pub(crate) fn has_leader(&self, raft_group: RaftGroupId) -> bool {
        !self.leaderless.contains(&raft_group)
    }

    /// A node's advertised address, if any.
    pub(crate) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.nodes.get(&node).cloned()
    }

    /// Whether a node led any partition according to the last response.
    pub(crate) fn is_named(&self, node: NodeId) -> bool {
        self.named.contains(&node)
    }

    /// Whether the bootstrap node serves a partition in use, according to its last response.
    pub(crate) fn bootstrap_node_leads(&self) -> bool {
        self.is_named(self.bootstrap_node.unwrap_or(BOOTSTRAP))
    }

    pub(crate) fn bootstrap_node(&self) -> Option<NodeId> {
        self.bootstrap_node
    }

    /// Whether the records of any partition use a connection to the bootstrap node.
    pub(crate) fn uses_bootstrap_link(&self) -> bool {
        self.leaders
            .keys()
            .filter_map(|raft_group| self.endpoint(*raft_group))
            .any(|place| place.node == BOOTSTRAP)
    }

    /// Whether the bootstrap node has led a partition and knows no successor, as when it is cut off from its
    /// peers.
    pub(crate) fn has_bootstrap_node_stepped_down(&self) -> bool {
        let mut former = self.leaderless.iter().filter_map(|raft_group| self.leaders.get(raft_group)?.place);
        former.any(|place| Some(place.node) == self.bootstrap_node)
    }

    pub(crate) fn take_former_leader(&mut self) -> Option<NodeId> {
        self.former_leaders.pop_first()
    }

    /// The topics in use.
    pub(crate) fn topic_names(&self) -> Vec<String> {
        self.interest.iter().map(|name| name.to_string()).collect()
    }

    /// A partition in use for which the bootstrap node knows no leader.
    pub(crate) fn missing_leader(&self) -> Option<&Error> {
        self.missing_leader.as_ref()
    }

    fn describe_missing_leader(&mut self) {
        self.missing_leader = self.leaderless.first().and_then(|raft_group| {
            let (name, number) = self.topics.values().find_map(|topic| {
                Some((&topic.name, topic.partitions.iter().position(|one| one == raft_group)?))
            })?;
            Some(Error::new(Code::NotReady, format!("partition {name}/{number} has no leader")))
        });
    }

    /// Marks the cache as stale.
    pub(crate) fn invalidate(&mut self) {
        self.stale = true;
    }

    /// Forgets the leader epochs of an unreachable node, so that the next update is accepted even from a node
    /// that knows no epochs.
    pub(crate) fn lost(&mut self, node: NodeId) {
        let led =
            self.leaders.values_mut().filter(|known| known.place.is_some_and(|place| place.node == node));
        led.for_each(|known| known.epoch = 0);
        self.stale = true;
    }

    /// Records a failover to another bootstrap node.
    pub(crate) fn change_bootstrap_node(&mut self) {
        self.bootstrap_node = None;
        self.stale = true;
    }

    /// Routes everything through the bootstrap node, which proxies requests to the leaders.
    pub(crate) fn use_proxy(&mut self) {
        self.nodes.clear();
        self.change_bootstrap_node();
    }

    /// Clears the cache, because the address now belongs to another cluster.
    pub(crate) fn forget_all(&mut self) {
        self.topics.clear();
        self.leaders.clear();
        self.absent.clear();
        self.use_proxy();
        self.is_incomplete = true;
    }

    /// The topics for the next refresh; `None` while no refresh is due.
    pub(crate) fn due(&self, now: Moment) -> Option<Vec<String>> {
        let is_due = self.due_at().is_some_and(|at| now >= at);
        is_due.then(|| self.topic_names())
    }

    /// When the next refresh is due.
    pub(crate) fn due_at(&self) -> Option<Moment> {
        let at = match (self.is_incomplete, self.stale) {
            (true, _) => self.incomplete_not_before,
            (false, true) => self.not_before,
            (false, false) => return None,
        };
        (!self.interest.is_empty()).then_some(at)
    }

    /// Records the start of a refresh. The next one starts no earlier than `next`, or `soon` if a topic is
    /// missing.
    pub(crate) fn refreshing(&mut self, soon: Moment, next: Moment) {
        self.stale = false;
        self.is_incomplete = false;
        self.incomplete_not_before = soon;
        self.not_before = next;
    }

    /// Records a failed refresh; the next one starts no earlier than `next`.
    pub(crate) fn refresh_failed(&mut self, next: Moment) {
        self.stale = true;
        self.incomplete_not_before = next;
        self.not_before = next;
    }

    /// Applies the response to a refresh of the `requested` topics. An absent topic is requested again by its
    /// next lookup, since it may be created at any time.
    pub(crate) fn learn(&mut self, requested: &[String], update: MetadataUpdate) {
        self.topics.retain(|name, _| !requested.iter().any(|one| **one == **name));
        let mut fresh = BTreeMap::new();
        for (topic, leaders) in update.topics {
            fresh.extend(topic.partitions.iter().copied().zip(leaders));
            self.topics.insert(topic.name.clone(), topic);
        }
        for name in requested {
            if !self.topics.contains_key(name.as_str()) {
                self.interest.remove(name.as_str());
                self.absent.insert(name.as_str().into());
            }
        }
        self.named = fresh.values().filter_map(|cached| Some(cached.place?.node)).collect();
        self.leaderless = fresh
            .iter()
            .filter(|(_, cached)| cached.place.is_none())
            .map(|(raft_group, _)| *raft_group)
            .collect();
        self.describe_missing_leader();
        let known = std::mem::take(&mut self.leaders);
        for raft_group in self.topics.values().flat_map(|topic| &topic.partitions) {
            let before = known.get(raft_group).copied().unwrap_or_default();
            let cached = fresh.get(raft_group).map_or(before, |update| before.or_newer(*update));
            self.former_leaders.extend(before.replaced_by(cached));
            self.leaders.insert(*raft_group, cached);
        }
        self.bootstrap_node = update.source;
        self.nodes = update.nodes;
    }

    /// Applies leader changes. Returns false if nothing changed.
    pub(crate) fn update_leaders(&mut self, leaders: &[Leader]) -> bool {
        let mut is_new = false;
        let leaderless = self.leaderless.len();
        for leader in leaders {
            if let Some(node) = leader.node.filter(|_| self.leaderless.remove(&leader.group)) {
                self.named.insert(node);
            }
            let Some(known) = self.leaders.get_mut(&leader.group) else { continue };
            let now = known.or_newer(KnownLeader::of(leader));
            is_new |= now != *known;
            self.former_leaders.extend(known.replaced_by(now));
            *known = now;
            // The node may have joined after the last refresh.
            self.stale |=
                leader.node.is_some_and(|node| !self.nodes.is_empty() && !self.nodes.contains_key(&node));
        }
        if self.leaderless.len() < leaderless {
            self.describe_missing_leader();
        }
        is_new
    }

    /// Forgets absent topics after one round of lookups, since they may be created at any time.
    pub(crate) fn forget_absent(&mut self) {
        self.absent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_wire::{PartitionMetadata, TopicMetadata, TopicRoutes};

    const RAFT_GROUP: RaftGroupId = RaftGroupId(16);

    fn reply(names: &[(&str, u64, u16)]) -> MetadataUpdate {
        let topic = |&(name, raft_group, shard): &(&str, u64, u16)| TopicMetadata {
            name: name.to_string(),
            id: TopicId::from_random(u128::from(raft_group)),
            internal: false,
            settings: Vec::new(),
            partitions: vec![PartitionMetadata {
                group: RaftGroupId(raft_group),
                shard: ShardId(shard),
                leader_epoch: 1,
            }],
        };
        MetadataReply { metadata_version: 1, topics: names.iter().map(topic).collect() }.into()
    }

    fn leader(node: u32, shard: u16, epoch: u32) -> Leader {
        Leader { group: RAFT_GROUP, node: (node > 0).then_some(NodeId(node)), shard: ShardId(shard), epoch }
    }

    /// A response from node 1 of three.
    fn update(leader: Leader) -> MetadataUpdate {
        let route = |node| NodeRoute { node: NodeId(node), host: format!("::{node}"), port: 9644 };
        let topic = TopicRoutes { name: "a".into(), id: TopicId::from_random(1), partitions: vec![leader] };
        RoutesReply { node: NodeId(1), nodes: (1..=3).map(route).collect(), topics: vec![topic] }.into()
    }

    fn cache_with(update: MetadataUpdate) -> Routes {
        let mut routes = Routes::default();
        routes.topic("a");
        routes.learn(&["a".to_string()], update);
        routes
    }

    #[test]
    fn a_topic_is_requested_once_and_then_cached() {
        let mut routes = Routes::default();
        assert!(matches!(routes.topic("a"), Lookup::Pending));
        let requested = routes.due(Moment::default()).unwrap();
        routes.refreshing(Moment::default(), Moment::default());
        assert_eq!((requested.as_slice(), routes.due(Moment::default())), (&["a".to_string()][..], None));
        routes.learn(&requested, reply(&[("a", 16, 1)]));
        assert!(
            matches!(routes.topic("a"), Lookup::Known(topic) if topic.raft_group(PartitionNumber(0)) == Some(RAFT_GROUP))
        );
        assert_eq!(routes.endpoint(RAFT_GROUP), Some(Endpoint::bootstrap(ShardId(1))));
    }

    #[test]
    fn an_absent_topic_is_not_cached() {
        let mut routes = cache_with(reply(&[]));
        assert!(matches!(routes.topic("a"), Lookup::Absent));
        routes.forget_absent();
        assert!(matches!(routes.topic("a"), Lookup::Pending));
    }

    #[test]
    fn a_deleted_topic_loses_its_routes() {
        let mut routes = cache_with(reply(&[("a", 16, 1)]));
        routes.learn(&["a".to_string()], reply(&[]));
        assert_eq!((routes.endpoint(RAFT_GROUP), routes.has(RAFT_GROUP)), (None, false));
    }

    #[test]
    fn a_leader_is_never_replaced_by_an_older_one_or_by_none() {
        let mut routes = cache_with(update(leader(2, 1, 5)));
        let second = Some(Endpoint { node: NodeId(2), shard: ShardId(1) });
        for old in [leader(3, 0, 4), leader(0, 0, 9)] {
            assert!(!routes.update_leaders(std::slice::from_ref(&old)));
            routes.learn(&["a".to_string()], update(old));
            assert_eq!(routes.endpoint(RAFT_GROUP), second);
        }
        assert!(routes.update_leaders(&[leader(3, 0, 6)]));
        assert_eq!(routes.endpoint(RAFT_GROUP), Some(Endpoint { node: NodeId(3), shard: ShardId(0) }));
        assert_eq!(routes.address(NodeId(3)).as_deref(), Some("[::3]:9644"));
    }

    #[test]
    fn after_a_leader_is_lost_any_update_is_accepted() {
        let mut routes = cache_with(update(leader(2, 1, 5)));
        routes.lost(NodeId(3));
        assert!(!routes.update_leaders(&[leader(3, 0, 0)]));
        routes.lost(NodeId(2));
        assert!(routes.update_leaders(&[leader(3, 0, 0)]), "a node without a replica knows no epoch");
    }

    #[test]
    fn the_bootstrap_node_needs_no_second_connection() {
        let mut routes = cache_with(update(leader(1, 0, 5)));
        assert_eq!(routes.endpoint(RAFT_GROUP), Some(Endpoint::bootstrap(ShardId(0))));
        routes.change_bootstrap_node();
        assert_eq!(routes.endpoint(RAFT_GROUP), Some(Endpoint { node: NodeId(1), shard: ShardId(0) }));
        routes.use_proxy();
        assert_eq!(
            routes.endpoint(RAFT_GROUP),
            Some(Endpoint::bootstrap(ShardId(0))),
            "the bootstrap node proxies"
        );
    }
}
