//! A model test with random histories of a few three-voter Raft groups: appends, replaced suffixes, commits,
//! checkpoints, snapshot installs, and replicas that are removed and return. Each history crashes at a random
//! time, and the recovered state must match the model.

use super::*;
use crate::shard_log::SnapshotState;
use crate::superblock::Feature;
use flumen_io::rng::Rng;
use flumen_model::batch::Batches;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::Sender;

const RAFT_GROUPS: u64 = 3;
const SEEDS: u64 = 60;

/// The expected state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Model {
    replica: ReplicaId,
    hard_state: HardState,
    /// The index and next offset at the last reset of its log.
    begin: (Index, Offset),
    /// All entries since then.
    log: Vec<Entry>,
}

impl Model {
    fn of_replica(replica: u64) -> Model {
        let hard_state = HardState { term: Term(1), vote: ReplicaId(0), commit: Index(1) };
        Model { replica: ReplicaId(replica), hard_state, begin: (Index(1), Offset(0)), log: Vec::new() }
    }

    fn conf(&self) -> Conf {
        Conf::of_voters([self.replica, ReplicaId(1), ReplicaId(2)])
    }

    fn last(&self) -> u64 {
        self.begin.0.0 + self.log.len() as u64
    }

    fn committed(&self) -> usize {
        (self.hard_state.commit.0 - self.begin.0.0) as usize
    }

    /// Appends the next batch, whose offset follows from its position in the log.
    fn append(&mut self, bytes: usize) {
        let offset = self.begin.1.0 + self.log.len() as u64;
        let term = self.hard_state.term;
        let entry = entry_of(offset, &vec![term.0 as u8; bytes]);
        let mut data = BytesMut::from(&entry.data[..]);
        assign(&mut data, Offset(offset), term.0);
        self.log.push(Entry { index: Index(self.last() + 1), term, data: data.freeze(), ..entry });
    }
}

type Models = BTreeMap<RaftGroupId, Model>;

/// The events that a running history reports: the models that a step will lead to, and the number of durable
/// steps.
enum HistoryEvent {
    Begun(Models),
    Durable(u64),
}

/// The log callbacks, which report the durable steps.
struct RecordingReplay {
    durable: Cell<u64>,
    sender: Sender<HistoryEvent>,
}

impl LogEvents for RecordingReplay {
    fn durable(&self, readys: &[(RaftGroupId, u64)]) {
        let newest = readys.iter().map(|(_, number)| *number).max().unwrap_or_default();
        self.durable.set(self.durable.get().max(newest));
        self.sender.send(HistoryEvent::Durable(self.durable.get())).expect("the test waits");
    }

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        NoopEngine.machine_snapshot(raft_group)
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        NoopEngine.roll_limits(raft_group)
    }
}

/// A running history.
struct History {
    backend: MemBackend,
    log: Rc<ShardLog<MemBackend>>,
    recorder: Rc<RecordingReplay>,
    models: Models,
    /// The committed entries, each with the step that makes it durable here. They are applied only after
    /// that.
    committed: VecDeque<(u64, RaftGroupId, Entry)>,
    steps: u64,
    replicas: u64,
}

impl History {
    /// Reports that a step is about to be queued that leads to the current models.
    fn begin(&mut self) -> u64 {
        self.steps += 1;
        self.recorder.sender.send(HistoryEvent::Begun(self.models.clone())).expect("the test waits");
        self.steps
    }

    async fn apply(&mut self, all: bool) {
        while let Some((number, raft_group, entry)) = self.committed.pop_front() {
            while self.recorder.durable.get() < number {
                if !all {
                    return self.committed.push_front((number, raft_group, entry));
                }
                self.backend.sleep(Duration::from_micros(20)).await;
            }
            self.log.apply(&self.log.raft_group(raft_group).expect("it is there"), &entry);
        }
    }

    fn create(&mut self, raft_group: RaftGroupId) {
        self.replicas += 1;
        let model = Model::of_replica(self.replicas);
        let start = SnapshotPoint { conf: model.conf(), ..initial_point() };
        self.models.insert(raft_group, model);
        self.begin();
        let number = PartitionNumber(raft_group.0 as u32);
        self.log.create_raft_group(raft_group, TOPIC, number, ReplicaId(self.replicas), start);
    }

    /// Writes a `Ready` with new entries, which may replace others, and a commit index.
    fn write(&mut self, raft_group: RaftGroupId, rng: &mut Rng) {
        let model = self.models.get_mut(&raft_group).expect("it is there");
        let before = model.committed();
        let mut first = model.log.len();
        let replaces = rng.below(3) == 0;
        if replaces {
            // A new leader replaces the entries from some point after the commit index with at least one new
            // entry.
            first -= rng.below((first - before) as u64 + 1) as usize;
            model.log.truncate(first);
            model.hard_state.term.0 += 1;
            model.hard_state.vote = ReplicaId(rng.below(3));
        }
        for _ in 0..if replaces { 1 + rng.below(2) } else { rng.below(6) } {
            model.append(rng.below(30_000) as usize);
        }
        let open = model.last() - model.hard_state.commit.0;
        model.hard_state.commit.0 += [0, open, rng.below(open + 1)][rng.below(3) as usize];
        let newly = model.log[before..model.committed()].to_vec();
        let write = Write {
            point: None,
            hard_state: Some(model.hard_state),
            entries: model.log[first..].to_vec(),
            must_sync: true,
        };
        let number = self.begin();
        self.log.write(&self.log.raft_group(raft_group).expect("it is there"), number, &write);
        self.committed.extend(newly.into_iter().map(|entry| (number, raft_group, entry)));
    }

    async fn install(&mut self, raft_group: RaftGroupId, rng: &mut Rng) {
        self.apply(true).await;
        let model = self.models.get_mut(&raft_group).expect("it is there");
        let ahead = 1 + rng.below(20);
        let offset = model.begin.1.0 + model.committed() as u64 + rng.below(ahead + 1);
        let index = Index(model.hard_state.commit.0 + ahead);
        let term = Term(model.hard_state.term.0 + 1);
        model.hard_state = HardState { term, vote: ReplicaId(1), commit: index };
        model.begin = (index, Offset(offset));
        model.log.clear();
        let point = SnapshotPoint { index, term, conf: model.conf() };
        let write = Write {
            point: Some(point),
            hard_state: Some(model.hard_state),
            must_sync: true,
            entries: Vec::new(),
        };
        // One install in three has a snapshot that is split into parts.
        let machine = vec![7; if rng.below(3) == 0 { 1_200_000 } else { 10 }].into();
        let image = SnapshotState { next_offset: Offset(offset), machine, ..SnapshotState::default() };
        let number = self.begin();
        let log = self.log.raft_group(raft_group).expect("it is there");
        self.log.install(&log, number, &write, image, &*self.recorder).await.expect("space");
    }

    /// Removes a replica. Its files are deleted only once the removal is durable.
    async fn remove(&mut self, log: &Rc<RaftGroupLog<MemBackend>>) {
        self.apply(true).await;
        self.models.remove(&log.raft_group());
        self.begin();
        self.log.remove_raft_group(log.raft_group());
        log.segments().expect("a partition").retire().await;
        let number = log.state().partition;
        self.log.discard_partition(TOPIC, number).await.expect("deletes");
        // Many histories end here.
        self.backend.sleep(Duration::from_millis(2 * small_files().limits.mark_idle_ms)).await;
    }

    async fn step(&mut self, rng: &mut Rng) {
        self.apply(false).await;
        let raft_group = RaftGroupId(RAFT_GROUP.0 + rng.below(RAFT_GROUPS));
        let there = self.log.raft_group(raft_group);
        match (rng.below(20), there) {
            (_, None) => self.create(raft_group),
            (0, Some(log)) => self.remove(&log).await,
            (1 | 2, Some(_)) => self.install(raft_group, rng).await,
            (3..=6, Some(log)) => {
                self.apply(rng.below(2) == 0).await;
                self.log.checkpoint(&log, &*self.recorder).await.expect("space");
            }
            _ => self.write(raft_group, rng),
        }
        if rng.below(2) == 0 {
            self.backend.sleep(Duration::from_micros(rng.below(400))).await;
        }
    }
}

pub(super) fn small_files() -> ShardLogSpec {
    ShardLogSpec { journal_file_bytes: 3 << 20, journal_files: 5, ..spec() }
}

async fn live(backend: MemBackend, seed: u64, sender: Sender<HistoryEvent>) {
    let log = recover(&backend, small_files(), &mut NoopEngine).await.expect("the directory is intact").log;
    let recorder = Rc::new(RecordingReplay { durable: Cell::new(0), sender });
    let events: Rc<dyn LogEvents> = recorder.clone();
    let writing = log.clone();
    let of_writer = events.clone();
    let writer = backend.spawn(async move { writing.run_writer(of_writer).await });
    let freeing = backend.spawn(log.clone().run_checkpointer(events));
    log.enable_feature(Feature::Cluster).await.expect("space");
    let mut history = History {
        backend,
        log,
        recorder,
        models: Models::new(),
        committed: VecDeque::new(),
        steps: 0,
        replicas: 10,
    };
    let mut rng = Rng::new(seed);
    for _ in 0..rng.below(300) {
        history.step(&mut rng).await;
    }
    history.log.close();
    writer.await.expect("the disk is healthy");
    freeing.await.expect("the disk is healthy");
}

/// Converts a recovered Raft group to a model. The start of the log is taken from the expected model.
async fn found(
    backend: &MemBackend,
    raft_group: &RecoveredRaftGroup<MemBackend>,
    models: &Models,
) -> Option<Model> {
    let restored = raft_group.restored.as_ref().expect("nothing is corrupt");
    assert_eq!(restored.check(), Ok(()));
    let model = models.get(&raft_group.log.raft_group())?;
    let begin = model.begin;
    let end = raft_group.log.high_watermark();
    let segments = raft_group.log.segments().expect("a partition");
    let budget = ReadBudget::new(1 << 20, 1 << 17);
    let mut log = Vec::new();
    while begin.1.0 + (log.len() as u64) < end.0 {
        let next = Offset(begin.1.0 + log.len() as u64);
        let runs = segments.reader().read(backend, &budget, next, end, 1 << 20).await.expect("intact");
        if runs.is_empty() {
            // This is the model of another step, with records that an install has skipped.
            return None;
        }
        for batch in runs.iter().flat_map(|run| Batches::new(run)) {
            let index = Index(begin.0.0 + 1 + log.len() as u64);
            let term = Term(batch.leader_epoch().max(0) as u32);
            let data = Bytes::copy_from_slice(batch.bytes());
            log.push(Entry { index, term, kind: EntryKind::Batch, data });
        }
    }
    log.extend(restored.entries.iter().cloned());
    Some(Model { replica: raft_group.log.state().replica, hard_state: restored.hard_state, begin, log })
}

#[test]
fn any_crashed_history_recovers_to_a_state_of_the_model() {
    let (mut cut, mut grown) = (0, 0);
    let is_covered = |cut, grown| cut > SEEDS as usize / 4 && grown > SEEDS as usize / 4;
    for seed in 0..2 * SEEDS {
        // How many crashes interrupt a write depends on the seeds, so add seeds until enough do.
        if seed >= SEEDS && is_covered(cut, grown) {
            break;
        }
        let world = MemWorld::new();
        run(&world, seed, |backend| async move { formatted_as(&backend, &small_files()).await });
        let (sender, received) = mpsc::channel();
        let end = Duration::from_micros(Rng::new(!seed).below(600_000));
        let main = move |backend| live(backend, seed, sender);
        MemMachine::new(world.clone(), seed).stop_after(end).run(vec![main]).expect("the run ends");
        world.crash(seed);
        let mut models = vec![Models::new()];
        let mut durable = 0;
        for received in received.try_iter() {
            match received {
                HistoryEvent::Begun(next) => models.push(next),
                HistoryEvent::Durable(number) => durable = number as usize,
            }
        }
        cut += usize::from(durable + 1 < models.len());
        grown += usize::from(durable > 100);
        run(&world, seed, move |backend| async move {
            // The second recovery reads the journal as the first one left it.
            for _ in 0..2 {
                let recovered =
                    recover(&backend, small_files(), &mut NoopEngine).await.expect("the directory is intact");
                let mut received = Vec::new();
                for (step, models) in models.iter().enumerate().skip(durable) {
                    let mut here = Models::new();
                    for raft_group in &recovered.raft_groups {
                        if let Some(model) = found(&backend, raft_group, models).await {
                            here.insert(raft_group.log.raft_group(), model);
                        }
                    }
                    if here == *models && here.len() == recovered.raft_groups.len() {
                        received.push(step);
                    }
                }
                let raft_groups = recovered
                    .raft_groups
                    .iter()
                    .map(|raft_group| (raft_group.log.raft_group(), raft_group.log.state().clone()));
                let found =
                    raft_groups.map(|(id, state)| (id, state.replica, state.hard_state, state.next_offset));
                let last = models.last().expect("the first is empty").iter();
                let last =
                    last.map(|(id, model)| (id, model.replica, model.hard_state, model.begin, model.last()));
                assert!(
                    !received.is_empty(),
                    "seed {seed}: no step from {durable} to {} led to {:?}; the last led to {:?}",
                    models.len() - 1,
                    found.collect::<Vec<_>>(),
                    last.collect::<Vec<_>>()
                );
            }
        });
    }
    assert!(is_covered(cut, grown), "{cut} histories were interrupted, {grown} were long");
}
