//! A tiered partition's replicated state, and the formats of its objects. The state has a fixed size: it
//! names one manifest in the store, which lists the objects. `FORMAT-objects.md` has the layouts.

mod claim;
mod documents;
mod name;

pub use claim::{ClaimState, Lineage, RESTORED_TAG, Rank, StoreClaim};
pub use documents::{Block, DOCUMENT_BYTES_MAX, Document, Extent, Manifest, ObjectIndex, Page};
pub use name::{ObjectName, Stamp};

use crate::metadata::flat::{ReadContext, Reader, put_head, put_option};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result, UnixMillis};
use flumen_replication::Term;

const PUBLISH: u16 = 13;
const MOVE_LOCAL_START: u16 = 14;
const READING: ReadContext = ReadContext { what: "tiering command", malformed: Code::Corrupt };

/// A manifest's name, and what a leader needs of it while the store is down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ManifestSummary {
    /// Its name.
    pub name: ObjectName,
    /// The log start offset when it was written.
    pub log_start: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// [`Extent::end_position`] of its last object.
    pub end_position: u64,
    /// Its highest timestamp.
    pub max_timestamp: UnixMillis,
    /// [`Manifest::topic_digest`].
    pub topic_digest: u32,
    /// Its first object with a record at or after `log_start`.
    pub oldest: Option<Extent>,
}

impl ManifestSummary {
    /// What it says of a lost manifest: the first object, and a hole for the others.
    pub fn outline(&self) -> Manifest {
        let others = self
            .oldest
            .filter(|oldest| oldest.end < self.end)
            .map(|oldest| Extent::hole(oldest.end..self.end, self.max_timestamp));
        Manifest { log_start: self.log_start, ..Manifest::default() }
            .with_extents(self.oldest.into_iter().chain(others))
    }

    /// The bytes of the batches in its objects.
    pub fn bytes(&self) -> u64 {
        self.oldest.map_or(0, |oldest| self.end_position.saturating_sub(oldest.position))
    }

    fn put(&self, out: &mut BytesMut) {
        self.name.put(out);
        [self.log_start.0, self.end.0, self.end_position].into_iter().for_each(|value| out.put_u64_le(value));
        out.put_i64_le(self.max_timestamp.0);
        out.put_u32_le(self.topic_digest);
        put_option(out, self.oldest, |out, oldest| oldest.put(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<ManifestSummary> {
        Ok(ManifestSummary {
            name: ObjectName::read(reader)?,
            log_start: Offset(reader.u64()?),
            end: Offset(reader.u64()?),
            end_position: reader.u64()?,
            max_timestamp: UnixMillis(reader.i64()?),
            topic_digest: reader.u32()?,
            oldest: reader.option(Extent::read)?,
        })
    }
}

/// The state of a partition that is or was tiered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieredState {
    /// The records from here to `local_start` are only in the store.
    pub log_start: Offset,
    /// The offset below which tiering has deleted the local records.
    pub local_start: Offset,
    /// No later manifest lists an object with this or a lower stamp, unless `manifest` does.
    pub stamp: Stamp,
    /// The publisher's metadata version. A leader with older metadata must not conclude that tiering was
    /// turned off.
    pub metadata_version: u64,
    /// `None` after tiering was turned off.
    pub manifest: Option<ManifestSummary>,
}

impl TieredState {
    /// The log start offset that clients see, given the start of the local log.
    pub fn visible_start(&self, local: Offset) -> Offset {
        if local > self.local_start { local } else { self.log_start.min(local) }
    }

    /// Whether a data loss before `term` may have rolled this state back.
    pub fn predates_loss(&self, term: Term) -> bool {
        term.0.saturating_sub(self.stamp.term) >= Term::LOSS_STEP
    }

    /// Applies a committed command. The two start offsets never move back.
    pub fn apply(&mut self, command: &TierCommand) {
        let new = match *command {
            TierCommand::Publish(new) => new,
            TierCommand::MoveLocalStart { log_start, local_start } => {
                TieredState { log_start, local_start, ..*self }
            }
        };
        let local_start = self.local_start.max(new.local_start);
        let floor = if new.manifest.is_some() { self.log_start } else { self.log_start.max(local_start) };
        *self = TieredState { log_start: new.log_start.max(floor), local_start, ..new };
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        [self.log_start.0, self.local_start.0, self.metadata_version]
            .into_iter()
            .for_each(|value| out.put_u64_le(value));
        self.stamp.put(out);
        put_option(out, self.manifest, |out, manifest| manifest.put(out));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<TieredState> {
        Ok(TieredState {
            log_start: Offset(reader.u64()?),
            local_start: Offset(reader.u64()?),
            metadata_version: reader.u64()?,
            stamp: Stamp::read(reader)?,
            manifest: reader.option(ManifestSummary::read)?,
        })
    }
}

/// A command in a tiered partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierCommand {
    /// Replaces the manifest with one that is verified in the store.
    Publish(TieredState),
    /// Deletes local records that the committed manifest has.
    MoveLocalStart {
        /// The leader's log start offset.
        log_start: Offset,
        /// The new start of the local log.
        local_start: Offset,
    },
}

impl TierCommand {
    /// The offset to which it moves the start of the local log.
    pub fn local_start(&self) -> Offset {
        let (TierCommand::Publish(TieredState { log_start, local_start, .. })
        | TierCommand::MoveLocalStart { log_start, local_start }) = *self;
        local_start.max(log_start)
    }

    /// Encodes it.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            TierCommand::Publish(state) => {
                put_head(&mut out, PUBLISH, 1);
                state.put(&mut out);
            }
            TierCommand::MoveLocalStart { log_start, local_start } => {
                put_head(&mut out, MOVE_LOCAL_START, 1);
                out.put_u64_le(log_start.0);
                out.put_u64_le(local_start.0);
            }
        }
        out.freeze()
    }

    /// Decodes it; `None` for another kind of command. Fails with [`Code::Corrupt`] if it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Option<TierCommand>> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head() {
            Ok((PUBLISH, 1)) => TierCommand::Publish(TieredState::read(&mut reader)?),
            Ok((MOVE_LOCAL_START, 1)) => TierCommand::MoveLocalStart {
                log_start: Offset(reader.u64()?),
                local_start: Offset(reader.u64()?),
            },
            _ => return Ok(None),
        };
        reader.end().map(|()| Some(command))
    }
}
