//! The encoding of mirrors and their changes. The crate's `FORMAT.md` has the layouts.

use super::{LinkPhase, Mirror, MirrorChange, MirrorId, MirrorLink, MirrorPhase, MirrorSource};
use crate::metadata::ReplicationFactor;
use crate::metadata::command::{put_create, read_create};
use crate::metadata::flat::{Reader, put_list, put_string};
use bytes::{BufMut, BytesMut};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Offset, Result, UnixMillis};

const MIRROR_PHASES: [MirrorPhase; 3] = [MirrorPhase::Running, MirrorPhase::Paused, MirrorPhase::Promoted];
const LINK_PHASES: [LinkPhase; 4] =
    [LinkPhase::Mirroring, LinkPhase::Promoting, LinkPhase::PromotingWithLoss, LinkPhase::Promoted];

fn read_phase<T: Copy>(reader: &mut Reader<'_>, phases: &[T]) -> Result<T> {
    phases
        .get(usize::from(reader.u8()?))
        .copied()
        .ok_or_else(|| reader.malformed("a mirror's state is unknown"))
}

fn read_text(reader: &mut Reader<'_>) -> Result<String> {
    reader.string().map(str::to_owned)
}

impl Mirror {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.id.0);
        out.put_u8(self.phase as u8);
        for text in [&self.name, &self.source_cluster, &self.source.credentials] {
            put_string(out, text);
        }
        for list in [&self.source.servers, &self.source.topics, &self.source.groups] {
            put_list(out, list, |out, text| put_string(out, text));
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Mirror> {
        Ok(Mirror {
            id: MirrorId(reader.u64()?),
            phase: read_phase(reader, &MIRROR_PHASES)?,
            name: read_text(reader)?,
            source_cluster: read_text(reader)?,
            source: MirrorSource {
                credentials: read_text(reader)?,
                servers: reader.list(read_text)?,
                topics: reader.list(read_text)?,
                groups: reader.list(read_text)?,
            },
        })
    }
}

impl MirrorLink {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.mirror.0);
        out.put_u64_le(self.generation);
        out.put_slice(self.source_topic.as_bytes());
        self.source_settings.encode(out);
        out.put_u8(self.phase as u8);
        out.put_i64_le(self.since.0);
        put_list(out, &self.ends, |out, end| out.put_u64_le(end.0));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<MirrorLink> {
        Ok(MirrorLink {
            mirror: MirrorId(reader.u64()?),
            generation: reader.u64()?,
            source_topic: reader.uuid()?,
            source_settings: reader.part(TopicSettings::decode)?,
            phase: read_phase(reader, &LINK_PHASES)?,
            since: UnixMillis(reader.i64()?),
            ends: reader.list(|reader| reader.u64().map(Offset))?,
        })
    }
}

impl MirrorChange {
    pub(crate) fn kind(&self) -> u16 {
        match self {
            MirrorChange::Create(_) => 37,
            MirrorChange::SetPhase(..) => 38,
            MirrorChange::Delete(_) => 39,
            MirrorChange::CreateTopic(..) => 40,
            MirrorChange::Link(..) => 41,
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            MirrorChange::Create(mirror) => mirror.put(out),
            MirrorChange::SetPhase(id, phase) => {
                out.put_u64_le(id.0);
                out.put_u8(*phase as u8);
            }
            MirrorChange::Delete(id) => out.put_u64_le(id.0),
            MirrorChange::CreateTopic(create, link) => {
                put_create(out, create);
                if create.replication == ReplicationFactor::Cluster {
                    out.put_u16_le(create.replication.number());
                }
                link.put(out);
            }
            MirrorChange::Link(topic, link, settings) => {
                out.put_slice(topic.0.as_bytes());
                link.put(out);
                settings.encode(out);
            }
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>, kind: u16) -> Result<MirrorChange> {
        Ok(match kind {
            37 => MirrorChange::Create(Mirror::read(reader)?),
            38 => MirrorChange::SetPhase(MirrorId(reader.u64()?), read_phase(reader, &MIRROR_PHASES)?),
            39 => MirrorChange::Delete(MirrorId(reader.u64()?)),
            40 => MirrorChange::CreateTopic(read_create(reader, 2)?, MirrorLink::read(reader)?),
            _ => MirrorChange::Link(
                reader.topic_id()?,
                MirrorLink::read(reader)?,
                reader.part(TopicSettings::decode)?,
            ),
        })
    }
}
