//! Cluster membership: nodes joining and leaving, and the set of voters. A node number is never reused, so a
//! removed node cannot return.

use super::{Metadata, Outcome, invalid};
use crate::metadata::node::Node;
use crate::metadata::topology::{JoinNode, TopologyChange};
use flumen_model::node::limits::{FAILOVER_REPLICAS, NODE_NUMBER_MAX, NODES_MAX, REPLICAS_MAX};
use flumen_model::{Code, Error, NodeId, Result};
use std::sync::Arc;

impl Metadata {
    pub(super) fn check_reassignments(&self) -> Result<()> {
        match self.tables.has_reassignments() {
            true => Ok(()),
            false => {
                Err(invalid("this node is standalone; start it with --peer, and other nodes with --join"))
            }
        }
    }

    pub(super) fn change_topology(&mut self, change: &TopologyChange) -> Result<Outcome> {
        self.check_reassignments()?;
        match change {
            TopologyChange::Join(join) => self.join(join),
            TopologyChange::RemoveNode(node) => self.remove_node(*node),
            TopologyChange::SetVoters(voters) => self.set_voters(voters),
            TopologyChange::Assign(assignments) => self.assign(assignments),
            TopologyChange::FinishReassignments(done) => self.finish_reassignments(done),
            TopologyChange::Discarded(replicas) => self.discarded(replicas),
            TopologyChange::SetReplication(topic, factor) => self.set_replication(*topic, *factor),
            TopologyChange::RecreateEmpty(places) => self.recreate_empty(places),
            TopologyChange::Balance => Ok(self.request_balance()),
            TopologyChange::EndBalance(ticket) if self.view().balance_ticket() == Some(*ticket) => {
                self.tables_mut().balance_ticket = 0;
                Ok(Outcome::TopologyChanged)
            }
            TopologyChange::EndBalance(_) => Ok(Outcome::Unchanged),
            TopologyChange::Throttle(node, side, bytes_per_second) => {
                let mut node = self.node(*node)?.clone();
                node.throttles[*side as usize] = *bytes_per_second;
                Ok(self.put_node(node))
            }
        }
    }

    pub(super) fn request_balance(&mut self) -> Outcome {
        let tables = self.tables_mut();
        tables.balance_ticket = tables.version;
        Outcome::TopologyChanged
    }

    fn join(&mut self, JoinNode { member, peers, rebalances }: &JoinNode) -> Result<Outcome> {
        if !peers.is_reachable() {
            return Err(invalid(
                "a joining node must give a host and port at which the other nodes can reach it",
            ));
        }
        let nodes = &self.tables.nodes;
        let joined_at = Some(peers.clone());
        let is_there = |node: &&Node| node.peer_address() == Some(peers);
        if let Some(known) = nodes.iter().find(|node| node.directory == member.directory) {
            return Ok(if is_there(&known) {
                Outcome::Unchanged
            } else {
                self.put_node(Node { joined_at, ..known.clone() })
            });
        }
        let id = self.free_number(member.id)?;
        self.check_directory(member)?;
        if let Some(other) = nodes.iter().filter(is_there).find(|node| !node.offline) {
            let message =
                format!("node {} is already online at {peers}; give this node its own address", other.id);
            return Err(Error::new(Code::Busy, message));
        }
        self.put_node(Node {
            id,
            joined_later: true,
            offline: true,
            votes: false,
            joined_at,
            ..Node::from_member(member)
        });
        Ok(if *rebalances { self.request_balance() } else { Outcome::TopologyChanged })
    }

    /// The requested node number if it is unused, or the next one for 0.
    fn free_number(&self, requested: NodeId) -> Result<NodeId> {
        let given =
            || self.tables.nodes.iter().map(|node| node.id).chain(self.tables.removed.iter().copied());
        if given().any(|number| number == requested) {
            return Err(invalid(format!(
                "node number {requested} is or was used by another data directory, and numbers are \
                 never reused; omit --node to get a new one"
            )));
        }
        let number = if requested.0 == 0 {
            given().max().unwrap_or_default().0.saturating_add(1)
        } else {
            requested.0
        };
        if self.tables.nodes.len() >= NODES_MAX || number > NODE_NUMBER_MAX {
            let message = format!(
                "a cluster has at most {NODES_MAX} nodes, numbered up to {NODE_NUMBER_MAX}; remove a \
                 node, or choose a lower number with --node"
            );
            return Err(Error::new(Code::LimitReached, message));
        }
        Ok(NodeId(number))
    }

    fn remove_node(&mut self, id: NodeId) -> Result<Outcome> {
        let view = self.view();
        if view.is_removed(id) {
            return Ok(Outcome::Unchanged);
        }
        let node = self.node(id)?;
        if node.stays() || node.votes || view.partitions().any(|partition| partition.on(id).is_some()) {
            return Err(invalid(format!(
                "node {id} is still in use; `flumen cluster remove {id}` drains it first"
            )));
        }
        self.edit(&self.stored_on(id), |partition, (), _| {
            partition.retired.retain(|replica| replica.node != id);
            Ok(())
        })?;
        self.forget_disks(id);
        let tables = self.tables_mut();
        Arc::make_mut(&mut tables.nodes).retain(|node| node.id != id);
        let removed = Arc::make_mut(&mut tables.removed);
        removed.insert(removed.partition_point(|other| *other < id), id);
        Ok(Outcome::TopologyChanged)
    }

    fn set_voters(&mut self, voters: &[NodeId]) -> Result<Outcome> {
        let nodes = &self.tables.nodes;
        let known = nodes.iter().filter(|node| voters.contains(&node.id)).count();
        if known != voters.len() || ![1, FAILOVER_REPLICAS, REPLICAS_MAX].contains(&known) {
            return Err(invalid(
                "the voters must be one, three or five nodes of the cluster; two would lose quorum when \
                 either fails",
            ));
        }
        if nodes.iter().all(|node| node.votes == voters.contains(&node.id)) {
            return Ok(Outcome::Unchanged);
        }
        let tables = self.tables_mut();
        Arc::make_mut(&mut tables.nodes).iter_mut().for_each(|node| node.votes = voters.contains(&node.id));
        tables.voters_ticket = tables.version;
        Ok(Outcome::TopologyChanged)
    }
}
