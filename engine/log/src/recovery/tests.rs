//! Recovery tests with corrupt Raft groups, and the shared test helpers. No acknowledged data is discarded,
//! and a corrupt Raft group does not block the journal.

mod bursts;
mod bypass;
mod freeing;
mod histories;
mod labels;
mod outcome;
mod replacement;
mod reset;
mod voters;

use super::*;
use crate::raft_group_state::CorruptRange;
use crate::segment::ReadBudget;
use crate::shard_log::{LogEvents, RollLimits};
use crate::superblock::{FORMAT_VERSION, Superblock};
use bytes::{Bytes, BytesMut};
use flumen_io::Machine;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_model::batch::{BatchBuilder, Compression, assign};
use flumen_model::node::limits::{JOURNAL_BYTES_MIN, JOURNAL_FILES, Limits};
use flumen_model::{PartitionNumber, ShardId, TopicId, UnixMillis};
use flumen_replication::{Conf, EntryKind, HardState, Index, ReplicaId, SnapshotPoint, Term, Write};
use std::sync::mpsc;

const RAFT_GROUP: RaftGroupId = RaftGroupId::FIRST_DATA;
const REPLICA: ReplicaId = ReplicaId(7);
const DATA: &str = "/data";
const TOPIC: TopicId = TopicId(uuid::Uuid::from_u128(5));

fn spec() -> ShardLogSpec {
    ShardLogSpec {
        dir: "/data/0".into(),
        superblock_dir: "/data".into(),
        directory_id: uuid::Uuid::from_u128(1),
        shard: ShardId(0),
        journal_file_bytes: JOURNAL_BYTES_MIN / JOURNAL_FILES as u64,
        journal_files: JOURNAL_FILES,
        reserve_bytes: Limits::simulation().disk_reserve_bytes,
        limits: Limits::simulation(),
    }
}

/// One of three voters.
fn one_of_three() -> SnapshotPoint {
    SnapshotPoint { conf: Conf::of_voters([REPLICA, ReplicaId(8), ReplicaId(9)]), ..initial_point() }
}

/// An engine without state machines.
struct NoopEngine;

impl LogEvents for NoopEngine {
    fn durable(&self, _: &[(RaftGroupId, u64)]) {}

    fn machine_snapshot(&self, _: RaftGroupId) -> Option<Bytes> {
        Some(Bytes::new())
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, _: RaftGroupId) -> RollLimits {
        RollLimits { segment_bytes: 1 << 20, segment_ms: u64::MAX }
    }
}

impl Replay for NoopEngine {
    fn restore(&mut self, _: RaftGroupId, _: &RaftGroupState) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, raft_group: RaftGroupId, entry: &Entry) -> Result<Option<Offset>> {
        Ok(self.log_start(raft_group, entry))
    }

    /// Every command is a new log start offset.
    fn log_start(&self, _: RaftGroupId, entry: &Entry) -> Option<Offset> {
        let to = (entry.kind == EntryKind::Command).then(|| entry.data[..].try_into().expect("eight bytes"));
        to.map(|to| Offset(u64::from_le_bytes(to)))
    }
}

fn run<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    seed: u64,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    MemMachine::new(world.clone(), seed)
        .block_on(main)
        .expect("the run ends")
        .expect("the main ran to its end");
}

/// A batch with one record at this offset. Its Raft index follows from the offset.
fn entry(offset: u64) -> Entry {
    entry_of(offset, b"value")
}

fn entry_of(offset: u64, value: &[u8]) -> Entry {
    let mut builder = BatchBuilder::new(1 << 16, Compression::None).expect("no codec is needed");
    builder.append(UnixMillis(1), None, Some(value), &[]).expect("fits");
    let mut data = BytesMut::from(&builder.finish()[..]);
    assign(&mut data, Offset(offset), 1);
    Entry { index: Index(offset + 2), term: Term(1), kind: EntryKind::Batch, data: data.freeze() }
}

fn write(offsets: std::ops::Range<u64>, commit: u64) -> Write {
    let hard_state = HardState { term: Term(1), vote: REPLICA, commit: Index(commit) };
    Write {
        point: None,
        hard_state: Some(hard_state),
        entries: offsets.map(entry).collect(),
        must_sync: true,
    }
}

async fn formatted(backend: &MemBackend) {
    formatted_as(backend, &spec()).await;
}

async fn formatted_as(backend: &MemBackend, spec: &ShardLogSpec) {
    backend.create_dir_all(&spec.dir).await.expect("made");
    // The directory must survive a power loss.
    for dir in spec.dir.ancestors() {
        backend.sync_dir(dir).await.expect("flushed");
    }
    journal::format(backend, &spec.journal_spec(), |_, _| {}).await.expect("space");
    let superblock = Superblock {
        sequence: 1,
        format_version: FORMAT_VERSION,
        reader_version_min: FORMAT_VERSION,
        finalized_version: FORMAT_VERSION,
        features: 0,
        directory_id: spec.directory_id,
        cluster_id: uuid::Uuid::nil(),
        node_name: String::new(),
        shards: 1,
        layout: Default::default(),
        journal_files: JOURNAL_FILES as u32,
        journal_file_bytes: spec.journal_file_bytes,
        created_ms: 0,
        member: None,
    };
    superblock.create(backend, DATA.as_ref()).await.expect("space");
}

async fn opened(backend: &MemBackend) -> (Recovered<MemBackend>, impl Future<Output = Result<()>> + use<'_>) {
    let recovered = recover(backend, spec(), &mut NoopEngine).await.expect("the directory is intact");
    let log = recovered.log.clone();
    let writer = backend.spawn(async move { log.run_writer(Rc::new(NoopEngine)).await });
    (recovered, writer)
}

#[test]
fn a_corrupt_raft_group_keeps_its_journal_entries_and_pins_no_journal_file() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let start = SnapshotPoint { index: Index(1), term: Term(1), conf: Conf::of_voters([REPLICA]) };
        let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
        // Ten entries are applied when the corruption is recorded. Five more are then acknowledged, without a
        // commit index that covers them.
        recovered.log.write(&log, 1, &write(0..10, 11));
        (0..10).for_each(|offset| recovered.log.apply(&log, &entry(offset)));
        assert!(
            log.note_corruption(Offset(4)) && !log.note_corruption(Offset(6)),
            "only a lower offset is new"
        );
        recovered.log.checkpoint(&log, &NoopEngine).await.expect("space");
        recovered.log.write(&log, 2, &write(10..15, 11));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    for seed in [2, 3] {
        run(&world, seed, |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let raft_group = &recovered.raft_groups[0];
            assert!(raft_group.restored.is_none(), "it neither leads nor votes");
            let log = raft_group.log.clone();
            assert_eq!(log.corrupt_range(), Some(CorruptRange { from: Offset(4), to: Offset(4) }));
            assert_eq!(log.high_watermark(), Offset(15));
            let segments = log.segments().expect("a partition");
            let budget = ReadBudget::new(1 << 20, 1 << 17);
            let read = segments
                .reader()
                .read(&backend, &budget, Offset(0), Offset(15), 1 << 20)
                .await
                .expect("intact");
            let bytes: Vec<u8> = read.concat();
            let expected: Vec<u8> = (0..15).flat_map(|offset| entry(offset).data.to_vec()).collect();
            assert!(bytes == expected);
            // A new file was started, and the corrupt Raft group does not prevent freeing the old one.
            let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
            assert!(recovered.log.free_oldest(&events).await.expect("space"));
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

/// An engine with state machines so large that their checkpoints have several parts.
struct LargeMachine(usize);

impl LogEvents for LargeMachine {
    fn durable(&self, _: &[(RaftGroupId, u64)]) {}

    fn machine_snapshot(&self, _: RaftGroupId) -> Option<Bytes> {
        Some(vec![7; self.0].into())
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        NoopEngine.roll_limits(raft_group)
    }
}

fn initial_point() -> SnapshotPoint {
    SnapshotPoint { index: Index(1), term: Term(1), conf: Conf::of_voters([REPLICA]) }
}

#[test]
fn a_checkpoint_in_parts_lives_as_long_as_the_file_of_its_first_part() {
    // A small checkpoint comes first, so that the large one's first parts fit in the file and its last parts
    // do not.
    for small in [1 << 10, 1 << 20, 3 << 20] {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let (recovered, writer) = opened(&backend).await;
            let log = recovered.log.create_raft_group(
                RAFT_GROUP,
                TOPIC,
                PartitionNumber(0),
                REPLICA,
                initial_point(),
            );
            let events: Rc<dyn LogEvents> = Rc::new(LargeMachine(10 << 20));
            for (done, events) in [(2, &LargeMachine(small) as &dyn LogEvents), (3, &*events)] {
                recovered.log.checkpoint(&log, events).await.expect("space");
                while recovered.log.stats().checkpoints < done {
                    backend.sleep(Duration::from_millis(1)).await;
                }
            }
            assert_eq!(recovered.log.journal().current_seq(), 2);
            assert!(recovered.log.free_oldest(&events).await.expect("space"));
            // The next file's header records which files are live.
            let other = RaftGroupId(RAFT_GROUP.0 + 1);
            let log =
                recovered.log.create_raft_group(other, TOPIC, PartitionNumber(1), REPLICA, initial_point());
            recovered.log.checkpoint(&log, &*events).await.expect("space");
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
        for seed in [2, 3] {
            run(&world, seed, move |backend| async move {
                let (recovered, writer) = opened(&backend).await;
                assert_eq!(recovered.raft_groups.len(), 2, "after a checkpoint of {small} bytes");
                let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
                // Recovery also knows in which file the checkpoint started.
                assert!(recovered.log.free_oldest(&events).await.expect("space"));
                let log = recovered.log.raft_group(RaftGroupId(RAFT_GROUP.0 + 1)).expect("it is there");
                recovered.log.checkpoint(&log, &LargeMachine(10 << 20)).await.expect("space");
                recovered.log.close();
                writer.await.expect("the disk is healthy");
            });
        }
    }
}

#[test]
fn a_raft_group_with_lost_state_is_detected_and_recreated_as_corrupt() {
    let world = MemWorld::new();
    let other = RaftGroupId(RAFT_GROUP.0 + 1);
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        assert_eq!(
            recovered.orphans.lost(RAFT_GROUP, REPLICA, true),
            None,
            "no Raft group was ever created here"
        );
        // Simulate that the file with the initial checkpoint was freed too early.
        recovered.log.write(
            &RaftGroupLog::new(
                RAFT_GROUP,
                RaftGroupState::initial(TOPIC, PartitionNumber(0), REPLICA, initial_point()),
                None,
            ),
            1,
            &write(3..10, 11),
        );
        recovered.log.create_raft_group(other, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let lost = recovered.orphans.lost(RAFT_GROUP, REPLICA, true).expect("its frames are there");
        assert_eq!((lost.end, lost.index_max), (Offset(10), Index(11)));
        assert_eq!(
            recovered.orphans.lost(RaftGroupId(other.0 + 1), ReplicaId(REPLICA.0 + 1), true),
            None,
            "a higher replica id is new"
        );
        recovered.log.create_lost_raft_group(
            RAFT_GROUP,
            TOPIC,
            PartitionNumber(0),
            REPLICA,
            initial_point(),
            lost,
        );
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 3, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = recovered
            .raft_groups
            .iter()
            .find(|raft_group| raft_group.log.raft_group() == RAFT_GROUP)
            .expect("it is there now");
        assert!(raft_group.restored.is_none(), "it neither leads nor votes");
        assert_eq!(raft_group.log.corrupt_range(), Some(CorruptRange { from: Offset(0), to: Offset(10) }));
        raft_group.log.accept_loss();
        assert_eq!(raft_group.log.high_watermark(), Offset(10));
        recovered.log.checkpoint(&raft_group.log, &NoopEngine).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 4, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = recovered
            .raft_groups
            .iter()
            .find(|raft_group| raft_group.log.raft_group() == RAFT_GROUP)
            .expect("it is there");
        assert!(raft_group.restored.is_some() && raft_group.log.corrupt_range().is_none());
        assert_eq!(raft_group.log.high_watermark(), Offset(10), "the log continues after the lost records");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn an_inconsistent_log_is_corrupt_until_its_loss_is_accepted() {
    let world = MemWorld::new();
    let later = || Entry { term: Term(2), ..entry(2) };
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.write(&log, 1, &write(0..2, 3));
        // Simulate that the disk lost the write of the new term.
        let write = Write { hard_state: None, entries: vec![later()], ..write(0..0, 3) };
        recovered.log.write(&log, 2, &write);
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        assert!(raft_group.restored.is_none(), "it neither leads nor votes");
        assert_eq!(raft_group.log.corrupt_range(), Some(CorruptRange { from: Offset(2), to: Offset(2) }));
        raft_group.log.accept_loss();
        recovered.log.checkpoint(&raft_group.log, &NoopEngine).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 3, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let restored = recovered.raft_groups[0].restored.clone().expect("it leads again");
        assert_eq!((restored.check(), restored.hard_state.term), (Ok(()), Term(2)));
        assert_eq!(recovered.raft_groups[0].log.high_watermark(), Offset(3), "the intact records are kept");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn replay_does_not_append_to_a_segment_deleted_since_the_checkpoint() {
    // With recovery's roll limits a segment holds 74 large batches and a small one, but not another large
    // one.
    const SMALL: u64 = 74;
    let entries = |offsets: std::ops::Range<u64>| -> Vec<Entry> {
        let value = |offset| vec![7; if offset == SMALL { 10 } else { 7_000 }];
        offsets.map(|offset| entry_of(offset, &value(offset))).collect()
    };
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        let segments = log.segments().expect("a partition");
        let take = |number, entries: Vec<Entry>| {
            let commit = entries.last().expect("there are some").index.0;
            recovered.log.write(&log, number, &Write { entries: entries.clone(), ..write(0..0, commit) });
            entries.iter().for_each(|entry| recovered.log.apply(&log, entry));
        };
        take(1, entries(0..SMALL));
        recovered.log.checkpoint(&log, &NoopEngine).await.expect("space");
        take(2, entries(SMALL..130));
        // With the topic's own roll limits, the checkpoint's active segment is full.
        let roll = RollLimits { segment_bytes: 1, segment_ms: u64::MAX };
        segments.writer().flush(&backend, true, roll).await.expect("space");
        let data = Bytes::copy_from_slice(&SMALL.to_le_bytes());
        take(3, vec![Entry { index: Index(132), term: Term(1), kind: EntryKind::Command, data }]);
        log.move_log_start(Offset(SMALL));
        segments.retention().trim(&backend, Offset(SMALL)).await.expect("deletes");
        assert_eq!(segments.start_offset(), Offset(SMALL));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let log = &recovered.raft_groups[0].log;
        let segments = log.segments().expect("a partition");
        segments.retention().trim(&backend, log.log_start()).await.expect("deletes");
        segments.evict(usize::MAX);
        let budget = ReadBudget::new(1 << 20, 1 << 17);
        let small = Offset(SMALL);
        let end = Offset(SMALL + 1);
        let read = segments.reader().read(&backend, &budget, small, end, 1).await.expect("it is not corrupt");
        assert_eq!(read.concat(), entries(SMALL..SMALL + 1)[0].data);
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_conflicting_history_of_the_same_offsets_is_corruption_and_the_first_wins() {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.write(&log, 1, &write(0..5, 6));
        // Simulate a disk that lost the last two entries for one restart, and returned them at the next.
        let again = |offset: u64| Entry { index: Index(offset + 4), ..entry(offset) };
        recovered.log.write(&log, 2, &Write { entries: (3..8).map(again).collect(), ..write(0..0, 11) });
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        assert!(raft_group.restored.is_none(), "it neither leads nor votes");
        assert_eq!(raft_group.log.corrupt_range(), Some(CorruptRange { from: Offset(5), to: Offset(5) }));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_follower_deletes_segments_only_after_the_commit_of_the_trim_is_durable() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (Recovered { log: shard, .. }, _writer) = opened(&backend).await;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        let batches: Vec<_> = (0..20).map(|offset| entry_of(offset, &[7; 7_000])).collect();
        shard.write(&log, 1, &Write { entries: batches.clone(), ..write(0..0, 21) });
        batches.iter().for_each(|entry| shard.apply(&log, entry));
        shard.checkpoint(&log, &NoopEngine).await.expect("space");
        let data = Bytes::copy_from_slice(&20_u64.to_le_bytes());
        let trim = Entry { index: Index(22), term: Term(1), kind: EntryKind::Command, data };
        shard.write(&log, 2, &Write { entries: vec![trim.clone()], ..write(0..0, 21) });
        shard.written().await;
        shard.write(&log, 3, &Write { must_sync: false, ..write(0..0, 22) });
        shard.apply(&log, &trim);
        log.move_log_start(Offset(20));
        shard.trim(&log, Offset(20)).await.expect("deletes");
        assert_eq!(shard.stats().segments_deleted, 1);
    });
    run(&world, 2, |backend| async move {
        assert_eq!(opened(&backend).await.0.raft_groups[0].log.log_start(), Offset(20));
    });
}
