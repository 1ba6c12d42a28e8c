//! The replicated state of a partition that is or was mirrored. The crate's `FORMAT.md` has the layouts.

use crate::metadata::flat::{ReadContext, Reader, put_head, put_option};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::batch::BatchView;
use flumen_model::{Code, Offset, Result, UnixMillis};

const BEGIN: u16 = 8;
const SYNCED: u16 = 9;
const RELEASE_COMMITTED: u16 = 10;
const PROMOTE: u16 = 11;
const END_COPY: u16 = 12;
const SOURCE: u16 = 15;
const READING: ReadContext = ReadContext { what: "mirror command of a partition", malformed: Code::Corrupt };

/// What identifies a copied batch, so that a leader can verify that the source still has the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The batch's base offset.
    pub base_offset: Offset,
    /// The offset after it.
    pub next_offset: Offset,
    /// `None` if compaction has changed the batch.
    pub digest: Option<u32>,
}

impl Fingerprint {
    /// `None` for a placeholder, which only one side may have.
    pub fn of(batch: &BatchView<'_>) -> Option<Fingerprint> {
        let digest = match batch.is_control() {
            // An abort marker is encoded again, which changes its CRC.
            true => (batch.producer_id()?.0 ^ batch.max_timestamp().0) as u32,
            false => batch.crc(),
        };
        let digest = (!batch.is_rewritten()).then_some(digest);
        Some(Fingerprint { base_offset: batch.base_offset(), next_offset: batch.next_offset(), digest })
    }
}

/// What a later leader must know of the source partition, even if the source is truncated or lost by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceState {
    /// The source's leader epoch of the copied batches from `epoch_start` on; −1 if it is unknown.
    pub leader_epoch: i64,
    /// The base offset of the first batch with `leader_epoch`, which may not be copied yet.
    pub epoch_start: Offset,
    /// An offset that the source has reached. It is stored again only if the gap of a promotion must end
    /// later.
    pub end: Offset,
}

impl SourceState {
    /// Nothing is known.
    pub const UNKNOWN: SourceState = SourceState { leader_epoch: -1, epoch_start: Offset(0), end: Offset(0) };

    fn fields(self) -> [u64; 3] {
        [self.leader_epoch as u64, self.epoch_start.0, self.end.0]
    }

    fn read(reader: &mut Reader<'_>) -> Result<SourceState> {
        Ok(SourceState {
            leader_epoch: reader.i64()?,
            epoch_start: Offset(reader.u64()?),
            end: Offset(reader.u64()?),
        })
    }
}

/// A partition command of a mirror. It takes no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorCommand {
    /// Makes the partition read-only, and clears its producers and transactions.
    Begin {
        /// The generation of the topic's link.
        generation: u64,
        /// The log start offset that the partition gets once it has reached that offset.
        log_start: Offset,
        /// When the first records were requested.
        time: UnixMillis,
    },
    /// The partition has all records that the source had at this time.
    Synced(UnixMillis),
    /// Ends the open transactions that the source has committed. Compaction may have removed their markers
    /// there.
    ReleaseCommitted,
    /// The copy ends at this offset. Only abort markers and a gap follow before the promotion.
    EndCopy(Offset),
    /// Makes the partition writable, and clears its transactions.
    Promote,
    /// Stores what is known of the source. It needs `Feature::MirrorOptions`.
    Source(SourceState),
}

impl MirrorCommand {
    /// Encodes the command.
    pub fn encode(self) -> Bytes {
        let (kind, fields): (_, &[u64]) = match self {
            MirrorCommand::Begin { generation, log_start, time } => {
                (BEGIN, &[generation, log_start.0, time.0 as u64])
            }
            MirrorCommand::Synced(time) => (SYNCED, &[time.0 as u64]),
            MirrorCommand::ReleaseCommitted => (RELEASE_COMMITTED, &[]),
            MirrorCommand::EndCopy(end) => (END_COPY, &[end.0]),
            MirrorCommand::Promote => (PROMOTE, &[]),
            MirrorCommand::Source(source) => (SOURCE, &source.fields()),
        };
        let mut out = BytesMut::with_capacity(32);
        put_head(&mut out, kind, 1);
        fields.iter().for_each(|field| out.put_u64_le(*field));
        out.freeze()
    }

    /// Decodes a partition command; `None` if it is of another kind or version.
    ///
    /// # Errors
    /// [`Code::Corrupt`] for invalid bytes.
    pub fn decode(bytes: &[u8]) -> Result<Option<MirrorCommand>> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head()? {
            (BEGIN, 1) => MirrorCommand::Begin {
                generation: reader.u64()?,
                log_start: Offset(reader.u64()?),
                time: UnixMillis(reader.i64()?),
            },
            (SYNCED, 1) => MirrorCommand::Synced(UnixMillis(reader.i64()?)),
            (RELEASE_COMMITTED, 1) => MirrorCommand::ReleaseCommitted,
            (END_COPY, 1) => MirrorCommand::EndCopy(Offset(reader.u64()?)),
            (PROMOTE, 1) => MirrorCommand::Promote,
            (SOURCE, 1) => MirrorCommand::Source(SourceState::read(&mut reader)?),
            _ => return Ok(None),
        };
        reader.end().map(|()| Some(command))
    }
}

/// The result of a partition's mirror commands and copied batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirroredState {
    /// The generation of the topic's link.
    pub generation: u64,
    /// The source's log start offset when the copy began.
    pub log_start: Offset,
    /// When the copy began, or was last known to be complete.
    pub synced_at: UnixMillis,
    /// The last copied batch.
    pub last: Option<Fingerprint>,
    /// Where the copy has ended.
    pub copy_end: Option<Offset>,
    /// Whether the partition accepts producers.
    pub is_promoted: bool,
    /// `None` until it is stored.
    pub source: Option<SourceState>,
}

impl MirroredState {
    /// Applies a command.
    pub fn apply(&mut self, command: MirrorCommand) {
        match command {
            MirrorCommand::Begin { generation, log_start, time } => {
                let source = self.source.filter(|_| self.generation == generation);
                *self = MirroredState {
                    generation,
                    log_start,
                    synced_at: time,
                    source,
                    ..MirroredState::default()
                }
            }
            MirrorCommand::Synced(time) => self.synced_at = time,
            MirrorCommand::ReleaseCommitted => {}
            MirrorCommand::EndCopy(end) => self.copy_end = self.copy_end.or(Some(end)),
            MirrorCommand::Promote => self.is_promoted = true,
            MirrorCommand::Source(source) => self.source = Some(source),
        }
    }

    /// Applies a copied batch.
    pub fn add(&mut self, batch: &BatchView<'_>) {
        self.last = Fingerprint::of(batch).or(self.last);
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.generation);
        out.put_u64_le(self.log_start.0);
        out.put_i64_le(self.synced_at.0);
        put_option(out, self.last, |out, last| {
            out.put_u64_le(last.base_offset.0);
            out.put_u64_le(last.next_offset.0);
            put_option(out, last.digest, BytesMut::put_u32_le);
        });
        put_option(out, self.copy_end, |out, end| out.put_u64_le(end.0));
        out.put_u8(self.is_promoted.into());
        self.source.into_iter().flat_map(SourceState::fields).for_each(|field| out.put_u64_le(field));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<MirroredState> {
        Ok(MirroredState {
            generation: reader.u64()?,
            log_start: Offset(reader.u64()?),
            synced_at: UnixMillis(reader.i64()?),
            last: reader.option(|reader| {
                let base_offset = Offset(reader.u64()?);
                let next_offset = Offset(reader.u64()?);
                Ok(Fingerprint { base_offset, next_offset, digest: reader.option(Reader::u32)? })
            })?,
            copy_end: reader.option(Reader::u64)?.map(Offset),
            is_promoted: reader.flag()?,
            source: (!reader.is_at_end()).then(|| SourceState::read(reader)).transpose()?,
        })
    }
}
