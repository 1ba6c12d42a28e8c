//! A consumer group's newest generation as it is durable: who belongs to it and what each member was assigned.
//! Values and their bytes only; who may join, and when, is decided in `groups`. Layout: `FORMAT.md` beside the crate.

use crate::metadata::flat::{Reader, put_count, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Result, UnixMillis};

/// One of the ways to share partitions that a member knows, with what it says in it.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The assignor's name: `range`, `cooperative-sticky`.
    pub name: Box<str>,
    /// What the member says to the assignor. The node reads it only to learn which topics are subscribed to.
    pub metadata: Bytes,
}

/// A generation of a group. Without members the group is empty, since then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    /// Its number; the next one's is higher.
    pub number: i32,
    /// When it became so.
    pub since: UnixMillis,
    /// `consumer`, `connect`.
    pub protocol_type: Box<str>,
    /// The protocol that was chosen; empty without members.
    pub protocol: Box<str>,
    /// The member that assigned; empty without members.
    pub leader: Box<str>,
    /// The members, by id.
    pub members: Vec<GroupMember>,
}

/// A member of a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id, given by the node.
    pub id: Box<str>,
    /// The name of a static member, which outlives its ids.
    pub instance: Option<Box<str>>,
    /// What the client calls itself.
    pub client_id: Box<str>,
    /// Where the client was, for people.
    pub client_host: Box<str>,
    /// It is gone when it was not heard of for this long.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for it.
    pub rebalance_timeout_ms: i32,
    /// What it was assigned.
    pub assignment: Bytes,
    /// The protocols that it knows, the best first.
    pub protocols: Vec<Protocol>,
}

/// Number, time, three lengths and the count of members.
const GENERATION_BYTES: u64 = 4 + 8 + 3 * 4 + 4;
/// Three lengths, the mark of a static name, two times, the assignment's length and the count of protocols.
const MEMBER_BYTES: u64 = 3 * 4 + 1 + 2 * 4 + 4 + 4;
/// Two lengths.
const PROTOCOL_BYTES: u64 = 8;

impl Protocol {
    /// What it takes in a snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        PROTOCOL_BYTES + (self.name.len() + self.metadata.len()) as u64
    }
}

impl GroupMember {
    /// What it takes in a snapshot.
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
            _ => return Err(reader.malformed("a member is neither static nor not")),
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
    /// Whether it stands for a share group: no other one has a leader and no members.
    pub fn is_share_group(&self) -> bool {
        self.members.is_empty() && &*self.leader == crate::groups::SHARE
    }

    /// That of a group whose consumers only commit: it never had members.
    pub fn without_members(since: UnixMillis) -> Generation {
        let (protocol_type, protocol, leader) = Default::default();
        Generation { number: 0, since, protocol_type, protocol, leader, members: Vec::new() }
    }

    /// What it takes in a snapshot, without its group's name.
    pub(crate) fn bytes(&self) -> u64 {
        let names = self.protocol_type.len() + self.protocol.len() + self.leader.len();
        GENERATION_BYTES + names as u64 + self.members.iter().map(GroupMember::bytes).sum::<u64>()
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        self.put_head(out);
        self.members.iter().for_each(|member| member.put(out));
    }

    /// All that stands before the members.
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
                return Err(reader.malformed("a group's members are not in the order of their ids"));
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
