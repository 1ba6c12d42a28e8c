//! The commands of the metadata Raft group and their encoding. A command carries its own time, random bits
//! and the proposing leader's limits, so that all replicas apply it identically. The crate's `FORMAT.md` has
//! the layouts.

use super::MirrorChange;
use super::TieringChange;
use super::drives::DriveChange;
use super::factor::ReplicationFactor;
use super::flat::{ReadContext, Reader, put_count, put_head, put_string};
use super::node::{Announcement, MEMBER_BYTES, Member, NodeState, put_member, read_member};
use super::settings::SettingsChange;
use super::shards::ShardsChange;
use super::topology::TopologyChange;
use crate::security::{self, SecurityChange};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::features::Feature;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, Error, NodeId, ProducerId, RaftGroupId, Result, ShardId, TopicId, UnixMillis};
use flumen_replication::ReplicaId;
use uuid::Uuid;

const READING: ReadContext = ReadContext { what: "metadata command", malformed: Code::InvalidRequest };

/// The first replica id that the counter allocates. Lower ids belong to the replicated state machines, which
/// exist before the counter.
pub const FIRST_DATA_REPLICA: ReplicaId = ReplicaId(16);

/// One change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// The first command. Idempotent.
    Init(Init),
    /// Creates a topic.
    CreateTopic(CreateTopic),
    /// Deletes a topic. A tombstone remains until all shards have purged its replicas.
    DeleteTopic {
        /// The topic.
        topic: TopicId,
    },
    /// Changes a topic's settings.
    AlterTopic(AlterTopic),
    /// Adds partitions to a topic.
    AddPartitions {
        /// The topic.
        topic: TopicId,
        /// The new total partition count.
        partitions: u32,
        /// The leader's `Limits::partitions_per_shard_max`.
        partitions_per_shard_max: u32,
    },
    /// Allocates a block of producer ids.
    AllocateProducers {
        /// The number of ids.
        count: u32,
    },
    /// Reports that a shard has purged all of its replicas of a deleted topic. Idempotent.
    PurgeDone {
        /// The deleted topic.
        topic: TopicId,
        /// The node.
        node: NodeId,
        /// The node's shard.
        shard: ShardId,
    },
    /// Sets feature bits permanently, which raises the release level.
    FinalizeFeatures {
        /// One bit per feature; bits that are already set stay set.
        features: u64,
    },
    /// Registers a node's addresses; sent at each start. Idempotent.
    Announce(Announcement),
    /// Sets whether a node accepts new replicas.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// Its new state.
        state: NodeState,
    },
    /// Marks a node offline after the controller has lost contact with it for some time, or online again.
    SetOffline {
        /// The node.
        node: NodeId,
        /// Whether it is offline.
        offline: bool,
    },
    /// Gives the number of a node whose disk is lost to a new data directory. Idempotent.
    ReplaceNode(Member),
    /// Reports that a replacement data directory has recovered all data of the lost one. Idempotent.
    NodeRebuilt {
        /// The node.
        node: NodeId,
        /// The directory.
        directory: Uuid,
    },
    /// Replaces a replica whose log is corrupt with a new one on the same shard. Idempotent.
    RenewReplica {
        /// The partition's Raft group.
        raft_group: RaftGroupId,
        /// The corrupt replica.
        replica: ReplicaId,
    },
    /// Changes the cluster's membership or replica placement.
    Topology(TopologyChange),
    /// Changes the security mode, users, ACLs or quotas.
    Security(SecurityChange),
    /// Changes live settings.
    Settings(SettingsChange),
    /// Records a node's added shards, and those that are low on space.
    Shards(ShardsChange),
    /// Records that a drive has failed, works again, or was replaced. Idempotent.
    Drive(DriveChange),
    /// Changes a mirror or a mirrored topic.
    Mirror(Box<MirrorChange>),
    /// Changes tiered storage.
    Tiering(TieringChange),
}

/// The initialization of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    /// The cluster's id.
    pub cluster: Uuid,
    /// Its nodes, by number.
    pub members: Vec<Member>,
    /// The features that are enabled from the start, one bit each.
    pub features: u64,
    /// When it is proposed.
    pub time: UnixMillis,
    /// The first Raft group id to allocate; at least [`RaftGroupId::FIRST_DATA`].
    pub next_raft_group: RaftGroupId,
    /// The first producer id to allocate.
    pub next_producer: ProducerId,
    /// The first replica id to allocate; at least [`FIRST_DATA_REPLICA`].
    pub next_replica: ReplicaId,
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopic {
    /// Its name.
    pub name: TopicName,
    /// 128 random bits for its id.
    pub id_bits: u128,
    /// When it is proposed.
    pub time: UnixMillis,
    /// Its partition count.
    pub partitions: u32,
    /// The leader's `Limits::partitions_per_shard_max`.
    pub partitions_per_shard_max: u32,
    /// Its explicit settings.
    pub settings: TopicSettings,
    /// Its replication factor; see [`MetadataView::replication_factor`](super::MetadataView).
    pub replication: ReplicationFactor,
}

/// An atomic change of a topic's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterTopic {
    /// The topic.
    pub topic: TopicId,
    /// The settings to set; others are unchanged.
    pub set: TopicSettings,
    /// The keys to reset to their defaults.
    pub unset: Vec<String>,
}

impl AlterTopic {
    /// The change that turns the old settings into the new ones.
    pub fn between(topic: TopicId, old: &TopicSettings, new: &TopicSettings) -> AlterTopic {
        let (set, unset) = new.since(old);
        AlterTopic { topic, set, unset }
    }

    /// Parses a change from key-value pairs. An empty value resets the key to its default.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] for an unknown key, a value out of range, or a duplicate key.
    pub fn from_pairs<'a>(
        topic: TopicId,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<AlterTopic> {
        let mut alter = AlterTopic { topic, set: TopicSettings::default(), unset: Vec::new() };
        for (key, value) in pairs {
            let twice =
                alter.set.pairs().any(|(set, _)| set == key) || alter.unset.iter().any(|unset| unset == key);
            if value.is_empty() {
                alter.set.unset(key)?;
                alter.unset.push(key.to_string());
            } else {
                alter.set.set(key, value)?;
            }
            if twice {
                let message = format!("{key} appears twice in the request; set it only once");
                return Err(Error::new(Code::InvalidSetting, message));
            }
        }
        Ok(alter)
    }
}

impl Init {
    /// The initialization of a standalone node.
    pub fn fresh(cluster: Uuid, directory: Uuid, shards: u16, features: u64, time: UnixMillis) -> Init {
        let member = Member { id: NodeId::FIRST, directory, shards, batch_bytes_max: 0 };
        let next_raft_group = RaftGroupId::FIRST_DATA;
        let next_producer = ProducerId(0);
        let next_replica = FIRST_DATA_REPLICA;
        Init { cluster, members: vec![member], features, time, next_raft_group, next_producer, next_replica }
    }

    /// The initialization of a cluster whose members are numbered from 1.
    pub fn cluster(cluster: Uuid, members: Vec<Member>, time: UnixMillis) -> Init {
        Init { members, ..Init::fresh(cluster, Uuid::nil(), 0, Feature::Cluster.bit(), time) }
    }

    /// Whether the cluster feature is enabled.
    pub(super) fn is_cluster(&self) -> bool {
        Feature::Cluster.is_in(self.features)
    }

    /// The only member, if this initializes a standalone node in the format that every release can read.
    pub(super) fn standalone_member(&self) -> Option<&Member> {
        match &self.members[..] {
            [one] if !self.is_cluster() => {
                Some(one).filter(|one| (one.id, one.batch_bytes_max) == (NodeId::FIRST, 0))
            }
            _ => None,
        }
    }
}

impl Command {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        put_head(&mut out, self.kind(), self.version());
        match self {
            Command::Init(init) => put_init(&mut out, init),
            Command::CreateTopic(create) => put_create(&mut out, create),
            Command::DeleteTopic { topic } => out.put_slice(topic.0.as_bytes()),
            Command::AlterTopic(alter) => put_alter(&mut out, alter),
            Command::AddPartitions { topic, partitions, partitions_per_shard_max } => {
                out.put_slice(topic.0.as_bytes());
                out.put_u32_le(*partitions);
                out.put_u32_le(*partitions_per_shard_max);
            }
            Command::AllocateProducers { count } => out.put_u32_le(*count),
            Command::PurgeDone { topic, node, shard } => {
                out.put_slice(topic.0.as_bytes());
                out.put_u16_le(shard.0);
                if *node != NodeId::FIRST {
                    out.put_u32_le(node.0);
                }
            }
            Command::FinalizeFeatures { features } => out.put_u64_le(*features),
            Command::Announce(announcement) => announcement.put(&mut out),
            Command::SetNodeState { node, state } => {
                out.put_u32_le(node.0);
                out.put_u8(*state as u8);
            }
            Command::SetOffline { node, offline } => {
                out.put_u32_le(node.0);
                out.put_u8((*offline).into());
            }
            Command::Topology(change) => change.put(&mut out),
            Command::Security(change) => change.put(&mut out),
            Command::Settings(change) => change.put(&mut out),
            Command::Shards(change) => change.put(&mut out),
            Command::Drive(change) => change.put(&mut out),
            Command::Mirror(change) => change.put(&mut out),
            Command::Tiering(change) => change.put(&mut out),
            Command::ReplaceNode(member) => put_member(&mut out, member),
            Command::RenewReplica { raft_group, replica } => {
                out.put_u64_le(raft_group.0);
                out.put_u64_le(replica.0);
            }
            Command::NodeRebuilt { node, directory } => {
                out.put_u32_le(node.0);
                out.put_slice(directory.as_bytes());
            }
        }
        out.freeze()
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a kind or version of another release, [`Code::InvalidRequest`] for malformed
    /// bytes, [`Code::InvalidName`] for an invalid topic name.
    pub fn decode(bytes: &[u8]) -> Result<Command> {
        let mut reader = Reader::new(bytes, READING);
        let (kind, version) = reader.head()?;
        let command = match (kind, version) {
            (1, 1) => Command::Init(read_init(&mut reader)?),
            (1, 2) => Command::Init(read_cluster(&mut reader)?),
            (2, 1 | 2) => Command::CreateTopic(read_create(&mut reader, version)?),
            (3, 1) => Command::DeleteTopic { topic: reader.topic_id()? },
            (4, 1) => Command::AlterTopic(read_alter(&mut reader)?),
            (5, 1) => Command::AddPartitions {
                topic: reader.topic_id()?,
                partitions: reader.u32()?,
                partitions_per_shard_max: reader.u32()?,
            },
            (6, 1) => Command::AllocateProducers { count: reader.u32()? },
            (7, 1 | 2) => {
                let topic = reader.topic_id()?;
                let shard = ShardId(reader.u16()?);
                let node = if version == 1 { NodeId::FIRST } else { NodeId(reader.u32()?) };
                Command::PurgeDone { topic, node, shard }
            }
            (8, 1) => Command::FinalizeFeatures { features: reader.u64()? },
            (9, 1) => Command::Announce(Announcement::read(&mut reader)?),
            (10, 1) => {
                Command::SetNodeState { node: NodeId(reader.u32()?), state: NodeState::read(&mut reader)? }
            }
            (11, 1) => Command::SetOffline { node: NodeId(reader.u32()?), offline: reader.flag()? },
            (12, 1) => Command::ReplaceNode(read_member(&mut reader)?),
            (13, 1) => Command::NodeRebuilt { node: NodeId(reader.u32()?), directory: reader.uuid()? },
            (14, 1) => Command::RenewReplica {
                raft_group: RaftGroupId(reader.u64()?),
                replica: ReplicaId(reader.u64()?),
            },
            (34, 1) => Command::Settings(SettingsChange::read(&mut reader)?),
            (35, 1) => Command::Shards(ShardsChange::read(&mut reader)?),
            (36, 1) => Command::Drive(DriveChange::read(&mut reader)?),
            (42..=45, 1) => Command::Tiering(TieringChange::read(&mut reader, kind)?),
            (37..=41 | 46..=48, 1) => Command::Mirror(Box::new(MirrorChange::read(&mut reader, kind)?)),
            (_, 1) if security::COMMAND_KINDS.contains(&kind) => {
                Command::Security(SecurityChange::read(&mut reader, kind)?)
            }
            (_, 1) => Command::Topology(TopologyChange::read(&mut reader, kind)?),
            _ => return Err(reader.unsupported(kind, version)),
        };
        if command.version() != version {
            return Err(reader.malformed("its content belongs to another version"));
        }
        reader.end()?;
        Ok(command)
    }

    /// The lowest version that can encode the command, so that every release can read what a standalone node
    /// writes.
    fn version(&self) -> u16 {
        let is_newer = match self {
            Command::Init(init) => init.standalone_member().is_none(),
            Command::CreateTopic(create) => create.replication != ReplicationFactor::Cluster,
            Command::PurgeDone { node, .. } => *node != NodeId::FIRST,
            _ => false,
        };
        1 + u16::from(is_newer)
    }

    fn kind(&self) -> u16 {
        match self {
            Command::Init(_) => 1,
            Command::CreateTopic(_) => 2,
            Command::DeleteTopic { .. } => 3,
            Command::AlterTopic(_) => 4,
            Command::AddPartitions { .. } => 5,
            Command::AllocateProducers { .. } => 6,
            Command::PurgeDone { .. } => 7,
            Command::FinalizeFeatures { .. } => 8,
            Command::Announce(_) => 9,
            Command::SetNodeState { .. } => 10,
            Command::SetOffline { .. } => 11,
            Command::ReplaceNode(_) => 12,
            Command::NodeRebuilt { .. } => 13,
            Command::RenewReplica { .. } => 14,
            Command::Topology(change) => change.kind(),
            Command::Security(change) => change.kind(),
            Command::Settings(_) => 34,
            Command::Shards(_) => 35,
            Command::Drive(_) => 36,
            Command::Mirror(change) => change.kind(),
            Command::Tiering(change) => change.kind(),
        }
    }
}

fn put_init(out: &mut BytesMut, init: &Init) {
    out.put_slice(init.cluster.as_bytes());
    if let Some(member) = init.standalone_member() {
        out.put_slice(member.directory.as_bytes());
        out.put_u16_le(member.shards);
    }
    out.put_u64_le(init.features);
    out.put_i64_le(init.time.0);
    out.put_u64_le(init.next_raft_group.0);
    out.put_i64_le(init.next_producer.0);
    out.put_u64_le(init.next_replica.0);
    if init.standalone_member().is_none() {
        put_count(out, init.members.len());
        init.members.iter().for_each(|member| put_member(out, member));
    }
}

fn read_init(reader: &mut Reader<'_>) -> Result<Init> {
    let cluster = reader.uuid()?;
    let directory = reader.uuid()?;
    let shards = reader.u16()?;
    let member = Member { id: NodeId::FIRST, directory, shards, batch_bytes_max: 0 };
    Ok(Init { members: vec![member], ..read_init_common(reader, cluster)? })
}

fn read_cluster(reader: &mut Reader<'_>) -> Result<Init> {
    let cluster = reader.uuid()?;
    let init = read_init_common(reader, cluster)?;
    let count = reader.count(MEMBER_BYTES)?;
    let members = (0..count).map(|_| read_member(reader)).collect::<Result<_>>()?;
    Ok(Init { members, ..init })
}

/// Reads the fields that both versions of [`Init`] have, without the members.
fn read_init_common(reader: &mut Reader<'_>, cluster: Uuid) -> Result<Init> {
    Ok(Init {
        cluster,
        members: Vec::new(),
        features: reader.u64()?,
        time: UnixMillis(reader.i64()?),
        next_raft_group: RaftGroupId(reader.u64()?),
        next_producer: ProducerId(reader.i64()?),
        next_replica: ReplicaId(reader.u64()?),
    })
}

pub(super) fn put_create(out: &mut BytesMut, create: &CreateTopic) {
    out.put_u128_le(create.id_bits);
    out.put_i64_le(create.time.0);
    out.put_u32_le(create.partitions);
    out.put_u32_le(create.partitions_per_shard_max);
    put_string(out, create.name.as_str());
    create.settings.encode(out);
    if create.replication != ReplicationFactor::Cluster {
        out.put_u16_le(create.replication.number());
    }
}

pub(super) fn read_create(reader: &mut Reader<'_>, version: u16) -> Result<CreateTopic> {
    let id_bits = u128::from_le_bytes(*reader.fixed::<[u8; 16]>()?);
    let time = UnixMillis(reader.i64()?);
    let partitions = reader.u32()?;
    let partitions_per_shard_max = reader.u32()?;
    let name = TopicName::new(reader.string()?)?;
    let settings = reader.part(TopicSettings::decode)?;
    let replication = match version {
        1 => ReplicationFactor::Cluster,
        _ => ReplicationFactor::from_number(reader.u16()?),
    };
    Ok(CreateTopic { name, id_bits, time, partitions, partitions_per_shard_max, settings, replication })
}

fn put_alter(out: &mut BytesMut, alter: &AlterTopic) {
    out.put_slice(alter.topic.0.as_bytes());
    alter.set.encode(out);
    put_count(out, alter.unset.len());
    alter.unset.iter().for_each(|key| put_string(out, key));
}

fn read_alter(reader: &mut Reader<'_>) -> Result<AlterTopic> {
    let topic = reader.topic_id()?;
    let set = reader.part(TopicSettings::decode)?;
    let count = reader.count(size_of::<u32>())?;
    let unset = (0..count).map(|_| Ok(reader.string()?.to_string())).collect::<Result<_>>()?;
    Ok(AlterTopic { topic, set, unset })
}
