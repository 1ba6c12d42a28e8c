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
/// The memory of a chunk's entries in the three trees, which are about half full.
const CHUNK_OVERHEAD_BYTES: usize = 176;
/// The phases that a packed job can have, by their number.
const PHASES: [Phase; 3] = [Phase::Scheduled, Phase::Blocked, Phase::Ready];

// A job starts with a byte that has its phase and these flags. A field follows only if it cannot be derived
// from the previous job.
const PHASE_BITS: u8 = 3;
const HAS_PREDECESSOR: u8 = 4;
/// A varint has the number of offsets that are skipped before the job.
const HAS_GAP: u8 = 8;
/// Eight bytes have the key's hash, or 0.
const HAS_NEW_KEY: u8 = 16;
/// A varint has the difference from the previous job's due time.
const HAS_NEW_DUE: u8 = 32;
/// `lives_from` is not the due time, and a varint has its difference from the previous job's.
const LIVES_LONGER: u8 = 64;

pub(super) type Jobs = Vec<(Offset, Job)>;

/// Up to [`CHUNK_JOBS`] encoded jobs, and the summaries that spare most queries from decoding them.
#[derive(Clone, Debug)]
struct Chunk {
    bytes: Box<[u8]>,
    last: Offset,
    /// The earliest due time of the scheduled jobs.
    first_due: UnixMillis,
    /// The earliest start of a time to live.
    first_lives_from: UnixMillis,
    /// The number of jobs in each of [`PHASES`].
    counts: [u8; 3],
    /// The number of jobs, of which consecutive ones with one key count as one.
    sequences: u8,
}

/// Encodes a job that comes `gap` offsets after the end of the `previous` one.
#[inline]
fn put_job(bytes: &mut Vec<u8>, job: &Job, previous: &Job, gap: u64) {
    let has_new_key = job.key != previous.key;
    let has_new_due = job.due != previous.due;
    let lives_longer = job.lives_from != job.due;
    let flags = job.phase as u8
        | (u8::from(job.has_predecessor) * HAS_PREDECESSOR)
        | (u8::from(gap != 0) * HAS_GAP)
        | (u8::from(has_new_key) * HAS_NEW_KEY)
        | (u8::from(has_new_due) * HAS_NEW_DUE)
        | (u8::from(lives_longer) * LIVES_LONGER);
    bytes.push(flags);

    if has_new_key {
        bytes.extend_from_slice(&job.key.map_or(0, NonZeroU64::get).to_le_bytes());
    }
    if gap != 0 {
        put_varint(bytes, gap as i64);
    }
    if has_new_due {
        put_varint(bytes, job.due.0.wrapping_sub(previous.due.0));
    }
    if lives_longer {
        put_varint(bytes, job.lives_from.0.wrapping_sub(previous.lives_from.0));
    }
}

/// Decodes what [`put_job`] has written. It turns `job` from the previous job into this one, and returns the
/// gap.
#[inline]
fn read_job(reader: &mut Reader<'_>, job: &mut Job) -> Result<u64> {
    let flags = reader.byte()?;
    job.phase = PHASES[usize::from(flags & PHASE_BITS)];
    job.has_predecessor = flags & HAS_PREDECESSOR != 0;

    if flags & HAS_NEW_KEY != 0 {
        let hash = reader.take(8)?.try_into().expect("it has eight bytes");
        job.key = NonZeroU64::new(u64::from_le_bytes(hash));
    }
    let gap = if flags & HAS_GAP != 0 { reader.long()? as u64 } else { 0 };
    if flags & HAS_NEW_DUE != 0 {
        job.due.0 = job.due.0.wrapping_add(reader.long()?);
    }
    if flags & LIVES_LONGER != 0 {
        job.lives_from.0 = job.lives_from.0.wrapping_add(reader.long()?);
    } else {
        job.lives_from = job.due;
    }
    Ok(gap)
}

impl Chunk {
    /// Encodes jobs that are in offset order.
    fn of(jobs: &[(Offset, Job)]) -> Chunk {
        debug_assert!((1..=CHUNK_JOBS).contains(&jobs.len()), "a chunk's counts fit into a byte");

        let mut bytes = Vec::with_capacity(16 * jobs.len());
        let mut next = jobs[0].0;
        let mut previous = Job::default();
        let mut counts = [0; 3];
        let mut sequences = 0;
        let mut first_due = UnixMillis(i64::MAX);
        let mut first_lives_from = UnixMillis(i64::MAX);
        for &(offset, job) in jobs {
            debug_assert!(job.can_be_packed() && offset >= next);
            let gap = offset.0 - next.0;
            put_job(&mut bytes, &job, &previous, gap);

            counts[job.phase as usize] += 1;
            let continues_sequence = job.key.is_some() && job.key == previous.key && gap == 0;
            sequences += u8::from(!continues_sequence);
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

    /// Decodes the jobs. The chunk does not store its `first` offset.
    fn jobs(&self, first: Offset) -> impl Iterator<Item = (Offset, Job)> {
        let mut reader = Reader::new(&self.bytes);
        let mut job = Job::default();
        let mut next = first;
        (0..self.len()).map(move |_| {
            let gap = read_job(&mut reader, &mut job).expect("a chunk is valid");
            let offset = next.plus(gap);
            next = offset.plus(1);
            (offset, job)
        })
    }

    fn len(&self) -> usize {
        self.counts.iter().copied().map(usize::from).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PackedJobs {
    /// The chunks, by their first offset.
    chunks: BTreeMap<Offset, Chunk>,
    /// The earliest due time and the first offset of each chunk with scheduled jobs.
    timers: BTreeSet<(UnixMillis, Offset)>,
    /// The first offset of each chunk with ready jobs, and the earliest due time of those jobs.
    ready: BTreeMap<Offset, UnixMillis>,
    counts: [usize; 3],
    sequences: usize,
    bytes: usize,
}

impl PackedJobs {
    /// Stores jobs in offset order, between which it has no others. A small chunk joins the one before it.
    pub(super) fn store(&mut self, mut jobs: Jobs) {
        let Some(&(first, _)) = jobs.first() else { return };

        // Without this, removals and short reads would leave many small chunks, each with its overhead.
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

    /// Removes a chunk, and returns its jobs.
    fn take_chunk(&mut self, first: Offset) -> Jobs {
        let chunk = self.chunks.remove(&first).expect("the caller has found the chunk");
        self.account(&chunk, |total, part| *total -= part);
        self.timers.remove(&(chunk.first_due, first));
        self.ready.remove(&first);
        chunk.jobs(first).collect()
    }

    /// Adds a chunk to the totals, or subtracts it.
    fn account(&mut self, chunk: &Chunk, apply: impl Fn(&mut usize, usize)) {
        for (total, part) in self.counts.iter_mut().zip(chunk.counts) {
            apply(total, part.into());
        }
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
        loop {
            let Some((&first, chunk)) = self.overlapping(range.clone()).next() else { return };
            let last = chunk.last;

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

    /// The number of jobs, of which consecutive ones with one key count as one.
    pub(super) fn sequences(&self) -> usize {
        self.sequences
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
