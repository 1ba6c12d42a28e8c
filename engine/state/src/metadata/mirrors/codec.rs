//! The encoding of mirrors and their changes. The crate's `FORMAT.md` has the layouts.

use super::{
    LinkPhase, Mirror, MirrorChange, MirrorId, MirrorLink, MirrorOptions, MirrorPhase, MirrorSource,
};
use crate::metadata::ReplicationFactor;
use crate::metadata::command::{put_create, read_create};
use crate::metadata::flat::{Reader, put_list, put_string};
use bytes::{BufMut, BytesMut};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Offset, Result, UnixMillis};
use std::sync::Arc;

const MIRROR_PHASES: [MirrorPhase; 3] = [MirrorPhase::Running, MirrorPhase::Paused, MirrorPhase::Promoted];
/// The bits of the options' first flag byte.
const DROPS_DELETED_GROUPS: u8 = 1;
const ACCEPTS_ONE_REPLICA: u8 = 2;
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

fn put_numbers(out: &mut BytesMut, numbers: &[u64]) {
    put_list(out, numbers, |out, number| out.put_u64_le(*number));
}

impl MirrorSource {
    fn put(&self, out: &mut BytesMut) {
        put_string(out, &self.credentials);
        for list in [&self.servers, &self.topics, &self.groups] {
            put_list(out, list, |out, text| put_string(out, text));
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<MirrorSource> {
        Ok(MirrorSource {
            credentials: read_text(reader)?,
            servers: reader.list(read_text)?,
            topics: reader.list(read_text)?,
            groups: reader.list(read_text)?,
        })
    }
}

impl MirrorOptions {
    fn put(&self, out: &mut BytesMut) {
        for list in [&self.excluded_topics, &self.excluded_groups, &self.brokers] {
            put_list(out, list, |out, text| put_string(out, text));
        }
        out.put_i64_le(self.created.0);
        let drops = if self.drops_deleted_groups { DROPS_DELETED_GROUPS } else { 0 };
        let accepts = if self.accepts_one_replica { ACCEPTS_ONE_REPLICA } else { 0 };
        out.put_slice(&[drops | accepts, self.follows_acls.into(), self.follows_users.into()]);
    }

    fn read(reader: &mut Reader<'_>) -> Result<MirrorOptions> {
        let excluded_topics = reader.list(read_text)?;
        let excluded_groups = reader.list(read_text)?;
        let brokers = reader.list(read_text)?;
        let created = UnixMillis(reader.i64()?);
        let flags = reader.u8()?;
        if flags & !(DROPS_DELETED_GROUPS | ACCEPTS_ONE_REPLICA) != 0 {
            return Err(reader.malformed("a mirror's option is unknown"));
        }
        Ok(MirrorOptions {
            excluded_topics,
            excluded_groups,
            brokers,
            created,
            drops_deleted_groups: flags & DROPS_DELETED_GROUPS != 0,
            accepts_one_replica: flags & ACCEPTS_ONE_REPLICA != 0,
            follows_acls: reader.flag()?,
            follows_users: reader.flag()?,
        })
    }
}

impl Mirror {
    pub(crate) fn has_options(&self) -> bool {
        self.options != MirrorOptions::default()
    }

    /// What a snapshot with `Feature::MirrorOptions` adds.
    pub(crate) fn put_options(&self, out: &mut BytesMut) {
        self.options.put(out);
        put_numbers(out, &Vec::from_iter(self.created_entries.iter().copied()));
    }

    pub(crate) fn read_options(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        self.options = MirrorOptions::read(reader)?;
        self.created_entries = Arc::new(reader.sorted(Reader::u64, |digest| digest)?.into_iter().collect());
        Ok(())
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.id.0);
        out.put_u8(self.phase as u8);
        put_string(out, &self.name);
        put_string(out, &self.source_cluster);
        self.source.put(out);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Mirror> {
        Ok(Mirror {
            id: MirrorId(reader.u64()?),
            phase: read_phase(reader, &MIRROR_PHASES)?,
            name: read_text(reader)?,
            source_cluster: read_text(reader)?,
            source: MirrorSource::read(reader)?,
            options: MirrorOptions::default(),
            created_entries: Arc::default(),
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
            MirrorChange::Create(mirror) if mirror.has_options() => 46,
            MirrorChange::Create(_) => 37,
            MirrorChange::SetPhase(..) => 38,
            MirrorChange::Delete(_) => 39,
            MirrorChange::CreateTopic(..) => 40,
            MirrorChange::Link(..) => 41,
            MirrorChange::Alter(..) => 47,
            MirrorChange::Entries(..) => 48,
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            MirrorChange::Create(mirror) => {
                mirror.put(out);
                if mirror.has_options() {
                    mirror.options.put(out);
                }
            }
            MirrorChange::Alter(id, source, options) => {
                out.put_u64_le(id.0);
                source.put(out);
                options.put(out);
            }
            MirrorChange::Entries(id, added, removed) => {
                out.put_u64_le(id.0);
                put_numbers(out, added);
                put_numbers(out, removed);
            }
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
            46 => match (Mirror::read(reader)?, MirrorOptions::read(reader)?) {
                (_, options) if options == MirrorOptions::default() => {
                    return Err(reader.malformed("a mirror without options is kind 37"));
                }
                (mirror, options) => MirrorChange::Create(Mirror { options, ..mirror }),
            },
            47 => MirrorChange::Alter(
                MirrorId(reader.u64()?),
                MirrorSource::read(reader)?,
                MirrorOptions::read(reader)?,
            ),
            48 => MirrorChange::Entries(
                MirrorId(reader.u64()?),
                reader.list(Reader::u64)?,
                reader.list(Reader::u64)?,
            ),
            _ => MirrorChange::Link(
                reader.topic_id()?,
                MirrorLink::read(reader)?,
                reader.part(TopicSettings::decode)?,
            ),
        })
    }
}
