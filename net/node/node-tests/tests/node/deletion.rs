//! Tests of topic deletion: pending writes finish before the files are removed, a crash at any step leaves no
//! files behind, and other topics are unaffected.

use crate::common::packed::{formatted, pack, unpacked};
use crate::common::raw::request;
use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::{DiskFaults, Faults, MemMachine, MemWorld, Rate};
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, RaftGroupId};
use flumen_simulated_node::check;
use flumen_wire::*;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const DATA: &str = "/data";
const SECOND: Duration = Duration::from_secs(1);

async fn create(connection: &NativeClient, name: &str, partitions: u32) -> Vec<RaftGroupId> {
    let settings = [("retention.ms", "-1"), ("segment.bytes", "262144")];
    let settings = settings.map(|(key, value)| (key.to_string(), value.to_string())).to_vec();
    connection.call(&CreateTopicRequest { name: name.into(), partitions, settings }).await.unwrap();
    connection.groups(name).await
}

/// A large value that starts with its number.
fn large(number: u64, bytes: usize) -> String {
    let mut value = format!("{number}.");
    value.extend(std::iter::repeat_n('v', bytes));
    value
}

async fn fill(connection: &NativeClient, raft_group: RaftGroupId, from: u64, count: u64, bytes: usize) {
    for number in from..from + count {
        assert_eq!(connection.produce(raft_group, &[&large(number, bytes)]).await, Ok(Offset(number)));
    }
}

/// Checks that a partition has exactly the records that [`fill`] wrote.
async fn is_whole(connection: &NativeClient, raft_group: RaftGroupId, count: u64, bytes: usize) {
    let read = connection.read_all(raft_group, 0).await.unwrap();
    let expected = (0..count).map(|number| (number, large(number, bytes)));
    assert!(read.into_iter().eq(expected), "group {raft_group} has all that was acked and nothing else");
}

fn is_in(path: &Path, folder: &str) -> bool {
    path.to_string_lossy().contains(folder)
}

/// Folders that hold segments of topics.
fn topic_folders(world: &MemWorld) -> Vec<String> {
    let folder = |path: &PathBuf| {
        let text = path.to_string_lossy().into_owned();
        Some(text.split_once("/t/")?.1.split('/').next()?.to_string())
    };
    let mut folders: Vec<_> = world.files().iter().filter_map(|(path, _)| folder(path)).collect();
    folders.dedup();
    folders
}

thread_local! {
    /// The simulated machine runs on the test's own thread: there a client may look at the disk from outside.
    static DISK: RefCell<Option<MemWorld>> = const { RefCell::new(None) };
}

/// Observations of a topic's files during its deletion.
#[derive(Default)]
struct Watch {
    /// Files in the topic's folder and in the trash with their bytes, as they were seen last.
    folder: BTreeMap<PathBuf, u64>,
    trash: BTreeMap<PathBuf, Vec<u8>>,
    moved: bool,
    /// Whether a file grew after the deletion was requested.
    grew: bool,
}

impl Watch {
    fn look(&mut self, world: &MemWorld, topic: &str) {
        let files = world.files();
        let folder: BTreeMap<_, _> =
            files.iter().filter(|(path, _)| is_in(path, topic) && is_in(path, "/t/")).cloned().collect();
        let trash = files.iter().filter(|(path, _)| is_in(path, "/trash/"));
        let trash: BTreeMap<_, _> =
            trash.map(|(path, _)| (path.clone(), world.read_file(path).unwrap())).collect();
        self.moved |= !trash.is_empty();
        if self.moved {
            assert!(folder.is_empty(), "files appear where a topic was: {folder:?}");
        } else {
            self.grew |= !self.folder.is_empty()
                && folder.iter().any(|(path, bytes)| self.folder.get(path).is_none_or(|was| was < bytes));
        }
        for (path, bytes) in &trash {
            let was = self.trash.get(path);
            assert!(
                was.is_none_or(|was| was.starts_with(bytes)),
                "{} was written to in the trash",
                path.display()
            );
        }
        self.folder = folder;
        self.trash = trash;
    }
}

/// Writes to two topics, deletes one meanwhile, and watches its files. Returns whether it was still being
/// written when the deletion was requested.
fn delete_under_load(packed: &[u8], seed: u64) -> bool {
    let world = unpacked(packed, Path::new(DATA));
    DISK.set(Some(world.clone()));
    let hit = Arc::new(AtomicBool::new(false));
    let told = hit.clone();
    let client = move |backend: MemHost| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let doomed = connection.groups("doomed").await;
        let topics =
            connection.call(&MetadataRequest { topics: vec!["doomed".into()] }).await.unwrap().topics;
        let topic = topics[0].id.to_string();
        let kept = connection.groups("kept").await[0];
        let writers = [doomed[0], doomed[1], kept].map(|raft_group| load(&backend, raft_group));
        let asked = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicBool::new(false));
        let watched = backend.spawn(watch(backend.clone(), topic, asked.clone(), done.clone()));
        backend.sleep(Duration::from_micros(4_000 + seed * 777)).await;
        asked.store(true, Ordering::Relaxed);
        connection.call(&DeleteTopicRequest { name: "doomed".into() }).await.unwrap();
        backend.sleep(SECOND).await;
        done.store(true, Ordering::Relaxed);
        told.store(watched.await, Ordering::Relaxed);
        let [_, _, written] = writers;
        let written = written.load(Ordering::Relaxed);
        assert!(written > BEFORE, "the other topic goes on");
        is_whole(&connection, kept, written, BYTES).await;
    };
    let seen = run_one(&world, seed, client);
    assert_eq!(seen.failed.get(), None, "seed {seed}");
    DISK.set(None);
    assert!(world.files().iter().all(|(path, _)| !is_in(path, "/trash/")), "the trash is empty");
    assert_eq!(topic_folders(&world).len(), 1, "only the other topic has files: {:?}", topic_folders(&world));
    let report = check(MemMachine::new(world, 5), DATA.into(), Limits::simulation()).unwrap();
    assert_eq!((report.topics, report.corruption), (1, vec![]));
    hit.load(Ordering::Relaxed)
}

const BYTES: usize = 40_000;
/// Records of each partition before the load.
const BEFORE: u64 = 9;
const LOAD: u64 = 40;

/// Writes with several batches in flight until the topic is deleted or all are written. Counts the acks.
fn load(backend: &MemHost, raft_group: RaftGroupId) -> Arc<AtomicU64> {
    let acked = Arc::new(AtomicU64::new(BEFORE));
    let count = acked.clone();
    let backend = backend.clone();
    let own = backend.clone();
    drop(backend.spawn(async move {
        let connection = NativeClient::connect(&own, 0).await;
        for first in (BEFORE..BEFORE + LOAD).step_by(4) {
            for number in first..first + 4 {
                let value = large(number, BYTES);
                let produce =
                    ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch(&[&value]) };
                connection.send(request(number as u32, &produce)).await;
            }
            for _ in 0..4 {
                let Some((_, body)) = connection.reply().await else { return };
                if decode_reply::<ProduceRequest>(&body).is_err() {
                    return;
                }
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }));
    acked
}

async fn watch(backend: MemHost, topic: String, asked: Arc<AtomicBool>, done: Arc<AtomicBool>) -> bool {
    let mut watch = Watch::default();
    while !asked.load(Ordering::Relaxed) {
        backend.sleep(Duration::from_micros(5)).await;
    }
    while !done.load(Ordering::Relaxed) {
        let world = DISK.with_borrow(|world| world.clone().expect("the test has put it there"));
        watch.look(&world, &topic);
        // Poll faster than any disk operation until the topic is gone.
        let gone = watch.moved && watch.trash.is_empty();
        let pause = if gone { SECOND / 100 } else { Duration::from_micros(if watch.moved { 25 } else { 5 }) };
        backend.sleep(pause).await;
    }
    assert!(watch.moved, "the topic's files went to the trash");
    watch.grew
}

/// Two topics with several segments each, and records that are only in the journal.
fn two_topics() -> Vec<u8> {
    let world = formatted(config(1));
    run_one(&world, 1, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let doomed = create(&connection, "doomed", 2).await;
        let kept = create(&connection, "kept", 1).await;
        for raft_group in doomed.into_iter().chain(kept) {
            fill(&connection, raft_group, 0, BEFORE, BYTES).await;
        }
    });
    pack(&world, Path::new(DATA))
}

#[test]
fn nothing_writes_to_a_deleted_topic_once_its_files_are_in_the_trash() {
    let packed = two_topics();
    let hits = (0..12).filter(|seed| delete_under_load(&packed, *seed)).count();
    assert!(hits >= 3, "the topic was still being written in {hits} of 12 deletions only");
}

/// Deletes a topic, and stops the node after at most `polls` polls. Returns whether the deletion was acked,
/// and the number of polls.
fn delete_and_stop(world: &MemWorld, polls: u64) -> (bool, u64) {
    let acked = Arc::new(AtomicBool::new(false));
    let told = acked.clone();
    let client = |backend: MemHost| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        connection.call(&DeleteTopicRequest { name: "doomed".into() }).await.unwrap();
        told.store(true, Ordering::Relaxed);
        backend.sleep(SECOND / 5).await;
    };
    let seen = run_node(world, 3, 1, config(1), |machine| machine.stop_after_polls(polls), client);
    assert_eq!(seen.failed.get(), None, "{polls} polls");
    (acked.load(Ordering::Relaxed), world.last_run().expect("a run").polls)
}

/// Restarts a node after an interrupted deletion. The topic must be intact, or gone without any files.
fn is_gone_or_whole(world: &MemWorld, acked: bool, what: &str) -> bool {
    let gone = Arc::new(AtomicBool::new(false));
    let told = gone.clone();
    let client = move |backend: MemHost| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        is_whole(&connection, connection.groups("kept").await[0], BEFORE, BYTES).await;
        let doomed = connection.groups("doomed").await;
        told.store(doomed.is_empty(), Ordering::Relaxed);
        for raft_group in doomed {
            is_whole(&connection, raft_group, BEFORE, BYTES).await;
        }
        backend.sleep(SECOND).await;
    };
    let seen = run_one(world, 4, client);
    assert_eq!(seen.failed.get(), None, "{what}");
    let gone = gone.load(Ordering::Relaxed);
    assert!(gone || !acked, "{what}: the deletion was acked");
    let left = if gone { 1 } else { 2 };
    assert_eq!(topic_folders(world).len(), left, "{what}: {:?}", topic_folders(world));
    assert!(world.files().iter().all(|(path, _)| !is_in(path, "/trash/")), "{what}: the trash is empty");
    let report = check(MemMachine::new(world.clone(), 5), DATA.into(), Limits::simulation()).unwrap();
    assert_eq!((report.topics, report.corruption), (left, vec![]), "{what}");
    gone
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_of_a_deletion_leaves_the_topic_intact_or_gone() {
    let packed = two_topics();
    let fresh = || unpacked(&packed, Path::new(DATA));
    let (acked, all) = delete_and_stop(&fresh(), u64::MAX);
    assert!(acked);
    let (mut in_place, mut in_trash, mut whole) = (0, 0, 0);
    // From the last poll back to before the deletion starts.
    for polls in (1..all).rev() {
        if whole == 12 {
            break;
        }
        let world = fresh();
        let (acked, _) = delete_and_stop(&world, polls);
        let what = format!("stopped after {polls} of {all} polls");
        // A power loss after every other stop; and at times one more, while the next start cleans up.
        if polls % 2 == 0 {
            world.crash(polls);
        }
        let has_trash = world.files().iter().any(|(path, _)| is_in(path, "/trash/"));
        let has_place = topic_folders(&world).len() == 2;
        if polls % 3 == 0 {
            let again = |machine: MemMachine| machine.stop_after_polls(polls * 7 % all);
            run_node(
                &world,
                polls,
                1,
                config(1),
                again,
                |backend| async move { backend.sleep(SECOND).await },
            );
            world.crash(polls + 1);
        }
        let gone = is_gone_or_whole(&world, acked, &what);
        in_trash += usize::from(has_trash);
        in_place += usize::from(gone && has_place);
        whole += usize::from(!gone);
    }
    println!("{in_trash} stops with files in the trash, {in_place} before, {whole} before it was decided");
    assert!(in_trash >= 5 && in_place >= 2 && whole >= 12, "the crashes cover every phase");
}

#[test]
fn recovered_records_of_a_deleted_topic_leave_no_files_however_late_they_are_flushed() {
    for seed in 0..12 {
        let world = formatted(config(1));
        run_one(&world, seed, |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let doomed = create(&connection, "doomed", 1).await;
            fill(&connection, doomed[0], 0, 3, BYTES).await;
            connection.call(&DeleteTopicRequest { name: "doomed".into() }).await.unwrap();
            backend.sleep(SECOND).await;
        });
        assert!(topic_folders(&world).is_empty());
        // The journal still has its records, and the purge is not requested again.
        let slow = Rate::per_million(500_000).on(&["/t/"]);
        let disk = DiskFaults { slow, slow_max: SECOND / 10, ..DiskFaults::default() };
        world.set_faults(Faults { disk, ..Faults::default() });
        run_one(&world, seed, |backend| async move { backend.sleep(10 * SECOND).await });
        assert!(topic_folders(&world).is_empty(), "seed {seed}: {:?}", topic_folders(&world));
    }
}
