//! Shared helpers of the segment tests: batches, simulated runs and small limits. All data is derived from a
//! seed.

use crate::segment::{
    BatchRef, OpenFiles, ReadBudget, SegmentCorruption, Segments, SegmentsSpec, VerifyVisitor,
};
use crate::{PartitionLabel, RollLimits};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_io::rng::Rng;
use flumen_model::batch::{BatchBuilder, Compression, assign};
use flumen_model::{Offset, PartitionNumber, RaftGroupId, TopicId, UnixMillis};
use std::cell::RefCell;
use std::future::Future;
use std::path::PathBuf;
use std::rc::Rc;

pub(super) const DIR: &str = "/data/t/topic/0";
pub(super) const SEED: u32 = 0x5eed;

/// Roll limits with only a size limit.
pub(super) fn roll(segment_bytes: u64) -> RollLimits {
    RollLimits { segment_bytes, segment_ms: u64::MAX }
}

/// A batch of `records` records whose values have `value_bytes` bytes that differ from batch to batch.
pub(super) fn batch(
    index: u64,
    base_offset: u64,
    records: u64,
    value_bytes: usize,
    timestamp: i64,
) -> BatchRef {
    let mut builder = BatchBuilder::new(4 << 20, Compression::None).expect("no codec is needed");
    let mut rng = Rng::new(index ^ 0xabcd);
    for _ in 0..records {
        let mut value: Vec<u8> =
            (0..value_bytes.div_ceil(8)).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        value.truncate(value_bytes);
        builder.append(UnixMillis(timestamp), None, Some(&value), &[]).expect("fits");
    }
    let mut bytes = builder.finish().to_vec();
    let term = 1 + (index / 50) as u32;
    assign(&mut bytes, Offset(base_offset), term);
    BatchRef {
        index,
        term,
        base_offset,
        last_offset: base_offset + records - 1,
        max_timestamp: timestamp,
        padding: 0,
        bytes: Bytes::from(bytes),
    }
}

/// Batches of varied sizes. Their offsets are consecutive, with occasional gaps if `gaps` is set.
pub(super) fn batches(seed: u64, count: u64, value_bytes_max: u64, gaps: bool) -> Vec<BatchRef> {
    let mut rng = Rng::new(seed);
    let mut offset = 0;
    let mut all = Vec::new();
    for i in 0..count {
        let value_bytes = match rng.below(10) {
            0 => rng.below(value_bytes_max * 8),
            1..=4 => rng.below(64),
            _ => rng.below(value_bytes_max),
        };
        let timestamp = 1_000_000 + i as i64 * 10 + rng.below(200) as i64 - 100;
        // Some indexes are skipped, as for Raft entries that are not batches.
        let index = i * 2 + 1 + rng.below(2);
        let one = batch(index, offset, 1 + rng.below(4), value_bytes as usize, timestamp);
        offset = one.last_offset + 1;
        if gaps && rng.below(20) == 0 {
            offset += rng.below(1000);
        }
        all.push(one);
    }
    all
}

thread_local! {
    static WORLD: RefCell<Option<MemWorld>> = const { RefCell::new(None) };
}

/// The world of the running main future. A main must be `Send`, so it cannot capture the world.
pub(super) fn outside() -> MemWorld {
    WORLD.with_borrow(|world| world.clone().expect("a main is running"))
}

/// Runs a main future to completion and returns its result.
pub(super) fn run<T, M, F>(world: &MemWorld, seed: u64, main: M) -> T
where
    T: Send + 'static,
    M: FnOnce(MemBackend) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
{
    WORLD.set(Some(world.clone()));
    let machine = MemMachine::new(world.clone(), seed).poll_budget(50_000_000);
    machine.block_on(main).expect("the run ends").expect("the main ran to its end")
}

/// The label of partition 3 of a topic whose name is not known yet.
pub(super) fn label() -> Rc<PartitionLabel> {
    Rc::new(PartitionLabel::new(RaftGroupId(17), TopicId::from_random(5), PartitionNumber(3)))
}

pub(super) fn spec_at<B: IoBackend>(dir: &str) -> SegmentsSpec<B> {
    // A small limit, so that files are closed and reopened all the time.
    SegmentsSpec {
        dir: PathBuf::from(dir),
        label: label(),
        seed: SEED,
        open_files: Rc::new(OpenFiles::new(3)),
    }
}

pub(super) fn spec<B: IoBackend>() -> SegmentsSpec<B> {
    spec_at(DIR)
}

pub(super) fn empty<B: IoBackend>() -> Segments<B> {
    Segments::empty(spec())
}

pub(super) fn budget() -> ReadBudget {
    ReadBudget::new(512 * 1024, 128 * 1024)
}

/// A visitor that collects the results of a verification.
#[derive(Default)]
pub(super) struct VerifyResults {
    pub(super) corruptions: Vec<SegmentCorruption>,
    pub(super) lost: Vec<(u64, u64)>,
    pub(super) gaps: Vec<(u64, u64)>,
    pub(super) read_bytes: usize,
}

impl VerifyVisitor for VerifyResults {
    fn on_corruption(&mut self, corruption: SegmentCorruption) {
        self.corruptions.push(corruption);
    }

    fn lost(&mut self, from: Offset, to: Offset) {
        self.lost.push((from.0, to.0));
    }

    fn gap(&mut self, from: Offset, to: Offset) {
        self.gaps.push((from.0, to.0));
    }

    fn read(&mut self, bytes: usize) -> std::time::Duration {
        self.read_bytes += bytes;
        std::time::Duration::ZERO
    }
}

/// Checks that a read returned the right batches, complete and within the size limit.
pub(super) fn check_read(all: &[BatchRef], from: u64, end: u64, bytes_max: usize, got: &[Bytes]) {
    let first = all.partition_point(|batch| batch.last_offset < from);
    let mut expected = all[first..].iter().take_while(|batch| batch.last_offset < end).peekable();
    let got: Vec<u8> = got.iter().flat_map(|run| run.iter().copied()).collect();
    assert_eq!(
        got.is_empty(),
        expected.peek().is_none(),
        "from {from} to {end}: the read is empty exactly if the range is"
    );
    let mut at = 0;
    while at < got.len() {
        let batch = expected.next().expect("no more than there is");
        assert!(
            got[at..].starts_with(&batch.bytes),
            "from {from}: the batch at {} comes next",
            batch.base_offset
        );
        at += batch.bytes.len();
        assert!(at <= bytes_max || at == batch.bytes.len(), "one batch or within the limit");
    }
}

/// Reads everything from `from` on and checks each part.
pub(super) async fn read_all<B: IoBackend>(
    backend: &B,
    segments: &Segments<B>,
    all: &[BatchRef],
    from: u64,
    bytes_max: usize,
) {
    let end = segments.end_offset();
    let mut next = from;
    while next < end.0 {
        let got = segments
            .reader()
            .read(backend, &budget(), Offset(next), end, bytes_max)
            .await
            .expect("everything is intact");
        check_read(all, next, end.0, bytes_max, &got);
        if got.is_empty() {
            break;
        }
        let mut bytes: usize = got.iter().map(Bytes::len).sum();
        let mut at = all.partition_point(|batch| batch.last_offset < next);
        while bytes > 0 {
            bytes -= all[at].bytes.len();
            next = all[at].last_offset + 1;
            at += 1;
        }
    }
    let last = all.iter().rfind(|batch| batch.last_offset < end.0).map_or(0, |batch| batch.last_offset + 1);
    assert!(next >= last.min(end.0), "all was read, up to {last}, not {next}");
}
