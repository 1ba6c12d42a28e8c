//! Cluster-level commands: initialization, node announcements and states, and feature finalization.

use super::{Metadata, Outcome, invalid};
use crate::metadata::ShardsChange;
use crate::metadata::command::{FIRST_DATA_REPLICA, Init};
use crate::metadata::node::{Announcement, Member, Node, NodeState, are_members, is_valid_announcement};
use crate::metadata::view::ClusterIdentity;
use flumen_model::node::features::Feature;
use flumen_model::node::limits::NODES_MAX;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Metadata {
    pub(super) fn init(&mut self, init: &Init) -> Result<Outcome> {
        if let Some(identity) = self.tables.identity {
            let is_known = |&Member { id, directory, shards, .. }: &Member| {
                let known = self.tables.node(id);
                // A node reports added shards after its start.
                known.is_some_and(|known| known.directory == directory && known.shards <= shards)
            };
            let same = identity.cluster == init.cluster && init.members.iter().all(is_known);
            return if same { Ok(Outcome::Unchanged) } else { Err(self.already_initialized(&identity)) };
        }
        let members = init.members.iter().map(|member| (member.id, member.directory, member.shards));
        let is_valid = (1..=NODES_MAX).contains(&members.len())
            && are_members(members, false)
            && (init.standalone_member().is_some() || init.is_cluster())
            && init.next_raft_group >= RaftGroupId::FIRST_DATA
            && init.next_producer.0 >= 0
            && init.next_replica >= FIRST_DATA_REPLICA;
        if !is_valid {
            return Err(invalid(
                "initialization needs nodes numbered from 1, each with at least one shard and its own \
                 data directory, and counters above the reserved ids",
            ));
        }
        self.next_raft_group = init.next_raft_group.0;
        self.next_producer = init.next_producer.0;
        self.next_replica = init.next_replica.0;
        let tables = self.tables_mut();
        tables.identity = Some(ClusterIdentity { cluster: init.cluster, time: init.time });
        tables.nodes = Arc::new(init.members.iter().map(Node::from_member).collect());
        tables.features = init.features;
        Ok(Outcome::Initialized)
    }

    pub(super) fn announce(&mut self, announcement: &Announcement) -> Result<Outcome> {
        let node = self.node(announcement.node)?;
        if node.directory != announcement.directory {
            let id = announcement.node;
            let known = node.directory;
            return Err(invalid(format!(
                "node {id} is registered with data directory {known}, but this is {}; another disk \
                 cannot take over a node number automatically",
                announcement.directory
            )));
        }
        if !is_valid_announcement(announcement.batch_bytes_max, &announcement.rack, &announcement.addresses) {
            return Err(invalid(
                "a node must announce a host and port for each listener, and the maximum batch size of \
                 its journal",
            ));
        }
        let Announcement { batch_bytes_max, rack, addresses, .. } = announcement.clone();
        Ok(self.put_node(Node {
            batch_bytes_max,
            rack,
            addresses: Some(addresses),
            joined_at: None,
            ..node.clone()
        }))
    }

    pub(super) fn change_shards(&mut self, change: &ShardsChange) -> Result<Outcome> {
        let ShardsChange { node: id, directory, shards, .. } = *change;
        let node = self.tables.node(id).filter(|node| node.directory == directory && node.shards <= shards);
        let node = node.cloned().ok_or_else(|| {
            invalid(format!(
                "node {id} is not registered with data directory {directory} and at most {shards} shards"
            ))
        })?;
        let others = self
            .tables
            .low_on_space
            .iter()
            .filter(|(node, _)| *node != id && self.tables.node(*node).is_some());
        let low_on_space =
            BTreeSet::from_iter(others.copied().chain(change.low_on_space.iter().map(|shard| (id, *shard))));
        let has_grown = self.put_node(Node { shards, ..node }) != Outcome::Unchanged;
        if !has_grown && low_on_space == *self.tables.low_on_space {
            return Ok(Outcome::Unchanged);
        }
        let tables = self.tables_mut();
        tables.low_on_space = Arc::new(low_on_space);
        tables.features |= Feature::ShardLayout.bit();
        Ok(if has_grown && change.rebalances && tables.has_reassignments() {
            self.request_balance()
        } else {
            Outcome::Node
        })
    }

    pub(super) fn set_node_state(&mut self, node: NodeId, state: NodeState) -> Result<Outcome> {
        let old = self.node(node)?;
        if old.state == NodeState::Lost && state != NodeState::Lost {
            return Err(invalid(format!(
                "node {node} was permanently declared lost; let its machine join with an empty data \
                 directory"
            )));
        }
        let node = Node { state, offline: old.offline || state == NodeState::Lost, ..old.clone() };
        if !node.stays() {
            self.check_reassignments()?;
            if old.is_eligible() && self.tables.size() == 1 {
                return Err(invalid(format!(
                    "node {} is the last node of the cluster; add another node first",
                    node.id
                )));
            }
        }
        Ok(self.put_node(node))
    }

    pub(super) fn set_offline(&mut self, node: NodeId, offline: bool) -> Result<Outcome> {
        let node = Node { offline, ..self.node(node)?.clone() };
        Ok(self.put_node(node))
    }

    pub(super) fn finalize_features(&mut self, features: u64) -> Outcome {
        let on = self.tables.features | features;
        if on == self.tables.features {
            return Outcome::Unchanged;
        }
        self.tables_mut().features = on;
        Outcome::Features(on)
    }

    /// Looks up a node in order to change it. Fails on a standalone node, which stores nothing that older
    /// releases cannot read.
    pub(super) fn node(&self, id: NodeId) -> Result<&Node> {
        if !self.tables.is_cluster() {
            return Err(invalid("this is a standalone node; create a cluster or add a node first"));
        }
        self.tables.node(id).ok_or_else(|| invalid(format!("node {id} is not in the cluster")))
    }

    pub(super) fn put_node(&mut self, node: Node) -> Outcome {
        if self.tables.node(node.id) == Some(&node) {
            return Outcome::Unchanged;
        }
        let nodes = Arc::make_mut(&mut self.tables_mut().nodes);
        match nodes.binary_search_by_key(&node.id, |known| known.id) {
            Ok(at) => nodes[at] = node,
            Err(at) => nodes.insert(at, node),
        }
        Outcome::Node
    }

    fn already_initialized(&self, identity: &ClusterIdentity) -> Error {
        let nodes = self.tables.nodes.iter();
        let nodes =
            nodes.map(|node| format!("{} with {} shards in {}", node.id, node.shards, node.directory));
        let nodes = nodes.take(3).collect::<Vec<_>>().join(", ");
        let message = format!(
            "the metadata is already initialized as cluster {} with node {nodes}, and that cannot change",
            identity.cluster
        );
        Error::new(Code::InvalidRequest, message)
    }
}
