//! The brokers and partition leaders as advertised to the clients of one listener. A standalone node appears
//! as one broker, or as one per core. In a cluster, each online node is one broker.

use crate::setup::{Broker, Setup};
use flumen_engine::metadata::{MetadataView, Partition, Topic};
use flumen_kafka::messages::BrokerId;
use flumen_kafka::{CurrentLeader, Endpoint, StrBytes, codes};
use flumen_model::{NodeId, RaftGroupId, ShardId};
use flumen_rpc::Leaders;

/// An unknown leader epoch. A wrong epoch would make clients discard newer metadata as stale.
const NO_EPOCH: i32 = -1;

/// A snapshot of the broker list.
pub(crate) struct Brokers<'a> {
    setup: &'a Setup,
    leaders: &'a Leaders,
    all: Vec<Broker>,
    view: MetadataView,
    names_last_leaders: bool,
}

/// A partition's leader and replicas, as reported to clients.
pub(crate) struct PartitionPlacement {
    /// [`codes::LEADER_NOT_AVAILABLE`] while the partition has no leader.
    pub(crate) error: i16,
    pub(crate) leader: BrokerId,
    pub(crate) epoch: i32,
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) in_sync: Vec<BrokerId>,
    pub(crate) offline: Vec<BrokerId>,
}

impl<'a> Brokers<'a> {
    pub(crate) fn new(setup: &'a Setup, view: &MetadataView, leaders: &'a Leaders) -> Brokers<'a> {
        let all = match setup.listener {
            None => setup.brokers.clone(),
            Some(listener) => cluster_brokers(setup, listener, view, leaders),
        };
        Brokers { setup, leaders, all, view: view.clone(), names_last_leaders: false }
    }

    /// If set, a partition without a known leader is listed with its last one, as a Kafka broker would.
    pub(crate) fn with_last_leaders(self, names_last_leaders: bool) -> Brokers<'a> {
        Brokers { names_last_leaders, ..self }
    }

    /// All brokers, sorted by id.
    pub(crate) fn all(&self) -> &[Broker] {
        &self.all
    }

    /// The broker's rack, if one is configured.
    pub(crate) fn rack(&self, broker: &Broker) -> Option<StrBytes> {
        self.rack_name(broker).map(|rack| StrBytes::from_string(rack.to_owned()))
    }

    fn rack_name(&self, broker: &Broker) -> Option<&str> {
        Some(self.view.node(NodeId(broker.id as u32))?.rack.as_str()).filter(|rack| !rack.is_empty())
    }

    fn find(&self, id: i32) -> Option<&Broker> {
        self.all.iter().find(|broker| broker.id == id)
    }

    fn id_at(&self, node: NodeId, shard: ShardId) -> i32 {
        match self.setup.listener {
            None => self.setup.broker_of(shard).id,
            Some(_) => id_of(node),
        }
    }

    /// The leader of a Raft group and its epoch. `None` while there is no reachable leader.
    fn leader(&self, raft_group: RaftGroupId) -> Option<(&Broker, i32)> {
        let known = self.leaders.of(raft_group)?;
        let (node, shard) = known.leader?;
        Some((self.find(self.id_at(node, shard))?, known.epoch as i32))
    }

    fn internal_leader(&self, raft_group: RaftGroupId) -> Option<&Broker> {
        match self.setup.listener {
            None => Some(self.setup.broker_of(ShardId(0))),
            Some(_) => self.leader(raft_group).map(|(broker, _)| broker),
        }
    }

    /// The broker that runs the controller.
    pub(crate) fn controller(&self) -> BrokerId {
        BrokerId(self.internal_leader(RaftGroupId::METADATA).map_or(-1, |broker| broker.id))
    }

    /// The broker that Metadata names as the controller. Any node forwards admin requests, so each names
    /// itself: the real controller may have just died, and librdkafka would wait for it without refreshing
    /// its metadata.
    pub(crate) fn admin_broker(&self) -> BrokerId {
        match self.setup.listener.is_none() || self.leaders.is_unreachable(RaftGroupId::METADATA) {
            true => self.controller(),
            false => BrokerId(id_of(self.setup.node)),
        }
    }

    /// The broker that runs the group coordinator.
    pub(crate) fn coordinator(&self) -> Option<&Broker> {
        self.internal_leader(RaftGroupId::OFFSETS)
    }

    /// The leader, replicas and ISR of a partition.
    pub(crate) fn placement(&self, partition: &Partition) -> PartitionPlacement {
        // A replica that is being reassigned between two shards of one node is listed once.
        let each = partition.replicas.iter().filter(|replica| partition.on(replica.node) == Some(replica));
        let replicas: Vec<BrokerId> =
            each.map(|replica| BrokerId(self.id_at(replica.node, replica.shard))).collect();
        let has_failed = |broker: &BrokerId| {
            partition
                .on(NodeId(broker.0 as u32))
                .is_some_and(|replica| self.view.drive(replica.place()).has_failed)
        };
        let (mut in_sync, offline): (Vec<_>, Vec<_>) =
            replicas.iter().partition(|replica| self.find(replica.0).is_some() && !has_failed(replica));
        // Guess the leader in two cases. A standalone node will soon lead every partition. A node without a
        // replica may receive no leadership updates, and the replica that it names will redirect the client.
        let is_guessed = self.setup.listener.is_none() || partition.on(self.setup.node).is_none();
        let known = self.leader(partition.raft_group).map(|(broker, epoch)| (BrokerId(broker.id), epoch));
        let known = known.or_else(|| self.last_leader(partition.raft_group));
        if let Some(moving) = &partition.reassignment {
            let was_there =
                |broker: &BrokerId| moving.original.iter().any(|(node, _)| id_of(*node) == broker.0);
            in_sync.retain(|broker| was_there(broker) || known.is_some_and(|(leader, _)| leader == *broker));
        }
        let guess = || match is_guessed {
            true => in_sync.first().copied(),
            false => self.unreachable_leader(partition, &in_sync),
        };
        let (error, (leader, epoch)) = match known.or_else(|| Some((guess()?, NO_EPOCH))) {
            Some(leader) => (codes::NONE, leader),
            None => (codes::LEADER_NOT_AVAILABLE, (BrokerId(-1), NO_EPOCH)),
        };
        in_sync.retain(|broker| {
            *broker == leader || self.leaders.is_in_sync(partition.raft_group, NodeId(broker.0 as u32))
        });
        PartitionPlacement { error, leader, epoch, replicas, in_sync, offline }
    }

    /// Never this node, which knows that it does not lead.
    fn last_leader(&self, raft_group: RaftGroupId) -> Option<(BrokerId, i32)> {
        if !self.names_last_leaders {
            return None;
        }
        let (node, epoch) =
            self.leaders.last_leader(raft_group).filter(|(node, _)| *node != self.setup.node)?;
        Some((BrokerId(self.find(id_of(node))?.id), epoch as i32))
    }

    /// The likely leader of a partition that has a majority online but no leader that this node can reach. A
    /// client that gets "no leader" keeps asking the same node, whereas the broker named in a wrong guess
    /// corrects it.
    fn unreachable_leader(&self, partition: &Partition, online: &[BrokerId]) -> Option<BrokerId> {
        let leaders = self.leaders;
        // Without a controller this node does not know which nodes are online.
        if !leaders.is_unreachable(partition.raft_group) || leaders.is_unreachable(RaftGroupId::METADATA) {
            return None;
        }
        let voters = partition.voters().iter().map(|replica| BrokerId(id_of(replica.node)));
        let voters_online = voters.filter(|broker| online.contains(broker));
        if 2 * voters_online.clone().count() <= partition.voters().len() {
            return None;
        }
        let last = leaders.last_leader(partition.raft_group).map(|(node, _)| id_of(node));
        let others = voters_online.filter(|broker| broker.0 != id_of(self.setup.node));
        others.min_by_key(|broker| Some(broker.0) != last)
    }

    /// A partition as Metadata lists it. A topic with replication factor 2 has three replicas, but tools
    /// compare the list with the factor that they requested. The list therefore shows the first two, with the
    /// leader in second place if it is the third replica. A factor of 4 is treated alike.
    pub(crate) fn listed(&self, topic: &Topic, partition: &Partition) -> PartitionPlacement {
        let mut placement = self.placement(partition);
        if let Some(count) = topic.replication.even() {
            if let Some(at) =
                placement.replicas.iter().skip(count).position(|broker| *broker == placement.leader)
            {
                placement.replicas.swap(count - 1, count + at);
            }
            placement.replicas.truncate(count);
            placement.in_sync.retain(|broker| placement.replicas.contains(broker));
            placement.offline.retain(|broker| placement.replicas.contains(broker));
        }
        placement
    }

    /// The leader to return with a not-leader error (KIP-951). `None` unless another broker is known to lead.
    pub(crate) fn new_leader(&self, raft_group: RaftGroupId, error: i16) -> Option<CurrentLeader> {
        let is_moved = matches!(error, codes::NOT_LEADER_OR_FOLLOWER | codes::FENCED_LEADER_EPOCH);
        let (broker, epoch) = self.leader(raft_group).filter(|_| is_moved)?;
        (broker.id != self.setup.own().id).then_some(CurrentLeader { broker: broker.id, epoch })
    }

    /// The endpoints of the leaders that a response names.
    pub(crate) fn endpoints(&self, named: impl IntoIterator<Item = CurrentLeader>) -> Vec<Endpoint<'_>> {
        let mut ids: Vec<i32> = named.into_iter().map(|leader| leader.broker).collect();
        ids.sort_unstable();
        ids.dedup();
        let brokers = ids.into_iter().filter_map(|id| self.find(id));
        brokers
            .map(|broker| Endpoint {
                broker: broker.id,
                host: &broker.host,
                port: broker.port,
                rack: self.rack_name(broker),
            })
            .collect()
    }
}

/// In a cluster, the broker id is the node id.
fn id_of(node: NodeId) -> i32 {
    node.0 as i32
}

/// The online nodes that have advertised this listener. This node is always included, because some clients
/// never recover from a response without brokers.
fn cluster_brokers(setup: &Setup, listener: usize, view: &MetadataView, leaders: &Leaders) -> Vec<Broker> {
    // A node that the controller cannot reach may still lead partitions, and clients need its address.
    let others = view.nodes().iter().filter(|node| !node.offline || leaders.leads_any(node.id));
    let others = others.filter(|node| node.id != setup.node);
    let others = others.filter_map(|node| {
        let at = node.addresses.as_ref()?.kafka.get(listener)?;
        Some(Broker { id: id_of(node.id), host: at.host.clone(), port: at.port })
    });
    let mut all: Vec<Broker> = others.chain([setup.own().clone()]).collect();
    all.sort_unstable_by_key(|broker| broker.id);
    all
}
