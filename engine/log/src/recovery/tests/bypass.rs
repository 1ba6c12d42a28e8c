//! Tests of the journal bypass. Acknowledged batches survive a crash at any stage, and any operation on their
//! files while the journal references them.

mod crashes;
mod files;

use super::outcome::OTHER;
use super::*;
use crate::superblock::Feature;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;

const VALUE_BYTES: usize = 30_000;
/// The number of batches that fill one of [`NoopEngine`]'s segments.
const PER_SEGMENT: u64 = 34;

/// A large batch whose contents are unique to its term and offset.
pub(super) fn large(term: u32, offset: u64) -> Entry {
    let value: Vec<u8> =
        (0..VALUE_BYTES).map(|at| (at / 7) as u8 ^ offset as u8 ^ (term << 5) as u8).collect();
    Entry { term: Term(term), ..entry_of(offset, &value) }
}

fn bytes_of(term: u32, offsets: Range<u64>) -> Vec<u8> {
    offsets.flat_map(|offset| large(term, offset).data).collect()
}

fn file_of(base_offset: u64) -> PathBuf {
    spec().partition_dir(TOPIC, PartitionNumber(0)).join(format!("{base_offset:020}.log"))
}

fn is_there(world: &MemWorld, base_offset: u64) -> bool {
    world.files().iter().any(|(path, _)| *path == file_of(base_offset))
}

/// Records the durable `Ready`s.
#[derive(Default)]
struct RecordingReplay(RefCell<Vec<(RaftGroupId, u64)>>);

impl LogEvents for RecordingReplay {
    fn durable(&self, readys: &[(RaftGroupId, u64)]) {
        self.0.borrow_mut().extend(readys);
    }

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        NoopEngine.machine_snapshot(raft_group)
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        NoopEngine.roll_limits(raft_group)
    }
}

/// A running log with one partition and a minimal engine.
pub(super) struct Fixture {
    pub(super) backend: MemBackend,
    pub(super) shard: Rc<ShardLog<MemBackend>>,
    pub(super) log: Rc<RaftGroupLog<MemBackend>>,
    recorder: Rc<RecordingReplay>,
    /// The entries that were durable but not known to be committed at startup.
    pub(super) open: Vec<Entry>,
    number: Cell<u64>,
    failure: Rc<Cell<Option<flumen_model::Code>>>,
}

impl Fixture {
    /// Creates a directory with batches 0 and 1, of which only the first goes through the journal.
    pub(super) async fn warm(backend: &MemBackend, start: SnapshotPoint) -> Fixture {
        formatted(backend).await;
        Superblock::enable_features(backend, DATA.as_ref(), Feature::JournalBypass.bit())
            .await
            .expect("space");
        let fixture = Fixture::of(backend, spec(), Some(start)).await;
        fixture.produce(1, 0..2).await;
        fixture
    }

    pub(super) async fn again(backend: &MemBackend) -> Fixture {
        Fixture::of(backend, spec(), None).await
    }

    async fn of(backend: &MemBackend, spec: ShardLogSpec, start: Option<SnapshotPoint>) -> Fixture {
        let Recovered { log: shard, raft_groups, .. } =
            recover(backend, spec, &mut NoopEngine).await.expect("it opens");
        let log = match start {
            Some(start) => shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start),
            None => raft_groups[0].log.clone(),
        };
        log.segments().expect("it is a partition").retention().set_recycling(true);
        let open = raft_groups
            .first()
            .and_then(|raft_group| raft_group.restored.clone())
            .map(|restored| restored.entries);
        let recorder = Rc::new(RecordingReplay::default());
        let failure = Rc::new(Cell::new(None));
        let writer = shard.clone();
        let events = recorder.clone();
        let failed = failure.clone();
        drop(
            backend.spawn(async move {
                failed.set(writer.run_writer(events).await.err().map(|error| error.code))
            }),
        );
        drop(backend.spawn(shard.clone().run_checkpointer(recorder.clone())));
        Fixture {
            backend: backend.clone(),
            shard,
            log,
            recorder,
            open: open.unwrap_or_default(),
            number: Cell::new(0),
            failure,
        }
    }

    pub(super) fn segments(&self) -> &crate::segment::Segments<MemBackend> {
        self.log.segments().expect("a partition")
    }

    /// Writes a `Ready` and returns its number.
    fn send(&self, term: u32, entries: Vec<Entry>) -> u64 {
        let hard_state = HardState { term: Term(term), vote: REPLICA, commit: self.log.state().start.index };
        self.number.set(self.number.get() + 1);
        let write = Write { point: None, hard_state: Some(hard_state), entries, must_sync: true };
        self.shard.write(&self.log, self.number.get(), &write);
        self.number.get()
    }

    fn is_acked(&self, number: u64) -> bool {
        self.recorder.0.borrow().contains(&(RAFT_GROUP, number))
    }

    /// Makes batches durable without committing them.
    pub(super) async fn append(&self, term: u32, offsets: Range<u64>) {
        let number = self.send(term, offsets.map(|offset| large(term, offset)).collect());
        self.shard.written().await;
        assert!(self.is_acked(number));
    }

    pub(super) async fn commit(&self, entries: impl IntoIterator<Item = Entry>) {
        entries.into_iter().for_each(|entry| self.shard.apply(&self.log, &entry));
        self.segments()
            .writer()
            .flush(&self.backend, true, NoopEngine.roll_limits(RAFT_GROUP))
            .await
            .expect("space");
    }

    /// Makes each batch durable, commits it and flushes it.
    pub(super) async fn produce(&self, term: u32, offsets: Range<u64>) {
        for offset in offsets {
            self.append(term, offset..offset + 1).await;
            self.commit([large(term, offset)]).await;
        }
    }

    pub(super) async fn checkpoint(&self) {
        self.shard.checkpoint(&self.log, &*self.recorder).await.expect("space");
        self.shard.written().await;
    }

    pub(super) fn bypassed(&self) -> u64 {
        self.shard.stats().bypass_bytes
    }

    /// Commits the recovered uncommitted entries, and reads everything from an offset on from disk.
    async fn stored(&self, from: u64) -> Vec<u8> {
        assert_eq!(self.log.corrupt_range(), None);
        let applied = self.log.state().start.index;
        self.commit(self.open.iter().filter(|entry| entry.index > applied).cloned()).await;
        self.read(from..self.log.high_watermark().0).await
    }

    async fn read(&self, offsets: Range<u64>) -> Vec<u8> {
        self.segments().evict(usize::MAX);
        let mut all = Vec::new();
        for offset in offsets.map(Offset) {
            let read = self
                .segments()
                .reader()
                .read(&self.backend, self.shard.budget(), offset, offset.plus(1), 1)
                .await;
            all.extend(read.expect("it is intact").concat());
        }
        all
    }
}

/// Runs one incarnation that ends with a power loss.
pub(super) fn incarnation<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    seed: u64,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    run(world, seed, main);
    world.crash(seed);
}

/// Checks that two more incarnations recover these bytes from an offset on, and flush them again.
fn comes_back(world: &MemWorld, from: u64, bytes: &[u8]) {
    for seed in [11, 12] {
        let bytes = bytes.to_vec();
        incarnation(world, seed, move |backend| async move {
            assert!(Fixture::again(&backend).await.stored(from).await == bytes, "incarnation {seed}");
        });
    }
}

#[test]
fn bypassed_batches_are_written_once_and_produce_identical_segments() {
    let files = |is_on: bool| {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let fixture = Fixture::of(&backend, spec(), Some(initial_point())).await;
            if is_on {
                fixture.shard.enable_feature(Feature::JournalBypass).await.expect("space");
            }
            fixture.produce(1, 0..2 * PER_SEGMENT + 1).await;
            let written = fixture.shard.journal().stats().bytes + fixture.shard.stats().segment_flush_bytes;
            let bytes = (2 * PER_SEGMENT + 1) * VALUE_BYTES as u64;
            match is_on {
                true => assert!(written < bytes * 3 / 2 && fixture.bypassed() > bytes * 3 / 4, "{written}"),
                false => {
                    assert!(
                        written > bytes && fixture.bypassed() == 0,
                        "a directory without the feature has no references"
                    )
                }
            }
        });
        let both = [0, PER_SEGMENT].map(|base| [file_of(base), file_of(base).with_extension("idx")]);
        both.concat().iter().map(|path| world.read_file(path).expect("sealed")).collect::<Vec<_>>()
    };
    assert!(files(true) == files(false));
}

#[test]
fn bypass_writes_are_pipelined_and_interleave_with_small_batches() {
    let entry = |offset| if offset % 3 == 0 { entry(offset) } else { large(1, offset) };
    let world = MemWorld::new();
    incarnation(&world, 1, move |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let numbers =
            [2..3, 3..4, 4..9, 9..10, 10..12].map(|offsets| fixture.send(1, offsets.map(entry).collect()));
        fixture.shard.written().await;
        assert_eq!(
            *fixture.recorder.0.borrow().iter().map(|(_, number)| *number).skip(2).collect::<Vec<_>>(),
            numbers
        );
        assert!(fixture.bypassed() > 6 * 24_000, "all seven: {}", fixture.bypassed());
        fixture.commit((2..12).map(entry)).await;
        assert!(
            fixture.read(2..12).await == (2..12).flat_map(|offset| entry(offset).data).collect::<Vec<_>>()
        );
    });
    comes_back(&world, 2, &(2..12).flat_map(|offset| entry(offset).data).collect::<Vec<_>>());
}

#[test]
fn a_small_partition_is_acked_during_the_bypass_write_of_another() {
    run(&MemWorld::new(), 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let small =
            fixture.shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        let number = fixture.send(1, vec![large(1, 2)]);
        fixture.shard.write(&small, 1, &write(0..1, 1));
        fixture.shard.written().await;
        assert_eq!(fixture.recorder.0.borrow()[2..], [(OTHER, 1), (RAFT_GROUP, number)]);
    });
}

#[test]
fn held_appends_are_written_before_the_log_closes() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let number = fixture.send(1, vec![large(1, 2)]);
        fixture.shard.close();
        backend.sleep(Duration::from_secs(1)).await;
        assert!(fixture.is_acked(number));
    });
    comes_back(&world, 0, &bytes_of(1, 0..3));
}

#[test]
fn the_referenced_bytes_stay_below_the_journal_size() {
    run(&MemWorld::new(), 1, |backend| async move {
        let spec = super::histories::small_files;
        formatted_as(&backend, &spec()).await;
        let fixture = Fixture::of(&backend, spec(), Some(initial_point())).await;
        fixture.shard.enable_feature(Feature::JournalBypass).await.expect("space");
        for offset in 0..fixture.shard.journal_bytes() / VALUE_BYTES as u64 {
            fixture.produce(1, offset..offset + 1).await;
            assert!(
                fixture.segments().bypass().referenced_bytes() < fixture.shard.journal_bytes() / 3,
                "at {offset}"
            );
        }
        assert!(fixture.bypassed() > fixture.shard.journal_bytes() / 2);
    });
}

#[test]
fn the_cache_stays_within_its_size_while_the_flusher_is_always_busy() {
    run(&MemWorld::new(), 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let shard = fixture.shard.clone();
        drop(backend.spawn(async move { shard.run_segment_flusher(Rc::new(NoopEngine)).await }));
        for offset in 2..400 {
            while fixture.segments().unflushed_bytes() > 700_000 {
                backend.sleep(Duration::from_micros(1)).await;
            }
            fixture.shard.apply(&fixture.log, &large(1, offset));
            assert!(fixture.segments().cached_bytes() < 4 << 20, "at {offset}");
        }
    });
}
