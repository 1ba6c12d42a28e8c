//! A model test that compares segments with a plain list of batches, under random pushes, flushes, evictions,
//! reads, trims, checkpoints, and crashes that lose unsynced sectors and directory entries. It also checks
//! that no block is written twice in one incarnation.

use super::recorder::Recorder;
use super::support::{DIR, VerifyResults, batches, budget, check_read, read_all, roll, spec};
use crate::segment::files::{FileKind, SegmentId, path};
use crate::segment::format::index_file::block_position;
use crate::segment::{BatchRef, Segments, SegmentsState};
use bytes::Bytes;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_io::rng::Rng;
use flumen_io::{IoBackend, Machine};
use flumen_model::Offset;
use std::path::Path;
use std::sync::mpsc::{self, Sender};

/// The state that the journal would preserve across a crash.
#[derive(Clone, Default)]
struct Journal {
    checkpoint: Option<Bytes>,
    /// The number of pushed batches and the log start offset, as last reported.
    pushed: usize,
    log_start: u64,
    finished: bool,
}

struct Incarnation {
    all: Vec<BatchRef>,
    journal: Journal,
    rng: Rng,
    segment_bytes: u64,
    steps: u64,
    tell: Sender<Journal>,
}

impl Incarnation {
    async fn live(mut self, backend: Recorder) {
        let segments = self.wake(&backend);
        segments.retention().trim(&backend, Offset(self.journal.log_start)).await.expect("boot");
        segments.retention().remove_orphans(&backend).await.expect("boot");
        let covered = segments.state().covered_index();
        let replay = self.all.partition_point(|batch| batch.index <= covered);
        assert!(replay <= self.journal.pushed, "a checkpoint holds nothing that was not pushed");
        for batch in &self.all[replay..self.journal.pushed] {
            segments.push(batch.clone());
        }
        for _ in 0..self.steps {
            self.step(&backend, &segments).await;
            backend.yield_now().await;
        }
        self.check(&backend, &segments).await;
        self.journal.finished = true;
        self.tell();
    }

    fn wake(&self, backend: &Recorder) -> Segments<Recorder> {
        match &self.journal.checkpoint {
            None => Segments::empty(spec()),
            Some(bytes) => {
                let state = SegmentsState::decode(bytes.clone()).expect("a checkpoint is intact");
                assert_eq!(state.encode(), *bytes);
                protect(backend, &state);
                Segments::restore(spec(), &state)
            }
        }
    }

    fn tell(&self) {
        self.tell.send(self.journal.clone()).expect("the test waits");
    }

    async fn step(&mut self, backend: &Recorder, segments: &Segments<Recorder>) {
        let segment_bytes = self.segment_bytes;
        match self.rng.below(12) {
            0..=4 => {
                let until = (self.journal.pushed + 1 + self.rng.below(20) as usize).min(self.all.len());
                for batch in &self.all[self.journal.pushed..until] {
                    segments.push(batch.clone());
                }
                self.journal.pushed = until;
                self.tell();
            }
            5 => drop(segments.writer().flush(backend, false, roll(segment_bytes)).await.expect("space")),
            6 => drop(segments.writer().flush(backend, true, roll(segment_bytes)).await.expect("space")),
            7 => {
                segments.evict(self.rng.below(200_000) as usize);
            }
            8 => self.checkpoint(backend, segments).await,
            9 if self.rng.below(4) == 0 => {
                let span = segments.end_offset().0 - self.journal.log_start;
                let all_of_it = self.rng.below(6) == 0;
                let by = if all_of_it { span } else { self.rng.below(span / 2 + 1) };
                self.journal.log_start += by;
                self.tell();
                segments.retention().trim(backend, Offset(self.journal.log_start)).await.expect("deletes");
            }
            _ => self.read(backend, segments).await,
        }
    }

    async fn checkpoint(&mut self, backend: &Recorder, segments: &Segments<Recorder>) {
        segments.writer().flush(backend, true, roll(self.segment_bytes)).await.expect("space");
        let state = segments.state().encode();
        segments.writer().sync(backend).await.expect("the disk is healthy");
        self.journal.checkpoint = Some(state);
        self.tell();
    }

    async fn read(&mut self, backend: &Recorder, segments: &Segments<Recorder>) {
        let end = segments.end_offset().0;
        let from = self.journal.log_start + self.rng.below(end - self.journal.log_start + 1);
        let to = from + self.rng.below(end - from + 1);
        let bytes_max = self.rng.below(200_000) as usize;
        let got = segments.reader().read(backend, &budget(), Offset(from), Offset(to), bytes_max).await;
        check_read(
            &self.all[..self.journal.pushed],
            from,
            to,
            bytes_max,
            &got.expect("everything is intact"),
        );
    }

    async fn check(&self, backend: &Recorder, segments: &Segments<Recorder>) {
        segments.evict(usize::MAX);
        read_all(backend, segments, &self.all[..self.journal.pushed], self.journal.log_start, 100_000).await;
        let mut found = VerifyResults::default();
        segments.repairer().verify(backend, &budget(), &mut found).await;
        assert_eq!(found.corruptions, [], "nothing is corrupt");
    }
}

/// Forbids writes to the data that a checkpoint records as on disk.
fn protect(backend: &Recorder, state: &SegmentsState) {
    let dir = Path::new(DIR);
    for sealed in &state.sealed {
        backend.protect(path(dir, sealed.id(), FileKind::Log), u64::MAX);
        backend.protect(path(dir, sealed.id(), FileKind::Index), u64::MAX);
    }
    if let Some(active) = &state.active {
        let indexed = if active.index_blocks > 0 { block_position(active.index_blocks) } else { 0 };
        backend.protect(
            path(dir, SegmentId { base_offset: active.base_offset, generation: 0 }, FileKind::Log),
            active.flushed_bytes,
        );
        backend.protect(
            path(dir, SegmentId { base_offset: active.base_offset, generation: 0 }, FileKind::Index),
            indexed,
        );
    }
}

fn survives(seed: u64) {
    let world = MemWorld::new();
    let mut rng = Rng::new(seed);
    let all = batches(seed, 1500, 1500, seed.is_multiple_of(3));
    let segment_bytes = [30_000, 150_000, 512 * 1024, 64 << 20][rng.below(4) as usize];
    let mut journal = Journal::default();
    for incarnation in 0..6 {
        let (tell, told) = mpsc::channel();
        let incarnation_rng = Rng::new(rng.next_u64());
        let is_last = incarnation == 5;
        // All incarnations but the last are killed.
        let steps = if is_last { 40 } else { u64::MAX };
        let one = Incarnation {
            all: all.clone(),
            journal: journal.clone(),
            rng: incarnation_rng,
            segment_bytes,
            steps,
            tell,
        };
        let mut machine = MemMachine::new(world.clone(), rng.next_u64()).poll_budget(5_000_000);
        if !is_last {
            machine = machine.stop_after_polls(rng.below(500));
        }
        machine.run(vec![move |backend| one.live(Recorder::new(backend))]).expect("no deadlock");
        journal = told.try_iter().last().unwrap_or(journal);
        assert!(!is_last || journal.finished);
        journal.finished = false;
        world.crash(rng.next_u64());
    }
}

#[test]
fn pushed_batches_survive_crashes_that_lose_unsynced_sectors() {
    let seeds = std::env::var("FLUMEN_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(24);
    for seed in 0..seeds {
        survives(seed);
    }
}

#[test]
fn flushing_again_after_a_crash_produces_identical_files() {
    let all = batches(11, 800, 3000, false);
    let calm = MemWorld::new();
    flush_all(&calm, all.clone(), None, 1, None);
    for seed in 0..10 {
        let world = MemWorld::new();
        let checkpoint = flush_all(&world, all.clone(), None, seed, Some(300));
        world.crash(seed);
        flush_all(&world, all.clone(), checkpoint, seed + 100, None);
        assert_eq!(files(&world), files(&calm), "seed {seed}");
    }
}

fn files(world: &MemWorld) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let read = |(path, _): (std::path::PathBuf, u64)| {
        let bytes = world.read_file(&path).expect("listed");
        (path, bytes)
    };
    world.files().into_iter().map(read).collect()
}

/// Pushes and flushes all batches, with a checkpoint every 100. It is killed after `stop_at` polls.
fn flush_all(
    world: &MemWorld,
    all: Vec<BatchRef>,
    checkpoint: Option<Bytes>,
    seed: u64,
    stop_at: Option<u64>,
) -> Option<Bytes> {
    let (tell, told) = mpsc::channel();
    let from = checkpoint.clone();
    let main = move |backend| async move {
        let segments = match from {
            None => Segments::empty(spec()),
            Some(bytes) => Segments::restore(spec(), &SegmentsState::decode(bytes).expect("intact")),
        };
        let covered = segments.state().covered_index();
        for (i, batch) in all.iter().enumerate().filter(|(_, batch)| batch.index > covered) {
            segments.push(batch.clone());
            segments.writer().flush(&backend, false, roll(200_000)).await.expect("space");
            if i % 100 == 99 {
                segments.writer().flush(&backend, true, roll(200_000)).await.expect("space");
                let state = segments.state().encode();
                segments.writer().sync(&backend).await.expect("the disk is healthy");
                tell.send(state).expect("the test waits");
            }
        }
    };
    let mut machine = MemMachine::new(world.clone(), seed);
    if let Some(polls) = stop_at {
        machine = machine.stop_after_polls(polls);
    }
    machine.run(vec![main]).expect("ends");
    told.try_iter().last().or(checkpoint)
}
