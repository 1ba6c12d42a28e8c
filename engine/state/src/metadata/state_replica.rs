//! Replica ids of the replicated state machines. They are needed before any metadata exists to allocate them,
//! so each id encodes its node's number. A replacement data directory gets a different id than the lost one.

use flumen_model::NodeId;
use flumen_model::node::limits::NODE_NUMBER_MAX;
use flumen_replication::ReplicaId;
use uuid::Uuid;

/// Set in the ids of replicas that were added after the cluster was created, if their node number fits in
/// `SHORT_BITS`.
const LATER: u64 = 1 << 63;
/// The width of the node number in the ids that have [`LATER`] set. All other ids use `NODE_BITS`.
const SHORT_BITS: u32 = 8;
const NODE_BITS: u32 = 16;

const _: () = assert!(NODE_NUMBER_MAX < 1 << NODE_BITS);

/// A node's replica id in each replicated state machine. Initial members use their node number. A data
/// directory that came later gets its own id, so that its votes are never mistaken for those of a lost one.
pub fn state_replica(node: NodeId, later: Option<Uuid>) -> ReplicaId {
    match later {
        None => ReplicaId(node.0.into()),
        Some(directory) => {
            let random_bits = directory.as_u128() as u64;
            let high = if node.0 < 1 << SHORT_BITS {
                LATER | random_bits << SHORT_BITS
            } else {
                (random_bits | 1) << NODE_BITS & !LATER
            };
            ReplicaId(high | u64::from(node.0))
        }
    }
}

/// The node that holds a replica of the replicated state machines.
pub fn node_of_state_replica(replica: ReplicaId) -> NodeId {
    let bits = if replica.0 & LATER == 0 { NODE_BITS } else { SHORT_BITS };
    NodeId(replica.0 as u32 & ((1 << bits) - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_of_a_node_has_another_replica_that_names_the_node() {
        let directories =
            [None, Some(Uuid::from_u128(7)), Some(Uuid::from_u128(u128::MAX)), Some(Uuid::nil())];
        for node in [1, 3, 255, 256, NODE_NUMBER_MAX].map(NodeId) {
            let ids = directories.map(|directory| state_replica(node, directory));
            assert!(ids.iter().all(|id| node_of_state_replica(*id) == node), "{ids:?}");
            assert!((1..ids.len()).all(|at| !ids[..at].contains(&ids[at])), "{ids:?}");
        }
        assert_eq!(state_replica(NodeId(2), None), ReplicaId(2), "existing clusters use these ids");
    }
}
