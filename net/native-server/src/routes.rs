//! Routing information for clients that follow leaders (protocol version 2 and later). They receive the
//! partition leaders and node addresses, then a push for each leader change. Version 1 clients send
//! everything to one node.

use crate::connection::Connection;
use crate::context::RequestContext;
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_io::IoBackend;
use flumen_io::local::select2;
use flumen_model::{Error, Kind, RaftGroupId, ShardId, TopicId};
use flumen_wire::{
    Leader, NodeRoute, PartitionReplicas, ReplicasReply, RoutesReply, RoutesRequest, TopicRoutes,
    VERSION_FOLLOWING, encode_leader_updates,
};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Leader changes within this time are sent in one frame.
const COALESCE_DELAY: Duration = Duration::from_millis(20);

/// The leaders that the client knows for one topic.
pub(crate) struct FollowedTopic {
    topic: TopicId,
    /// The leader epoch by partition number; 0 if the client knows no leader.
    epochs: Vec<u32>,
}

impl FollowedTopic {
    fn of(topic: &TopicRoutes) -> FollowedTopic {
        let epoch = |leader: &Leader| leader.node.map_or(0, |_| leader.epoch);
        FollowedTopic { topic: topic.id, epochs: topic.partitions.iter().map(epoch).collect() }
    }
}

impl<B: IoBackend> Connection<B> {
    /// Returns the partition leaders of topics, and subscribes the client to leader changes.
    pub(crate) fn routes(self: &Rc<Self>, request: &RoutesRequest) -> RoutesReply {
        let view = self.context.shard.view();
        let names: BTreeSet<&String> = request.topics.iter().collect();
        let topics: Vec<TopicRoutes> = match names.is_empty() {
            true => {
                let visible =
                    view.topics().filter(|topic| self.context.may_describe(topic.name.as_str(), false));
                visible.map(|topic| topic_routes(&self.context, topic)).collect()
            }
            false => {
                let visible = names.into_iter().filter(|name| self.context.may_describe(name, true));
                visible
                    .filter_map(|name| view.topic(name))
                    .map(|topic| topic_routes(&self.context, topic))
                    .collect()
            }
        };
        let before = self.context.followed.replace(Some(topics.iter().map(FollowedTopic::of).collect()));
        if before.is_none() && !self.context.router.is_alone() {
            drop(self.context.shard.backend().spawn(self.clone().push_leader_updates()));
        }
        RoutesReply { node: self.context.shard.node(), nodes: nodes(&view), topics }
    }

    /// Pushes leader changes until the connection closes.
    async fn push_leader_updates(self: Rc<Self>) {
        while !self.is_closed() {
            let updates = new_leaders(&self.context);
            if updates.is_empty() {
                select2(self.context.router.leaders().changed(), self.ended.notified()).await;
                continue;
            }
            self.send(|out| out.pack(|pack| encode_leader_updates(&updates, pack)));
            self.context.shard.backend().sleep(COALESCE_DELAY).await;
        }
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// Whether the client sends produce and fetch requests directly to partition leaders.
    pub(crate) fn follows_leaders(&self) -> bool {
        self.version >= VERSION_FOLLOWING
    }
}

pub(crate) fn replicas<B: IoBackend>(context: &RequestContext<B>, topic: &str) -> ReplicasReply {
    let view = context.shard.view();
    let partitions =
        view.topic(topic).filter(|_| view.is_cluster()).into_iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.map(|partition| PartitionReplicas {
        leader: leader(context, partition.raft_group).node,
        wanted: partition.places().to_vec(),
        before: partition.reassignment.iter().flat_map(|moving| moving.original.clone()).collect(),
    });
    ReplicasReply { partitions: partitions.collect() }
}

fn topic_routes<B: IoBackend>(context: &RequestContext<B>, topic: &Topic) -> TopicRoutes {
    let partitions = topic.partitions.iter().map(|partition| leader(context, partition.raft_group)).collect();
    TopicRoutes { name: topic.name.as_str().to_string(), id: topic.id, partitions }
}

/// The partition's leader, as far as this node knows.
fn leader<B: IoBackend>(context: &RequestContext<B>, raft_group: RaftGroupId) -> Leader {
    let known = context.router.leaders().of(raft_group);
    let leader = match known.filter(|_| !context.router.is_alone()) {
        Some(known) => known.leader,
        None => context.shard.view().first_place(raft_group).flatten(),
    };
    let (node, shard) = leader.map_or((None, ShardId(0)), |(node, shard)| (Some(node), shard));
    Leader { group: raft_group, node, shard, epoch: known.map_or(0, |known| known.epoch) }
}

/// The leader to include in a `NotLeader` error, if the client follows leaders and one is known.
pub(crate) fn leader_hint<B: IoBackend>(
    context: &RequestContext<B>,
    error: &Error,
    raft_group: Option<RaftGroupId>,
) -> Option<Leader> {
    let raft_group = raft_group.filter(|_| context.follows_leaders() && error.kind() == Kind::NotLeader)?;
    Some(leader(context, raft_group)).filter(|leader| leader.node.is_some())
}

/// Returns the leaders that the client does not know yet, and marks them as sent.
fn new_leaders<B: IoBackend>(context: &RequestContext<B>) -> Vec<Leader> {
    let view = context.shard.view();
    let mut updates = Vec::new();
    for FollowedTopic { topic, epochs } in context.followed.borrow_mut().iter_mut().flatten() {
        let topic = view.topic_by_id(*topic).filter(|topic| context.may_describe(topic.name.as_str(), false));
        let Some(topic) = topic else { continue };
        for (partition, sent_epoch) in topic.partitions.iter().zip(epochs) {
            let leader = leader(context, partition.raft_group);
            if leader.node.is_some() && leader.epoch > *sent_epoch {
                *sent_epoch = leader.epoch;
                updates.push(leader);
            }
        }
    }
    updates
}

/// The advertised native addresses of the cluster's nodes.
fn nodes(view: &MetadataView) -> Vec<NodeRoute> {
    let route = |node: &flumen_engine::metadata::Node| {
        let at = &node.addresses.as_ref()?.native;
        Some(NodeRoute { node: node.id, host: at.host.clone(), port: at.port })
    };
    view.nodes().iter().filter_map(route).collect()
}
