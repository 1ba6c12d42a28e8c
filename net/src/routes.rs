//! Clients of version 2 follow leaders by themselves: they are told who leads what and where the nodes are, and then of each new
//! leader. Those of version 1 ask one node for everything.

use crate::connection::Connection;
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_io::IoBackend;
use flumen_io::local::select2;
use flumen_model::{Error, Kind, RaftGroupId, ShardId, TopicId};
use flumen_wire::{
    Leader, NodeRoute, PartitionReplicas, ReplicasReply, RoutesReply, RoutesRequest, TopicRoutes,
    VERSION_FOLLOWING, encode_led,
};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// What else comes in this time is told together.
const COALESCE_DELAY: Duration = Duration::from_millis(20);

/// What a client was told of a topic.
pub(crate) struct FollowedTopic {
    topic: TopicId,
    /// The epochs of its partitions' leaders, by number; 0 where it knows none.
    epochs: Vec<u32>,
}

impl FollowedTopic {
    fn of(topic: &TopicRoutes) -> FollowedTopic {
        let epoch = |leader: &Leader| leader.node.map_or(0, |_| leader.epoch);
        FollowedTopic { topic: topic.id, epochs: topic.partitions.iter().map(epoch).collect() }
    }
}

impl<B: IoBackend> Connection<B> {
    /// Whether the client takes records to their leaders itself.
    pub(crate) fn follows_leaders(&self) -> bool {
        self.version >= VERSION_FOLLOWING
    }

    /// Who leads the partitions of topics. The client is told of every change from now on.
    pub(crate) fn routes(self: &Rc<Self>, request: &RoutesRequest) -> RoutesReply {
        let view = self.shard.view();
        let names: BTreeSet<&String> = request.topics.iter().collect();
        let topics: Vec<TopicRoutes> = match names.is_empty() {
            true => view.topics().map(|topic| self.topic_routes(topic)).collect(),
            false => {
                let found = names.into_iter().filter_map(|name| view.topic(name));
                found.map(|topic| self.topic_routes(topic)).collect()
            }
        };
        let before = self.followed.replace(Some(topics.iter().map(FollowedTopic::of).collect()));
        if before.is_none() && !self.router.is_alone() {
            drop(self.shard.backend().spawn(self.clone().push_leader_updates()));
        }
        RoutesReply { node: self.shard.node(), nodes: nodes(&view), topics }
    }

    pub(crate) fn replicas(&self, topic: &str) -> ReplicasReply {
        let view = self.shard.view();
        let partitions =
            view.topic(topic).filter(|_| view.is_cluster()).into_iter().flat_map(|topic| &topic.partitions);
        let partitions = partitions.map(|partition| PartitionReplicas {
            leader: self.leader(partition.raft_group).node,
            wanted: partition.places().to_vec(),
            before: partition.reassignment.iter().flat_map(|moving| moving.original.clone()).collect(),
        });
        ReplicasReply { partitions: partitions.collect() }
    }

    fn topic_routes(&self, topic: &Topic) -> TopicRoutes {
        let partitions = topic.partitions.iter().map(|partition| self.leader(partition.raft_group)).collect();
        TopicRoutes { name: topic.name.as_str().to_string(), id: topic.id, partitions }
    }

    /// Who leads a partition, as far as this node knows.
    fn leader(&self, raft_group: RaftGroupId) -> Leader {
        let known = self.router.leaders().of(raft_group);
        let place = match known.filter(|_| !self.router.is_alone()) {
            Some(known) => known.leader,
            None => self.shard.view().first_place(raft_group).flatten(),
        };
        let (node, shard) = place.map_or((None, ShardId(0)), |(node, shard)| (Some(node), shard));
        Leader { group: raft_group, node, shard, epoch: known.map_or(0, |known| known.epoch) }
    }

    /// Where a client that is refused finds the leader, if it looks for leaders and there is one.
    pub(crate) fn leader_hint(&self, error: &Error, raft_group: Option<RaftGroupId>) -> Option<Leader> {
        let raft_group = raft_group.filter(|_| self.follows_leaders() && error.kind() == Kind::NotLeader)?;
        Some(self.leader(raft_group)).filter(|leader| leader.node.is_some())
    }

    /// Tells of new leaders until the connection closes.
    async fn push_leader_updates(self: Rc<Self>) {
        while !self.is_closed() {
            let updates = self.new_leaders();
            if updates.is_empty() {
                select2(self.router.leaders().changed(), self.ended.notified()).await;
                continue;
            }
            self.out(|out| out.pack(|pack| encode_led(&updates, pack)));
            self.shard.backend().sleep(COALESCE_DELAY).await;
        }
    }

    /// Leaders that the client does not know yet. From now on it does.
    fn new_leaders(&self) -> Vec<Leader> {
        let view = self.shard.view();
        let mut updates = Vec::new();
        for FollowedTopic { topic, epochs } in self.followed.borrow_mut().iter_mut().flatten() {
            let Some(topic) = view.topic_by_id(*topic) else { continue };
            for (partition, sent_epoch) in topic.partitions.iter().zip(epochs) {
                let leader = self.leader(partition.raft_group);
                if leader.node.is_some() && leader.epoch > *sent_epoch {
                    *sent_epoch = leader.epoch;
                    updates.push(leader);
                }
            }
        }
        updates
    }
}

/// Where the nodes of a cluster listen for clients, as they have said themselves.
fn nodes(view: &MetadataView) -> Vec<NodeRoute> {
    let route = |node: &flumen_engine::metadata::Node| {
        let at = &node.addresses.as_ref()?.native;
        Some(NodeRoute { node: node.id, host: at.host.clone(), port: at.port })
    };
    view.nodes().iter().filter_map(route).collect()
}
