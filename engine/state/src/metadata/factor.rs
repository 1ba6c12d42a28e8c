//! The replication factor of a topic: valid values, and the replica count that each gives for a cluster size.

use flumen_model::node::limits::{FAILOVER_REPLICAS, REPLICAS_MAX};
use flumen_model::{Code, Error, Result};
use std::fmt::Display;

/// The replication factor of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationFactor {
    /// Grows with the cluster, up to three. Kafka's −1.
    #[default]
    Cluster,
    /// An explicit factor. A factor of 1 stays 1 however large the cluster is.
    Fixed(u16),
}

impl ReplicationFactor {
    /// Converts Kafka's replication factor for a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// [`Code::InvalidReplication`] if the cluster cannot provide it.
    pub fn new(requested: i16, nodes: usize) -> Result<ReplicationFactor> {
        let factor = match u16::try_from(requested) {
            Ok(requested) => ReplicationFactor::Fixed(requested),
            Err(_) if requested == -1 => ReplicationFactor::Cluster,
            Err(_) => return Err(refused(requested, nodes)),
        };
        factor.check(nodes).map(|()| factor)
    }

    /// Rejects a factor that `nodes` nodes cannot provide.
    pub(super) fn check(self, nodes: usize) -> Result<()> {
        match self {
            ReplicationFactor::Fixed(requested)
                if !(1..=REPLICAS_MAX.min(nodes)).contains(&usize::from(requested)) =>
            {
                Err(refused(requested, nodes))
            }
            _ => Ok(()),
        }
    }

    /// Whether a factor of 1 was requested, which accepts data loss with the replica's node.
    pub fn is_single(self) -> bool {
        self == ReplicationFactor::Fixed(1)
    }

    /// The replica count in a cluster of `nodes` nodes. A factor of 2 becomes 3 if there is a third node,
    /// because two voters lose quorum when either fails. Likewise, 4 becomes 5.
    pub fn replicas(self, nodes: usize) -> usize {
        if self.is_single() { 1 } else { self.replicas_unless_single(nodes) }
    }

    /// The replica count of a replicated partition in a cluster of `nodes` nodes. Such a partition can have
    /// been reassigned in a topic with a factor of 1.
    pub fn replicas_unless_single(self, nodes: usize) -> usize {
        nodes.min(if self.is_above_three() { REPLICAS_MAX } else { FAILOVER_REPLICAS })
    }

    /// Whether the factor is 4 or 5.
    pub fn is_above_three(self) -> bool {
        usize::from(self.number()) > FAILOVER_REPLICAS
    }

    /// The factor if it is 2 or 4. Kafka clients see only that many replicas.
    pub fn even(self) -> Option<usize> {
        matches!(self.number(), 2 | 4).then_some(self.number().into())
    }

    /// The stored value; 0 follows the cluster.
    pub(super) fn number(self) -> u16 {
        match self {
            ReplicationFactor::Cluster => 0,
            ReplicationFactor::Fixed(requested) => requested,
        }
    }

    pub(super) fn from_number(number: u16) -> ReplicationFactor {
        match number {
            0 => ReplicationFactor::Cluster,
            requested => ReplicationFactor::Fixed(requested),
        }
    }
}

fn refused(requested: impl Display, nodes: usize) -> Error {
    let most = nodes.min(REPLICAS_MAX);
    let have = match nodes {
        1 => "the cluster has one node; use a replication factor of 1".to_string(),
        _ => format!("the cluster has {nodes} nodes; use a replication factor of 1 to {most}"),
    };
    let message = format!("{have}, or -1 to follow the cluster size, instead of {requested}");
    Error::new(Code::InvalidReplication, message)
}
