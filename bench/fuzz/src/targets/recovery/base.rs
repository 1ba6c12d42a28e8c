//! The data directory that the recovery target corrupts: one shard with a few Raft groups, written through
//! the real log on a simulated machine. Some records are in segments, some only in the journal, and all were
//! acked.

use crate::targets::log::on_core;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_log::recovery::{Replay, recover};
use flumen_log::{LogEvents, RaftGroupLog, RaftGroupState, RollLimits, ShardLog, ShardLogSpec, journal};
use flumen_model::batch::{BatchBuilder, Compression, assign};
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, Result, ShardId, TopicId, UnixMillis};
use flumen_replication::{Conf, Entry, EntryKind, HardState, Index, ReplicaId, SnapshotPoint, Term, Write};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

pub(super) const REPLICA: ReplicaId = ReplicaId(17);
/// The record value size of each Raft group: large, medium, tiny.
const GROUPS: [(RaftGroupId, usize); 3] =
    [(RaftGroupId(16), 9000), (RaftGroupId(17), 3000), (RaftGroupId(18), 40)];
const BATCHES: u64 = 40;

/// A closed data directory and the batches that were acked in it.
pub(super) struct Base {
    pub(super) world: MemWorld,
    pub(super) spec: ShardLogSpec,
    pub(super) files: Vec<(PathBuf, u64)>,
    pub(super) written: BTreeMap<RaftGroupId, Vec<Bytes>>,
}

/// Only batches are replayed: there is no state machine.
pub(super) struct NoMachine;

impl Replay for NoMachine {
    fn restore(&mut self, _: RaftGroupId, _: &RaftGroupState) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, _: RaftGroupId, _: &Entry) -> Result<Option<Offset>> {
        Ok(None)
    }

    fn log_start(&self, _: RaftGroupId, _: &Entry) -> Option<Offset> {
        None
    }
}

/// Counts the writes that became durable.
#[derive(Default)]
struct DurableCounter {
    readys: Cell<u64>,
}

impl LogEvents for DurableCounter {
    fn durable(&self, readys: &[(RaftGroupId, u64)]) {
        self.readys.set(self.readys.get() + readys.len() as u64);
    }

    fn machine_snapshot(&self, _: RaftGroupId) -> Option<Bytes> {
        Some(Bytes::new())
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, _: RaftGroupId) -> RollLimits {
        RollLimits { segment_bytes: 128 * 1024, segment_ms: u64::MAX }
    }
}

/// Writes the directory.
pub(super) fn written() -> Base {
    let world = MemWorld::new();
    let spec = ShardLogSpec {
        dir: "/data/0".into(),
        superblock_dir: "/data".into(),
        directory_id: Uuid::from_bytes([7; 16]),
        shard: ShardId(0),
        journal_file_bytes: 2 << 20,
        journal_files: 4,
        reserve_bytes: Limits::simulation().disk_reserve_bytes,
        limits: Limits::simulation(),
    };
    let writing = spec.clone();
    let written = on_core(&world, |backend| async move { write(&backend, writing).await });
    let files = world.files().into_iter().filter(|(_, size)| *size > 0).collect();
    Base { world, spec, files, written }
}

async fn write(backend: &MemBackend, spec: ShardLogSpec) -> BTreeMap<RaftGroupId, Vec<Bytes>> {
    journal::format(backend, &spec.journal_spec(), |_, _| {}).await.expect("a fresh directory is formatted");
    let log = recover(backend, spec, &mut NoMachine).await.expect("an empty journal recovers").log;
    let counter = Rc::new(DurableCounter::default());
    let events: Rc<dyn LogEvents> = counter.clone();
    let writing = log.clone();
    let of_writer = events.clone();
    let writer = backend.spawn(async move { writing.run_writer(of_writer).await });
    let logs = GROUPS.map(|(raft_group, _)| create_group(&log, raft_group));
    let mut written = BTreeMap::new();
    for number in 0..BATCHES {
        for ((raft_group, value_bytes), group_log) in GROUPS.iter().zip(&logs) {
            let batch = append(&log, group_log, number, *value_bytes);
            written.entry(*raft_group).or_insert_with(Vec::new).push(batch);
        }
        while counter.readys.get() < (number + 1) * GROUPS.len() as u64 {
            backend.sleep(Duration::from_micros(100)).await;
        }
        for (group_log, batches) in logs.iter().zip(written.values()) {
            log.apply(group_log, &entry(number, batches.last().expect("just appended").clone()));
        }
        if number == BATCHES / 2 {
            // Flush the first and third Raft group to segments; the second one's records stay in the journal.
            log.checkpoint(&logs[0], &*events).await.expect("the disk has no faults");
            log.checkpoint(&logs[2], &*events).await.expect("the disk has no faults");
        }
    }
    log.close();
    writer.await.expect("nothing failed");
    written
}

fn create_group(log: &Rc<ShardLog<MemBackend>>, raft_group: RaftGroupId) -> Rc<RaftGroupLog<MemBackend>> {
    let topic = TopicId::from_random(u128::from(raft_group.0));
    let start = SnapshotPoint { index: Index(1), term: Term(1), conf: Conf::of_voters([REPLICA]) };
    log.create_raft_group(raft_group, topic, PartitionNumber(0), REPLICA, start)
}

fn entry(number: u64, data: Bytes) -> Entry {
    Entry { index: Index(number + 2), term: Term(1), kind: EntryKind::Batch, data }
}

/// Appends the batch with this number, which holds one record.
fn append(
    log: &ShardLog<MemBackend>,
    group: &RaftGroupLog<MemBackend>,
    number: u64,
    value_bytes: usize,
) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is needed");
    let value: Vec<u8> =
        (0..value_bytes).map(|at| (number as usize * 31 + at * 7 + at / 256) as u8).collect();
    builder.append(UnixMillis(1_000 + number as i64), None, Some(&value), &[]).expect("it fits");
    let mut batch = builder.finish().to_vec();
    assign(&mut batch, Offset(number), 1);
    let batch = Bytes::from(batch);
    let entry = entry(number, batch.clone());
    // As in Raft, the next append carries this entry's commit index. The last entry carries its own.
    let commit = if number + 1 == BATCHES { entry.index } else { Index(entry.index.0 - 1) };
    let hard_state = Some(HardState { term: Term(1), vote: REPLICA, commit });
    log.write(
        group,
        number + 1,
        &Write { hard_state, entries: vec![entry], must_sync: true, ..Write::default() },
    );
    batch
}
