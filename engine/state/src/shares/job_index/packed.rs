//! The jobs that no worker needs yet, in a few bytes each. They are stored in chunks of neighbouring offsets.
//! A change decodes and encodes its whole chunk.

use super::oldest::{Candidate, candidates};
use super::{Job, Phase};
use flumen_model::node::codec::{Reader, put_varint};
use flumen_model::{Offset, Result, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

const CHUNK_JOBS: usize = if cfg!(test) { 8 } else { 128 };
/// A chunk's entries in the three trees, which are about half full.
const CHUNK_OVERHEAD_BYTES: usize = 176;
const PHASES: [Phase; 3] = [Phase::Scheduled, Phase::Blocked, Phase::Ready];

/// The flags of a job, above the two bits of its phase. A field follows only if it cannot be derived from the
/// previous job.
const HAS_PREDECESSOR: u8 = 4;
const HAS_GAP: u8 = 8;
const HAS_NEW_KEY: u8 = 16;
const HAS_NEW_DUE: u8 = 32;
const LIVES_LONGER: u8 = 64;

pub(super) type Jobs = Vec<(Offset, Job)>;

#[derive(Clone, Debug)]
struct Chunk {
    bytes: Box<[u8]>,
    last: Offset,
    /// Of its scheduled jobs.
    first_due: UnixMillis,
    first_lives_from: UnixMillis,
    counts: [u8; 3],
    sequences: u8,
}

impl Chunk {
    fn of(jobs: &[(Offset, Job)]) -> Chunk {
        let mut bytes = Vec::with_capacity(16 * jobs.len());
        let mut next = jobs[0].0;
        let mut previous = Job::default();
        let mut counts = [0; 3];
        let mut sequences = 0;
        let mut first_due = UnixMillis(i64::MAX);
        let mut first_lives_from = UnixMillis(i64::MAX);
        for &(offset, job) in jobs {
            debug_assert!(job.can_be_packed() && offset >= next);
            let flags = job.phase as u8
                | (u8::from(job.has_predecessor) * HAS_PREDECESSOR)
                | (u8::from(offset != next) * HAS_GAP)
                | (u8::from(job.key != previous.key) * HAS_NEW_KEY)
                | (u8::from(job.due != previous.due) * HAS_NEW_DUE)
                | (u8::from(job.lives_from != job.due) * LIVES_LONGER);
            bytes.push(flags);
            if flags & HAS_NEW_KEY != 0 {
                bytes.extend_from_slice(&job.key.map_or(0, NonZeroU64::get).to_le_bytes());
            }
            for (flag, delta) in [
                (HAS_GAP, (offset.0 - next.0) as i64),
                (HAS_NEW_DUE, job.due.0.wrapping_sub(previous.due.0)),
                (LIVES_LONGER, job.lives_from.0.wrapping_sub(previous.lives_from.0)),
            ] {
                if flags & flag != 0 {
                    put_varint(&mut bytes, delta);
                }
            }
            counts[job.phase as usize] += 1;
            sequences += u8::from(job.key.is_none() || flags & (HAS_GAP | HAS_NEW_KEY) != 0);
            if job.phase == Phase::Scheduled {
                first_due = first_due.min(job.due);
            }
            first_lives_from = first_lives_from.min(job.lives_from);
            next = offset.plus(1);
            previous = job;
        }
        Chunk {
            bytes: bytes[..].into(),
            last: Offset(next.0 - 1),
            first_due,
            first_lives_from,
            counts,
            sequences,
        }
    }

    fn jobs(&self, mut next: Offset) -> impl Iterator<Item = (Offset, Job)> {
        let mut reader = Reader::new(&self.bytes);
        let mut job = Job::default();
        let mut read = move || -> Result<(Offset, Job)> {
            let flags = reader.byte()?;
            job.phase = PHASES[usize::from(flags & 3)];
            job.has_predecessor = flags & HAS_PREDECESSOR != 0;
            if flags & HAS_NEW_KEY != 0 {
                job.key = NonZeroU64::new(u64::from_le_bytes(
                    reader.take(8)?.try_into().expect("it has eight bytes"),
                ));
            }
            let mut delta = |flag: u8| if flags & flag == 0 { Ok(0) } else { reader.long() };
            let offset = next.plus(delta(HAS_GAP)? as u64);
            job.due.0 = job.due.0.wrapping_add(delta(HAS_NEW_DUE)?);
            job.lives_from.0 = match flags & LIVES_LONGER {
                0 => job.due.0,
                _ => job.lives_from.0.wrapping_add(delta(LIVES_LONGER)?),
            };
            next = offset.plus(1);
            Ok((offset, job))
        };
        (0..self.len()).map(move |_| read().expect("a chunk is valid"))
    }

    fn len(&self) -> usize {
        self.counts.iter().copied().map(usize::from).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PackedJobs {
    /// By their first offset.
    chunks: BTreeMap<Offset, Chunk>,
    /// The chunks with scheduled jobs.
    timers: BTreeSet<(UnixMillis, Offset)>,
    /// The chunks with ready jobs, and the earliest due time among those.
    ready: BTreeMap<Offset, UnixMillis>,
    counts: [usize; 3],
    sequences: usize,
    bytes: usize,
}

impl PackedJobs {
    /// Stores jobs in offset order, between which it has no others. A small chunk joins the one before it.
    pub(super) fn store(&mut self, mut jobs: Jobs) {
        let Some(&(first, _)) = jobs.first() else { return };
        if let Some((&before, chunk)) = self.chunks.range(..first).next_back()
            && chunk.len() + jobs.len().min(CHUNK_JOBS / 2) <= CHUNK_JOBS * 3 / 4
        {
            jobs.splice(..0, self.take_chunk(before));
        }
        for some in jobs.chunks(CHUNK_JOBS) {
            let first = some[0].0;
            let chunk = Chunk::of(some);
            self.account(&chunk, |total, part| *total += part);
            if chunk.counts[Phase::Scheduled as usize] > 0 {
                self.timers.insert((chunk.first_due, first));
            }
            let ready = some.iter().filter(|(_, job)| job.phase == Phase::Ready);
            if let Some(due) = ready.map(|(_, job)| job.due).min() {
                self.ready.insert(first, due);
            }
            self.chunks.insert(first, chunk);
        }
    }

    fn take_chunk(&mut self, first: Offset) -> Jobs {
        let chunk = self.chunks.remove(&first).expect("the caller has found the chunk");
        self.account(&chunk, |total, part| *total -= part);
        self.timers.remove(&(chunk.first_due, first));
        self.ready.remove(&first);
        chunk.jobs(first).collect()
    }

    fn account(&mut self, chunk: &Chunk, apply: impl Fn(&mut usize, usize)) {
        self.counts.iter_mut().zip(chunk.counts).for_each(|(total, part)| apply(total, part.into()));
        apply(&mut self.sequences, chunk.sequences.into());
        apply(&mut self.bytes, chunk.bytes.len() + CHUNK_OVERHEAD_BYTES);
    }

    /// The chunks that reach into a range.
    fn overlapping(&self, Range { start, end }: Range<Offset>) -> impl Iterator<Item = (&Offset, &Chunk)> {
        let around =
            self.chunks.range(..start).next_back().filter(|(_, chunk)| chunk.last >= start && start < end);
        around.into_iter().chain(self.chunks.range(start..end.max(start)))
    }

    /// Visits all jobs of the chunks that reach into a range. It keeps those for which `visit` returns true,
    /// with their changes.
    pub(super) fn retain_near(
        &mut self,
        mut range: Range<Offset>,
        mut visit: impl FnMut(Offset, &mut Job) -> bool,
    ) {
        while let Some((first, last)) =
            { self.overlapping(range.clone()).next().map(|(first, chunk)| (*first, chunk.last)) }
        {
            let mut jobs = self.take_chunk(first);
            jobs.retain_mut(|(offset, job)| visit(*offset, job));
            self.store(jobs);
            range.start = last.plus(1);
        }
    }

    pub(super) fn remove(&mut self, range: Range<Offset>) {
        self.retain_near(range.clone(), |offset, _| !range.contains(&offset));
    }

    pub(super) fn range(&self, range: Range<Offset>) -> impl Iterator<Item = (Offset, Job)> {
        let near = self.overlapping(range.clone()).flat_map(|(first, chunk)| chunk.jobs(*first));
        near.skip_while(move |(offset, _)| *offset < range.start)
            .take_while(move |(offset, _)| *offset < range.end)
    }

    /// The jobs below `to` whose time to live has begun before `cutoff`.
    pub(super) fn expired(&self, to: Offset, cutoff: UnixMillis) -> impl Iterator<Item = Offset> {
        let chunks = self.chunks.range(..to).filter(move |(_, chunk)| chunk.first_lives_from < cutoff);
        let jobs = chunks.flat_map(|(first, chunk)| chunk.jobs(*first));
        jobs.filter(move |(offset, job)| *offset < to && job.lives_from < cutoff).map(|(offset, _)| offset)
    }

    pub(super) fn first(&self) -> Option<Offset> {
        self.chunks.first_key_value().map(|(first, _)| *first)
    }

    pub(super) fn last(&self) -> Option<Offset> {
        self.chunks.last_key_value().map(|(_, chunk)| chunk.last)
    }

    /// The earliest due time, and the first offset of its chunk.
    pub(super) fn next_timer(&self) -> Option<(UnixMillis, Offset)> {
        self.timers.first().copied()
    }

    /// The first offset of the first chunk with a ready job.
    pub(super) fn first_ready(&self) -> Option<Offset> {
        self.ready.keys().next().copied()
    }

    /// The candidates for the ready job that has waited longest. It decodes at most three chunks.
    pub(super) fn oldest_ready(&self) -> Vec<Candidate> {
        let chunks = candidates(self.ready.iter().map(|(first, due)| (*first, *due)));
        let jobs = chunks.into_iter().flat_map(|(first, _)| self.chunks[&first].jobs(first));
        candidates(jobs.filter(|(_, job)| job.phase == Phase::Ready).map(|(offset, job)| (offset, job.due)))
    }

    pub(super) fn count(&self, phase: Phase) -> usize {
        self.counts.get(phase as usize).copied().unwrap_or(0)
    }

    /// Its jobs, of which consecutive ones with one key count as one.
    pub(super) fn sequences(&self) -> usize {
        self.sequences
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
