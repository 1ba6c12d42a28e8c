//! The choice of the replica that serves a consumer with `client.rack` (KIP-392).

use crate::brokers::Brokers;
use crate::context::RequestContext;
use flumen_engine::metadata::{LeaderPolicy, MetadataView};
use flumen_io::IoBackend;
use flumen_model::node::live::FOLLOWER_FETCH;
use flumen_model::{NodeId, RaftGroupId};
use flumen_rpc::FetchSource;

/// Chooses for one request.
pub(crate) struct ReplicaSelector<'a, B: IoBackend> {
    context: &'a RequestContext<B>,
    brokers: Brokers<'a>,
    view: MetadataView,
    /// The nodes in the consumer's rack whose followers may serve it.
    near: Vec<NodeId>,
    /// This node is in the consumer's rack.
    is_in_rack: bool,
}

impl<'a, B: IoBackend> ReplicaSelector<'a, B> {
    /// `None` if only leaders have ever served this consumer.
    pub(crate) fn new(context: &'a RequestContext<B>, rack: &str) -> Option<Self> {
        let view = (!rack.is_empty() && !context.router().is_alone()).then(|| context.view())?;
        let is_on = view.settings().get(None, FOLLOWER_FETCH)? == "true";
        let policy = LeaderPolicy::of(&view);
        let mut near =
            Vec::from_iter(view.nodes().iter().filter(|node| node.rack == rack).map(|node| node.id));
        let is_in_rack = near.contains(&context.setup.node);
        near.retain(|node| is_on && !policy.is_in_maintenance(*node));
        Some(ReplicaSelector { context, brokers: context.brokers(), view, near, is_in_rack })
    }

    pub(crate) fn source(&self, raft_group: RaftGroupId) -> FetchSource {
        let Some((topic, partition)) = self.view.partition(raft_group) else { return FetchSource::Leader };
        // A client follows a redirect only to a replica that Metadata lists.
        let isr =
            self.brokers.listed(topic, partition).in_sync.into_iter().map(|broker| NodeId(broker.0 as u32));
        let able = Vec::from_iter(isr.filter(|node| self.near.contains(node)));
        match self.is_in_rack {
            _ if able.is_empty() || self.context.shard().settings_of(topic).is_queue() => FetchSource::Leader,
            true if able.contains(&self.context.setup.node) => FetchSource::AnyReplica,
            true => FetchSource::Leader,
            false => FetchSource::Redirect(able[raft_group.0 as usize % able.len()]),
        }
    }

    /// The broker to send the consumer back to, if this follower cannot serve it. After an error, some
    /// clients would stay here for as long as the leader does not change.
    pub(crate) fn way_back(&self, raft_group: RaftGroupId, requested_epoch: i32) -> Option<i32> {
        let leaders = self.context.router().leaders();
        let known = leaders.of(raft_group)?;
        let leader =
            known.leader.map(|(node, _)| node).or(leaders.last_leader(raft_group).map(|(node, _)| node))?;
        if !self.is_in_rack {
            // If its follower becomes the leader, librdkafka can know that, and still stay with the former
            // one.
            let is_stranded = self.near.contains(&leader)
                && known.leader.is_some()
                && i64::from(requested_epoch) == i64::from(known.epoch);
            return is_stranded.then_some(leader.0 as i32);
        }
        // A consumer is only ever redirected by a leader outside its rack.
        let is_far = !self.view.node(leader)?.shares_rack(self.view.node(self.context.setup.node)?);
        is_far.then_some(leader.0 as i32)
    }
}
