//! The checkpoint of one Raft group and its encoding. A checkpoint holds enough state that all journal frames
//! up to its applied index can be recycled. This module does no I/O.

use crate::codec::{Reader, put_bytes};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, TopicId};
use flumen_replication::{Conf, HardState, Index, ReplicaId, SnapshotPoint, Term, TermId, TermIds};

/// The newest version that this build reads. The oldest one that suffices is written.
const VERSION: u8 = 3;

/// A range of acknowledged records that are corrupt or lost on this node. Records from `from` on are not
/// served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// The first offset that may be lost.
    pub from: Offset,
    /// The offset at which intact records resume; equal to `from` if none are known.
    pub to: Offset,
}

/// The durable state of a Raft group at its applied index, except for the contents of its segment files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftGroupState {
    /// The topic id; [`TopicId::INTERNAL`] for an internal Raft group.
    pub topic: TopicId,
    /// The partition's number within the topic.
    pub partition: PartitionNumber,
    /// This replica's id. A replica on a wiped disk gets a new id.
    pub replica: ReplicaId,
    /// The start of this replica's Raft log: the applied index, its term, and the configuration at that
    /// index.
    pub start: SnapshotPoint,
    /// The hard state at the time of the checkpoint.
    pub hard_state: HardState,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset of the next record.
    pub next_offset: Offset,
    /// The first offset of each leader epoch in ascending order, starting with the epoch that contains
    /// `log_start`.
    pub epochs: Vec<(Term, Offset)>,
    /// The newest term ids among the applied entries.
    pub term_ids: TermIds,
    /// Set while acknowledged data is corrupt or lost. The partition is then read-only, and is served up to
    /// this range.
    pub corrupt_range: Option<CorruptRange>,
    /// The committed records that a snapshot install skipped and that still have to be backfilled, as
    /// ascending half-open ranges.
    pub holes: Vec<(Offset, Offset)>,
    /// The encoded state of the segments. Empty for an internal Raft group and for a partition without data.
    pub segments: Bytes,
    /// The state machine's snapshot: producer state, metadata or committed offsets.
    pub machine: Bytes,
}

impl RaftGroupState {
    /// The state of a new Raft group, before its first entry.
    pub fn initial(
        topic: TopicId,
        partition: PartitionNumber,
        replica: ReplicaId,
        start: SnapshotPoint,
    ) -> RaftGroupState {
        let hard_state = HardState { term: start.term, vote: ReplicaId(0), commit: start.index };
        RaftGroupState {
            topic,
            partition,
            replica,
            start,
            hard_state,
            log_start: Offset(0),
            next_offset: Offset(0),
            epochs: Vec::new(),
            term_ids: TermIds::default(),
            corrupt_range: None,
            holes: Vec::new(),
            segments: Bytes::new(),
            machine: Bytes::new(),
        }
    }

    /// Encodes the state as specified in FORMAT.md, "Group state".
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(160 + self.segments.len() + self.machine.len());

        // A build rejects a newer version than its own, so a field raises the version only when it is used.
        let version = match (self.term_ids.is_empty(), self.holes.is_empty()) {
            (true, true) => 1,
            (true, false) => 2,
            (false, _) => 3,
        };
        out.put_u8(version);
        out.put_u8(u8::from(self.corrupt_range.is_some()));

        out.put_u128_le(self.topic.0.as_u128());
        out.put_u32_le(self.partition.0);
        out.put_u64_le(self.replica.0);
        out.put_u64_le(self.start.index.0);
        out.put_u32_le(self.start.term.0);
        put_bytes(&mut out, &self.start.conf.encode());
        out.put_u32_le(self.hard_state.term.0);
        out.put_u64_le(self.hard_state.vote.0);
        out.put_u64_le(self.hard_state.commit.0);

        out.put_u64_le(self.log_start.0);
        out.put_u64_le(self.next_offset.0);
        out.put_u32_le(self.epochs.len() as u32);
        for (term, offset) in &self.epochs {
            out.put_u32_le(term.0);
            out.put_u64_le(offset.0);
        }

        if let Some(corrupt) = self.corrupt_range {
            out.put_u64_le(corrupt.from.0);
            out.put_u64_le(corrupt.to.0);
        }
        if version >= 2 {
            out.put_u32_le(self.holes.len() as u32);
            for (from, to) in &self.holes {
                out.put_u64_le(from.0);
                out.put_u64_le(to.0);
            }
        }
        if version >= 3 {
            out.put_u32_le(self.term_ids.as_slice().len() as u32);
            for (index, id) in self.term_ids.as_slice() {
                out.put_u64_le(index.0);
                out.put_u64_le(id.get());
            }
        }

        put_bytes(&mut out, &self.segments);
        put_bytes(&mut out, &self.machine);
        out.freeze()
    }

    /// Decodes the output of [`RaftGroupState::encode`]. The Raft group id is used only in errors.
    pub fn decode(bytes: Bytes, raft_group: RaftGroupId) -> Result<RaftGroupState> {
        let mut reader = Reader::new(bytes, "a Raft group's checkpoint");
        let version = reader.u8()?;
        check_version(version, raft_group)?;

        let has_corruption = reader.u8()? != 0;
        let topic = TopicId(uuid::Uuid::from_u128(reader.u128()?));
        let partition = PartitionNumber(reader.u32()?);
        let replica = ReplicaId(reader.u64()?);
        let start = decode_start(&mut reader, raft_group)?;
        let hard_state = HardState {
            term: Term(reader.u32()?),
            vote: ReplicaId(reader.u64()?),
            commit: Index(reader.u64()?),
        };

        let log_start = Offset(reader.u64()?);
        let next_offset = Offset(reader.u64()?);
        let mut epochs = Vec::new();
        for _ in 0..reader.count(12)? {
            epochs.push((Term(reader.u32()?), Offset(reader.u64()?)));
        }

        // Holes and term ids are written whenever there are any, so an older version means that there are
        // none.
        let corrupt = match has_corruption {
            true => Some(CorruptRange { from: Offset(reader.u64()?), to: Offset(reader.u64()?) }),
            false => None,
        };
        let holes = if version >= 2 { decode_holes(&mut reader)? } else { Vec::new() };
        let term_ids = if version >= 3 { decode_term_ids(&mut reader)? } else { TermIds::default() };

        let segments = reader.bytes()?;
        let machine = reader.bytes()?;
        reader.end()?;

        Ok(RaftGroupState {
            topic,
            partition,
            replica,
            start,
            hard_state,
            log_start,
            next_offset,
            epochs,
            term_ids,
            corrupt_range: corrupt,
            holes,
            segments,
            machine,
        })
    }

    /// Whether the entries that both states have applied are the same. `None` if their term ids cannot tell.
    pub fn has_same_history(&self, other: &RaftGroupState) -> Option<bool> {
        self.term_ids.agree_up_to(&other.term_ids, self.start.index.min(other.start.index))
    }

    /// Records that `term` starts at `offset`, unless that term or a newer one is already recorded.
    #[inline]
    pub fn note_epoch(&mut self, term: Term, offset: Offset) {
        if self.epochs.last().is_none_or(|&(last, _)| last < term) {
            self.epochs.push((term, offset));
        }
    }

    /// Advances the log start offset, and drops the epochs that end below it. It never moves back: of two
    /// concurrent proposals, the lower may commit last.
    pub fn move_log_start(&mut self, to: Offset) {
        if to <= self.log_start {
            return;
        }
        self.log_start = to;
        let keep = self.epochs.partition_point(|&(_, first)| first <= to).saturating_sub(1);
        self.epochs.drain(..keep);
        self.clip_holes();
    }

    /// Records that the records in `from..to` are missing.
    pub fn note_hole(&mut self, from: Offset, to: Offset) {
        self.holes.push((from, to));
        self.clip_holes();
    }

    /// Records that the first hole was backfilled up to `to`.
    pub fn note_backfilled(&mut self, to: Offset) {
        if let Some(hole) = self.holes.first_mut() {
            hole.0 = hole.0.max(to);
        }
        self.clip_holes();
    }

    /// Trims the holes to the log start offset, since deleted records need no backfill.
    fn clip_holes(&mut self) {
        let log_start = self.log_start;
        self.holes.iter_mut().for_each(|hole| hole.0 = hole.0.max(log_start));
        self.holes.retain(|(from, to)| from < to);
    }
}

fn check_version(version: u8, raft_group: RaftGroupId) -> Result<()> {
    if !(1..=VERSION).contains(&version) {
        return Err(Error::new(
            Code::Unsupported,
            format!(
                "the checkpoint of Raft group {raft_group} has version {version}, but this build \
                     reads up to {VERSION}; run a newer version of Flumen"
            ),
        ));
    }
    Ok(())
}

fn decode_start(reader: &mut Reader, raft_group: RaftGroupId) -> Result<SnapshotPoint> {
    let index = Index(reader.u64()?);
    let term = Term(reader.u32()?);
    let conf_bytes = reader.bytes()?;
    let conf = Conf::decode(&conf_bytes).map_err(|why| {
        Error::new(
            Code::Corrupt,
            format!("failed to decode the configuration of Raft group {raft_group}: {why}"),
        )
    })?;
    Ok(SnapshotPoint { index, term, conf })
}

fn decode_holes(reader: &mut Reader) -> Result<Vec<(Offset, Offset)>> {
    (0..reader.count(16)?).map(|_| Ok((Offset(reader.u64()?), Offset(reader.u64()?)))).collect()
}

fn decode_term_ids(reader: &mut Reader) -> Result<TermIds> {
    let mut ids = TermIds::default();
    for _ in 0..reader.count(16)? {
        let index = Index(reader.u64()?);
        let id = TermId::new(reader.u64()?);
        ids.push(index, id.ok_or_else(|| Error::new(Code::Corrupt, "a checkpoint has an invalid term id"))?);
    }
    Ok(ids)
}

#[cfg(test)]
mod tests;
