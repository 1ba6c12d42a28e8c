//! Orders that change the shape of a cluster or of a topic. From version 4 on.

use crate::fields::{Field, Reader, malformed};
use crate::message::message;
use bytes::BytesMut;
use flumen_model::cluster::{Loss, Order, Progress};
use flumen_model::{NodeId, Result, ShardId};

message! {
    /// Gives the cluster an order.
    struct OrderRequest {
        /// What it shall do.
        order: Order,
    }

    /// The cluster has taken note.
    struct OrderReply {
        /// How far it is.
        progress: Progress,
    }

    /// Asks to go on without some nodes.
    struct RecoverRequest {
        /// Those that never come back.
        lost: Vec<NodeId>,
        /// Whether it shall be done; else nothing is changed.
        is_confirmed: bool,
    }

    /// What that costs.
    struct RecoverReply {
        /// The groups that have lost most of their voters.
        losses: Vec<Loss>,
    }

    /// Gives a topic more partitions.
    struct GrowTopicRequest {
        /// Its name.
        name: String,
        /// How many it shall have in all.
        partitions: u32,
    }

    /// Asks where a topic's partitions are.
    struct ReplicasRequest {
        /// Its name.
        topic: String,
    }

    /// Where they are.
    struct ReplicasReply {
        /// By number; none of a node that is alone, or of a topic that is not there.
        partitions: Vec<PartitionReplicas>,
    }

    /// Where one is.
    struct PartitionReplicas {
        /// Who leads it, if that is known.
        leader: Option<NodeId>,
        /// Where it shall be, whoever shall lead first.
        wanted: Vec<(NodeId, ShardId)>,
        /// Where it comes from, while it moves.
        before: Vec<(NodeId, ShardId)>,
    }
}

/// Has structs of the model lie on the wire field by field.
macro_rules! in_order {
    ($($name:ident, at least $bytes:literal { $($field:ident),* })*) => {$(
        impl Field for $name {
            const BYTES_MIN: usize = $bytes;

            fn put(&self, out: &mut BytesMut) {
                $(self.$field.put(out);)*
            }

            fn get(reader: &mut Reader<'_>) -> Result<Self> {
                Ok($name { $($field: reader.read()?,)* })
            }
        }
    )*};
}

in_order! {
    Progress, at least 29 { moving, waiting, bytes_left, leaders_astray, is_balancing, leaving, obstacles }
    Loss, at least 36 { group, topic, partition, keeper, end, records_missing }
}

impl Field for Order {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        match self.clone() {
            Order::Look => 0u8.put(out),
            Order::Balance => 1u8.put(out),
            Order::StopBalance => 2u8.put(out),
            Order::Drain(node) => (3u8, node).put(out),
            Order::Undrain(node) => (4u8, node).put(out),
            Order::Remove(node, may_shrink) => (5u8, (node, may_shrink)).put(out),
            Order::Move(group, to) => (6u8, (group, to)).put(out),
            Order::Replicate(topic, replicas) => (7u8, (topic, replicas)).put(out),
            Order::Finalize => 8u8.put(out),
        }
    }

    fn get(reader: &mut Reader<'_>) -> Result<Order> {
        Ok(match reader.read::<u8>()? {
            0 => Order::Look,
            1 => Order::Balance,
            2 => Order::StopBalance,
            3 => Order::Drain(reader.read()?),
            4 => Order::Undrain(reader.read()?),
            5 => Order::Remove(reader.read()?, reader.read()?),
            6 => Order::Move(reader.read()?, reader.read()?),
            7 => Order::Replicate(reader.read()?, reader.read()?),
            8 => Order::Finalize,
            other => return Err(malformed(format!("order {other} is none of this protocol version"))),
        })
    }
}
