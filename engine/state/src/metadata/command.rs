//! What is proposed to group 0, as values and as bytes. A command brings its own time and chance, and the limits of
//! the leader that proposed it, so that every replica does the same with it. Layouts: `FORMAT.md` beside the crate.

use super::FEATURE_CLUSTER;
use super::factor::ReplicationFactor;
use super::flat::{ReadContext, Reader, put_count, put_head, put_string};
use super::node::{Announcement, MEMBER_BYTES, Member, NodeState, put_member, read_flag, read_member};
use super::topology::TopologyChange;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, Error, NodeId, ProducerId, RaftGroupId, Result, ShardId, TopicId, UnixMillis};
use flumen_replication::ReplicaId;
use uuid::Uuid;

const READING: ReadContext = ReadContext { what: "metadata command", malformed: Code::InvalidRequest };

/// The first replica id that the counter gives; all below belong to the state groups, which are there before it.
pub const FIRST_DATA_REPLICA: ReplicaId = ReplicaId(16);

/// One change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// The first command of all. Repeating it changes nothing.
    Init(Init),
    /// Creates a topic.
    CreateTopic(CreateTopic),
    /// Deletes a topic; its groups leave a tombstone until their shards have purged them.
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
        /// How many it shall have in all.
        partitions: u32,
        /// The leader's `Limits::partitions_per_shard_max`.
        partitions_per_shard_max: u32,
    },
    /// Takes a block of producer ids.
    AllocateProducers {
        /// How many.
        count: u32,
    },
    /// A shard has purged all of a deleted topic's groups. Repeating it changes nothing.
    PurgeDone {
        /// The deleted topic.
        topic: TopicId,
        /// The node.
        node: NodeId,
        /// The node's shard.
        shard: ShardId,
    },
    /// Turns features on for good.
    FinalizeFeatures {
        /// A bit each; bits that are set already stay.
        features: u64,
    },
    /// A node says where it listens, at each start. Repeating it changes nothing.
    Announce(Announcement),
    /// A node shall take new replicas, or no more.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// What it shall be.
        state: NodeState,
    },
    /// The controller has not heard from a node for some time, or hears from it again.
    SetOffline {
        /// The node.
        node: NodeId,
        /// Whether it is silent.
        offline: bool,
    },
    /// Another directory takes the number of a node over whose disk is lost. Repeating it changes nothing.
    ReplaceNode(Member),
    /// A directory that took a number over has everything that was lost with the one before it. Repeating it changes nothing.
    NodeRebuilt {
        /// The node.
        node: NodeId,
        /// The directory.
        directory: Uuid,
    },
    /// A new replica takes the place of one whose log is damaged, on the same shard. Repeating it changes nothing.
    RenewReplica {
        /// Its partition.
        raft_group: RaftGroupId,
        /// The damaged one.
        replica: ReplicaId,
    },
    /// Changes who the nodes are, or where partitions lie.
    Topology(TopologyChange),
}

/// The birth of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    /// The cluster's id.
    pub cluster: Uuid,
    /// Its nodes, by number.
    pub members: Vec<Member>,
    /// Features that are on from the start, a bit each.
    pub features: u64,
    /// When it is proposed.
    pub time: UnixMillis,
    /// The first group to give out; at least [`GroupId::FIRST_DATA`].
    pub next_raft_group: RaftGroupId,
    /// The first producer id to give out.
    pub next_producer: ProducerId,
    /// The first replica id to give out; at least [`FIRST_DATA_REPLICA`].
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
    /// How many partitions it shall have.
    pub partitions: u32,
    /// The leader's `Limits::partitions_per_shard_max`.
    pub partitions_per_shard_max: u32,
    /// What is set for it.
    pub settings: TopicSettings,
    /// How many replicas its partitions shall have: see [`MetadataView::replication_factor`](super::MetadataView).
    pub replication: ReplicationFactor,
}

/// A change of a topic's settings, all or nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterTopic {
    /// The topic.
    pub topic: TopicId,
    /// What shall be set; the rest stays.
    pub set: TopicSettings,
    /// The keys that go back to their defaults.
    pub unset: Vec<String>,
}

impl AlterTopic {
    /// What makes new settings of a topic's old ones.
    pub fn between(topic: TopicId, old: &TopicSettings, new: &TopicSettings) -> AlterTopic {
        let (set, unset) = new.since(old);
        AlterTopic { topic, set, unset }
    }

    /// Whether it asks for batches over 4 MiB. Versions that know none refuse such a change when they read it, with all else
    /// that it sets.
    pub fn wants_large_batches(&self) -> bool {
        let is_large =
            |value: String| value.parse().is_ok_and(|bytes: usize| bytes > ORDINARY_BATCH_BYTES_MAX);
        self.set.pairs().any(|(key, value)| key == "max.message.bytes" && is_large(value))
    }

    /// A change from text; an empty value goes back to the default.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] for an unknown key, a value out of range, or a key that stands there twice.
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
                let message = format!("{key} is changed twice in one request: say once what it shall be");
                return Err(Error::new(Code::InvalidSetting, message));
            }
        }
        Ok(alter)
    }
}

impl Init {
    /// The birth of a node that is alone.
    pub fn fresh(cluster: Uuid, directory: Uuid, shards: u16, features: u64, time: UnixMillis) -> Init {
        let member = Member { id: NodeId::FIRST, directory, shards, batch_bytes_max: 0 };
        let (next_raft_group, next_producer, next_replica) =
            (RaftGroupId::FIRST_DATA, ProducerId(0), FIRST_DATA_REPLICA);
        Init { cluster, members: vec![member], features, time, next_raft_group, next_producer, next_replica }
    }

    /// The birth of a cluster, whose members are numbered from 1.
    pub fn cluster(cluster: Uuid, members: Vec<Member>, time: UnixMillis) -> Init {
        Init { members, ..Init::fresh(cluster, Uuid::nil(), 0, FEATURE_CLUSTER, time) }
    }

    /// Whether it has what a node that is alone does not need.
    pub(super) fn is_cluster(&self) -> bool {
        self.features & FEATURE_CLUSTER != 0
    }

    /// The one member of a node that is alone, which every release reads.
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
    /// What it sets for a topic.
    pub fn settings(&self) -> Option<&TopicSettings> {
        match self {
            Command::CreateTopic(create) => Some(&create.settings),
            Command::AlterTopic(alter) => Some(&alter.set),
            _ => None,
        }
    }

    /// The command as bytes.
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
            Command::Topology(reshape) => reshape.put(&mut out),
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

    /// The command of some bytes.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a kind or version of another release, [`Code::InvalidRequest`] for bytes that are
    /// no command, [`Code::InvalidName`] for an illegal topic name.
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
                let (topic, shard) = (reader.topic_id()?, ShardId(reader.u16()?));
                let node = if version == 1 { NodeId::FIRST } else { NodeId(reader.u32()?) };
                Command::PurgeDone { topic, node, shard }
            }
            (8, 1) => Command::FinalizeFeatures { features: reader.u64()? },
            (9, 1) => Command::Announce(Announcement::read(&mut reader)?),
            (10, 1) => {
                Command::SetNodeState { node: NodeId(reader.u32()?), state: NodeState::read(&mut reader)? }
            }
            (11, 1) => Command::SetOffline { node: NodeId(reader.u32()?), offline: read_flag(&mut reader)? },
            (12, 1) => Command::ReplaceNode(read_member(&mut reader)?),
            (13, 1) => Command::NodeRebuilt { node: NodeId(reader.u32()?), directory: reader.uuid()? },
            (14, 1) => Command::RenewReplica {
                raft_group: RaftGroupId(reader.u64()?),
                replica: ReplicaId(reader.u64()?),
            },
            (_, 1) => Command::Topology(TopologyChange::read(&mut reader, kind)?),
            _ => return Err(reader.unsupported(kind, version)),
        };
        if command.version() != version {
            return Err(reader.malformed("another version has this form"));
        }
        reader.end()?;
        Ok(command)
    }

    /// The lowest that can say it: a node that is alone writes what every release reads.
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
            Command::Topology(reshape) => reshape.kind(),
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
    let (cluster, directory, shards) = (reader.uuid()?, reader.uuid()?, reader.u16()?);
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

/// What both versions of a birth have, without its members.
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

fn put_create(out: &mut BytesMut, create: &CreateTopic) {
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

fn read_create(reader: &mut Reader<'_>, version: u16) -> Result<CreateTopic> {
    let id_bits = u128::from_le_bytes(*reader.fixed::<[u8; 16]>()?);
    let time = UnixMillis(reader.i64()?);
    let (partitions, partitions_per_shard_max) = (reader.u32()?, reader.u32()?);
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
