//! How many replicas a topic has: what may be asked for, and what that means with so many nodes.

use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::{Code, Error, Result};
use std::fmt::Display;

/// How many replicas the partitions of a topic shall have. It belongs to the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationFactor {
    /// As many as the cluster gives, up to three: they grow with it. Kafka's −1.
    #[default]
    Cluster,
    /// So many were asked for: 1 stays 1, whatever the cluster has.
    Fixed(u16),
}

impl ReplicationFactor {
    /// What Kafka's number means in a cluster of so many nodes.
    ///
    /// # Errors
    /// [`Code::InvalidReplication`] for what they cannot give.
    pub fn new(requested: i16, nodes: usize) -> Result<ReplicationFactor> {
        let factor = match u16::try_from(requested) {
            Ok(requested) => ReplicationFactor::Fixed(requested),
            Err(_) if requested == -1 => ReplicationFactor::Cluster,
            Err(_) => return Err(refused(requested, nodes)),
        };
        factor.check(nodes).map(|()| factor)
    }

    /// Refuses what so many nodes cannot give.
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

    /// Whether one replica was asked for: the loss of its node is accepted.
    pub fn is_single(self) -> bool {
        self == ReplicationFactor::Fixed(1)
    }

    /// How many replicas that are with so many nodes. Two become three where there is a third node: two voters stop when
    /// either dies.
    pub fn replicas(self, nodes: usize) -> usize {
        if self.is_single() { 1 } else { nodes.min(REPLICAS_MAX) }
    }

    /// The number on disk: 0 follows the cluster.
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
        1 => "there is one node: ask for a replication factor of 1".to_string(),
        _ => format!("there are {nodes} nodes: ask for a replication factor of 1 to {most}"),
    };
    let message = format!("{have}, or for -1, which follows the cluster, and not for {requested}");
    Error::new(Code::InvalidReplication, message)
}
