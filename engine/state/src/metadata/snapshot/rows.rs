//! The snapshot encoding of topics and tombstones. A standalone node writes version 1 rows, which contain no
//! node ids.

use crate::metadata::factor::ReplicationFactor;
use crate::metadata::flat::{Reader, put_count, put_fixed, put_list, put_string};
use crate::metadata::topic::{
    InitialReplicas, Partition, PartitionReassignment, Replica, Replicas, Tombstone, Topic, Unpurged,
};
use crate::metadata::topology::{put_place, read_place};
use bytes::{BufMut, BytesMut};
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, NodeId, PartitionNumber, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_replication::ReplicaId;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct PartitionRow {
    raft_group: U64,
    leader_epoch_base: U32,
    /// In version 1, the shard of the only replica. In later versions each replica has its own shard field,
    /// and this is the initial replica count.
    shard_or_first: U16,
    replicas: U16,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct UnpurgedRow {
    raft_group: U64,
    shard: U16,
}

/// The minimum size of a topic: id, time, name, settings, count, and one partition with one replica.
pub(super) const TOPIC_BYTES_MIN: usize = 16 + 8 + 4 + 2 + 4 + size_of::<PartitionRow>() + 8;
/// The minimum size of a tombstone: id, name, count, and one replica.
pub(super) const TOMBSTONE_BYTES_MIN: usize = 16 + 4 + 4 + size_of::<UnpurgedRow>();

pub(super) fn put_topic(out: &mut BytesMut, topic: &Topic, version: u16) {
    out.put_slice(topic.id.0.as_bytes());
    out.put_i64_le(topic.created.0);
    put_string(out, topic.name.as_str());
    topic.settings.encode(out);
    if version > 1 {
        out.put_u16_le(topic.replication.number());
    }
    put_count(out, topic.partitions.len());
    for partition in &topic.partitions {
        let row = PartitionRow {
            raft_group: partition.raft_group.0.into(),
            leader_epoch_base: partition.leader_epoch_base.into(),
            shard_or_first: if version > 1 { partition.initial_replicas.count } else { partition.shard().0 }
                .into(),
            replicas: (partition.replicas.len() as u16).into(),
        };
        put_fixed(out, &row);
        if version > 1 {
            out.put_u64_le(partition.initial_replicas.lowest.0);
        }
        for replica in &partition.replicas {
            out.put_u64_le(replica.id.0);
            if version > 1 {
                out.put_u32_le(replica.node.0);
                out.put_u16_le(replica.shard.0);
            }
        }
        if version > 2 {
            put_reassignment(out, partition);
        }
    }
}

fn put_reassignment(out: &mut BytesMut, partition: &Partition) {
    out.put_u8(partition.is_single.into());
    out.put_u8(partition.reassignment.as_ref().map_or(0, |reassignment| reassignment.target_len as u8));
    if let Some(reassignment) = &partition.reassignment {
        out.put_u64_le(reassignment.ticket);
        put_list(out, &reassignment.original, put_place);
        out.put_u8(reassignment.was_single.into());
    }
    put_list(out, &partition.retired, |out, replica| {
        out.put_u64_le(replica.id.0);
        put_place(out, &replica.place());
    });
}

fn read_reassignment(reader: &mut Reader<'_>, replicas: usize) -> Result<Option<Box<PartitionReassignment>>> {
    Ok(match usize::from(reader.u8()?) {
        0 => None,
        wanted if wanted > replicas => {
            return Err(
                reader.malformed("a reassignment has more target replicas than the partition has replicas")
            );
        }
        wanted => Some(Box::new(PartitionReassignment {
            target_len: wanted,
            ticket: reader.u64()?,
            original: reader.list(read_place)?,
            was_single: reader.flag()?,
        })),
    })
}

pub(super) fn read_topic(reader: &mut Reader<'_>, version: u16) -> Result<Topic> {
    let id = reader.topic_id()?;
    let created = UnixMillis(reader.i64()?);
    let name = read_name(reader)?;
    let settings = reader.part(TopicSettings::decode).map_err(|error| match error.code {
        Code::Unsupported => error,
        _ => reader.malformed(&error.message),
    })?;
    let replication = match version {
        1 => ReplicationFactor::Cluster,
        _ => ReplicationFactor::from_number(reader.u16()?),
    };
    let count = reader.count(size_of::<PartitionRow>() + 8)? as u32;
    if !(1..=TOPIC_PARTITIONS_MAX).contains(&count) {
        return Err(reader.malformed("a topic has no partitions or too many"));
    }
    let partitions = (0..count)
        .map(|number| read_partition(reader, number, replication, version))
        .collect::<Result<_>>()?;
    Ok(Topic { id, name, settings, created, replication, partitions, link: None })
}

fn read_partition(
    reader: &mut Reader<'_>,
    number: u32,
    replication: ReplicationFactor,
    version: u16,
) -> Result<Partition> {
    let row: &PartitionRow = reader.fixed()?;
    let shard_or_first = row.shard_or_first.get();
    let lowest = if version > 1 { Some(ReplicaId(reader.u64()?)) } else { None };
    let replica = |reader: &mut Reader<'_>| {
        let id = ReplicaId(reader.u64()?);
        Ok(match version {
            1 => Replica { id, node: NodeId::FIRST, shard: ShardId(shard_or_first) },
            _ => Replica { id, node: NodeId(reader.u32()?), shard: ShardId(reader.u16()?) },
        })
    };
    let replicas: Replicas = (0..row.replicas.get()).map(|_| replica(reader)).collect::<Result<_>>()?;
    let only = replicas.first().map_or(ReplicaId::NONE, |replica| replica.id);
    let initial_replicas = match lowest {
        Some(lowest) => InitialReplicas { lowest, count: shard_or_first },
        None => InitialReplicas { lowest: only, count: 1 },
    };
    let (is_single, reassignment, retired) = match version {
        1 | 2 => (replication.is_single(), None, Vec::new()),
        _ => (reader.flag()?, read_reassignment(reader, replicas.len())?, reader.list(replica)?),
    };
    Ok(Partition {
        number: PartitionNumber(number),
        raft_group: RaftGroupId(row.raft_group.get()),
        replicas,
        initial_replicas,
        leader_epoch_base: row.leader_epoch_base.get(),
        is_single,
        reassignment,
        retired,
    })
}

pub(super) fn put_tombstone(out: &mut BytesMut, tombstone: &Tombstone, version: u16) {
    out.put_slice(tombstone.topic.0.as_bytes());
    put_string(out, tombstone.name.as_str());
    put_count(out, tombstone.replicas.len());
    for Unpurged { raft_group, node, shard } in &tombstone.replicas {
        put_fixed(out, &UnpurgedRow { raft_group: raft_group.0.into(), shard: shard.0.into() });
        if version > 1 {
            out.put_u32_le(node.0);
        }
    }
}

pub(super) fn read_tombstone(reader: &mut Reader<'_>, version: u16) -> Result<Tombstone> {
    let topic = reader.topic_id()?;
    let name = read_name(reader)?;
    let count = reader.count(size_of::<UnpurgedRow>())?;
    let replica = |reader: &mut Reader<'_>| {
        let row: &UnpurgedRow = reader.fixed()?;
        let raft_group = RaftGroupId(row.raft_group.get());
        let shard = ShardId(row.shard.get());
        let node = if version == 1 { NodeId::FIRST } else { NodeId(reader.u32()?) };
        Ok(Unpurged { raft_group, node, shard })
    };
    let replicas = (0..count).map(|_| replica(reader)).collect::<Result<_>>()?;
    Ok(Tombstone { topic, name, replicas })
}

fn read_name(reader: &mut Reader<'_>) -> Result<TopicName> {
    let name = reader.string()?;
    TopicName::new(name).map_err(|error| reader.malformed(&error.message))
}
