//! The durable generation of a consumer group: its members and their assignments. Plain values and their
//! encoding; the protocol is in `groups`. The crate's `FORMAT.md` has the layout.

use crate::metadata::flat::{Reader, put_count, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Result, UnixMillis};

/// A protocol (assignor) that a member supports, with its metadata for it.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The assignor's name: `range`, `cooperative-sticky`.
    pub name: Box<str>,
    /// The member's metadata for the assignor. The coordinator reads it only to learn the subscribed topics.
    pub metadata: Bytes,
}

/// A generation of a group. One without members marks the group as empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    /// Its number; the next one's is higher.
    pub number: i32,
    /// When the generation began.
    pub since: UnixMillis,
    /// The protocol type, for example `consumer` or `connect`.
    pub protocol_type: Box<str>,
    /// The protocol that was chosen; empty without members.
    pub protocol: Box<str>,
    /// The group leader; empty without members.
    pub leader: Box<str>,
    /// The members, by id.
    pub members: Vec<GroupMember>,
}

/// A member of a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id, issued by the coordinator.
    pub id: Box<str>,
    /// The instance id of a static member, which outlives its member ids.
    pub instance: Option<Box<str>>,
    /// The client id.
    pub client_id: Box<str>,
    /// The client's address, for display only.
    pub client_host: Box<str>,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for it.
    pub rebalance_timeout_ms: i32,
    /// Its assignment.
    pub assignment: Bytes,
    /// The protocols that it supports, in order of preference.
    pub protocols: Vec<Protocol>,
}

/// Number, time, three lengths and the count of members.
const GENERATION_BYTES: u64 = 4 + 8 + 3 * 4 + 4;
/// Three lengths, the static member flag, two timeouts, the assignment's length and the protocol count.
const MEMBER_BYTES: u64 = 3 * 4 + 1 + 2 * 4 + 4 + 4;
/// Two lengths.
const PROTOCOL_BYTES: u64 = 8;

impl Protocol {
    /// Its size in a snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        PROTOCOL_BYTES + (self.name.len() + self.metadata.len()) as u64
    }
}

impl GroupMember {
    /// Its size in a snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        let instance = self.instance.as_ref().map_or(0, |instance| 4 + instance.len());
        let own = self.id.len() + instance + self.client_id.len() + self.client_host.len();
        let protocols: u64 = self.protocols.iter().map(Protocol::bytes).sum();
        MEMBER_BYTES + (own + self.assignment.len()) as u64 + protocols
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_string(out, &self.id);
        out.put_u8(u8::from(self.instance.is_some()));
        if let Some(instance) = &self.instance {
            put_string(out, instance);
        }
        put_string(out, &self.client_id);
        put_string(out, &self.client_host);
        out.put_i32_le(self.session_timeout_ms);
        out.put_i32_le(self.rebalance_timeout_ms);
        put_bytes(out, &self.assignment);
        put_count(out, self.protocols.len());
        for protocol in &self.protocols {
            put_string(out, &protocol.name);
            put_bytes(out, &protocol.metadata);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<GroupMember> {
        let id = reader.string()?.into();
        let instance = match reader.u8()? {
            0 => None,
            1 => Some(reader.string()?.into()),
            _ => return Err(reader.malformed("a member's static flag is neither 0 nor 1")),
        };
        Ok(GroupMember {
            id,
            instance,
            client_id: reader.string()?.into(),
            client_host: reader.string()?.into(),
            session_timeout_ms: reader.i32()?,
            rebalance_timeout_ms: reader.i32()?,
            assignment: read_bytes(reader)?,
            protocols: {
                let count = reader.count(PROTOCOL_BYTES as usize)?;
                (0..count).map(|_| read_protocol(reader)).collect::<Result<_>>()?
            },
        })
    }
}

impl Generation {
    /// Whether it stores a share group. No other generation has a leader but no members.
    pub fn is_share_group(&self) -> bool {
        self.members.is_empty() && &*self.leader == crate::groups::SHARE
    }

    /// The generation of a group that never had members, because its consumers only commit offsets.
    pub fn without_members(since: UnixMillis) -> Generation {
        let (protocol_type, protocol, leader) = Default::default();
        Generation { number: 0, since, protocol_type, protocol, leader, members: Vec::new() }
    }

    /// Its size in a snapshot, without the group's name.
    pub(crate) fn bytes(&self) -> u64 {
        let names = self.protocol_type.len() + self.protocol.len() + self.leader.len();
        GENERATION_BYTES + names as u64 + self.members.iter().map(GroupMember::bytes).sum::<u64>()
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        self.put_head(out);
        self.members.iter().for_each(|member| member.put(out));
    }

    /// Writes the fields that precede the members.
    pub(super) fn put_head(&self, out: &mut BytesMut) {
        out.put_i32_le(self.number);
        out.put_i64_le(self.since.0);
        put_string(out, &self.protocol_type);
        put_string(out, &self.protocol);
        put_string(out, &self.leader);
        put_count(out, self.members.len());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Generation> {
        let mut generation = Generation {
            number: reader.i32()?,
            since: UnixMillis(reader.i64()?),
            protocol_type: reader.string()?.into(),
            protocol: reader.string()?.into(),
            leader: reader.string()?.into(),
            members: Vec::new(),
        };
        for _ in 0..reader.count(MEMBER_BYTES as usize)? {
            let member = GroupMember::read(reader)?;
            if generation.members.last().is_some_and(|last| last.id >= member.id) {
                return Err(reader.malformed("a group's members are not sorted by id"));
            }
            generation.members.push(member);
        }
        Ok(generation)
    }
}

fn read_protocol(reader: &mut Reader<'_>) -> Result<Protocol> {
    Ok(Protocol { name: reader.string()?.into(), metadata: read_bytes(reader)? })
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn read_bytes(reader: &mut Reader<'_>) -> Result<Bytes> {
    let len = reader.u32()? as usize;
    Ok(Bytes::copy_from_slice(reader.bytes(len)?))
}
