//! Backups whose source deletes records, restarts or runs out of space, and backups whose own machine fails.

use super::{Cluster, SPARE};
use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use bytes::Bytes;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::mem::{DiskTrigger, MemBackend};
use flumen_io::{IoBackend, Space};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_node::backup::BackupOutcome;
use flumen_node::check::check_directory;
use flumen_simulated_node::back_up;
use flumen_wire::node::HoldRecordsRequest;
use flumen_wire::{DeleteTopicRequest, MetadataRequest, TrimRequest};
use std::cell::Cell;
use std::rc::Rc;

const JOBS: u64 = 30;

/// A request of the backup, with the number of earlier ones of its kind.
#[derive(PartialEq)]
enum Step {
    Snapshot(u64),
    Records(u64),
}

struct Source {
    cluster: Cluster,
    before: Interference,
    snapshots: u64,
    chunks: u64,
    prunes: bool,
}

#[async_trait(?Send)]
impl BackupSource for Source {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        self.snapshots += 1;
        (self.before)(&self.cluster.0, Step::Snapshot(self.snapshots - 1)).await?;
        self.cluster.snapshot(raft_group).await
    }

    async fn records(&mut self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records> {
        self.chunks += 1;
        (self.before)(&self.cluster.0, Step::Records(self.chunks - 1)).await?;
        self.cluster.records(raft_group, range).await
    }

    async fn compacted_records(&mut self, _: RaftGroupId, _: (Offset, Offset)) -> Result<CompactedChunk> {
        unreachable!("no topic is compacted")
    }

    async fn hold_records(&mut self, run: u64, partitions: Vec<(RaftGroupId, Offset)>) -> Result<Vec<Space>> {
        let reply = self.cluster.0.call_with_retry(&HoldRecordsRequest { run, partitions }).await?;
        Ok(reply.low_disks.into_iter().map(|(free, total)| Space { free, total }).collect())
    }

    fn prunes_deleted_topics(&self) -> bool {
        self.prunes
    }

    fn expect_records(&mut self, _: u64) {}
}

type Interference =
    Box<dyn for<'a> Fn(&'a Nodes, Step) -> std::pin::Pin<Box<dyn Future<Output = Result<()>> + 'a>>>;

/// Runs a backup; `None` if its machine loses power first, after this many disk changes.
async fn run_until(
    nodes: &Rc<Nodes>,
    changes: u64,
    prunes: bool,
    before: Interference,
) -> Option<Result<BackupOutcome>> {
    let mut source = Source { cluster: Cluster(nodes.clone()), before, snapshots: 0, chunks: 0, prunes };
    let machine = nodes.machine(SPARE).clone();
    let config = nodes.config(SPARE);
    let outcome = Rc::new(Cell::new(None));
    let shared = outcome.clone();
    let main = move |backend: MemBackend| async move {
        shared.set(Some(back_up(&backend, &config, &mut source).await))
    };
    let process = machine.start(|_| vec![main]);
    process.at_change(DiskTrigger { path: String::new(), changes, polls: changes % 5 }, move || {
        machine.cut_power()
    });
    process.ended().await;
    outcome.take()
}

async fn run(
    nodes: &Rc<Nodes>,
    before: impl AsyncFn(&Nodes, Step) -> Result<()> + Copy + 'static,
) -> Result<BackupOutcome> {
    run_until(
        nodes,
        u64::MAX,
        false,
        Box::new(move |nodes, step| Box::pin(async move { before(nodes, step).await })),
    )
    .await
    .unwrap()
}

/// The log start and end offset of each topic in the backup, which must be complete and intact.
async fn contents(nodes: &Nodes) -> Vec<(u64, u64)> {
    let config = nodes.config(SPARE);
    let ranges = Rc::new(Cell::new(Vec::new()));
    let shared = ranges.clone();
    let check = move |backend: MemBackend| async move {
        let report = check_directory(&backend, &config.data, &config.limits).await.unwrap();
        let is_complete = report.backup.is_none_or(|label| label.moment.is_some() && label.missing == 0);
        assert!(is_complete && report.corruption.is_empty(), "{report:?}");
        shared.set(report.partitions.iter().map(|one| (one.log_start.0, one.end.0)).collect());
    };
    nodes.machine(SPARE).start(|_| vec![check]).ended().await;
    ranges.take()
}

/// Backs up an empty output and an input with one job, and then adds the other jobs.
async fn prepare(nodes: &Rc<Nodes>) -> Vec<(u64, u64)> {
    nodes.create_filled("output", -1, 0).await;
    nodes.create_filled("input", -1, 1).await;
    run(nodes, async |_, _| Ok(())).await.unwrap();
    for _ in 1..JOBS {
        nodes.produce("input", 0, &"x".repeat(20_000)).await;
    }
    contents(nodes).await
}

async fn input(nodes: &Nodes) -> RaftGroupId {
    nodes.call_with_retry(&MetadataRequest { topics: vec!["input".into()] }).await.unwrap().topics[0]
        .partitions[0]
        .group
}

async fn process(nodes: &Nodes, jobs: std::ops::Range<u64>) {
    for _ in jobs.clone() {
        nodes.produce("output", 0, "done").await;
    }
    nodes
        .call_with_retry(&TrimRequest { group: input(nodes).await, before_offset: Offset(jobs.end) })
        .await
        .unwrap();
}

fn has_segments(nodes: &Nodes, node: usize) -> bool {
    nodes.machine(node).world().files().iter().any(|(path, _)| path.to_string_lossy().contains("/t/"))
}

#[test]
fn a_topic_that_is_deleted_while_it_is_copied_keeps_its_previous_state_and_later_runs_work() {
    for name in ["input", "new"] {
        each(1, move |nodes| async move {
            let mut expected = prepare(&nodes).await;
            if name == "new" {
                nodes.call_with_retry(&DeleteTopicRequest { name: "input".into() }).await.unwrap();
                nodes.create_filled(name, -1, 0).await;
                for _ in 0..JOBS {
                    nodes.produce(name, 0, &"x".repeat(20_000)).await;
                }
            }
            let delete = async move |nodes: &Nodes, step| {
                if step == Step::Records(1) {
                    nodes.call_with_retry(&DeleteTopicRequest { name: name.into() }).await.unwrap();
                    nodes.backend.sleep(ms(1_000)).await;
                }
                Ok(())
            };
            let outcome = run(&nodes, delete).await.unwrap();
            assert_eq!(Vec::from_iter(outcome.kept), ["input"]);
            assert_eq!(outcome.deleted.contains(name), name == "new");
            assert_eq!(contents(&nodes).await[..2], expected);

            nodes.produce("output", 0, "done").await;
            run(&nodes, async |_, _| Ok(())).await.unwrap();
            expected[0].1 += 1;
            assert_eq!(contents(&nodes).await, expected);
        });
    }
}

#[test]
fn a_power_loss_at_any_write_leaves_the_previous_run_or_the_new_one() {
    lose_power_at_each_write(false);
}

#[test]
fn a_power_loss_while_a_run_prunes_leaves_the_previous_run_or_the_new_one() {
    lose_power_at_each_write(true);
}

fn lose_power_at_each_write(prunes: bool) {
    each(1, move |nodes| async move {
        nodes.create_filled("deleted", -1, 2).await;
        let previous = prepare(&nodes).await;
        process(&nodes, 0..JOBS - 2).await;
        nodes.call_with_retry(&DeleteTopicRequest { name: "deleted".into() }).await.unwrap();
        let spare = nodes.machine(SPARE);
        let new = &[(0, 2), (0, JOBS - 2), (JOBS - 2, JOBS)][usize::from(prunes)..];
        let run = |changes| run_until(&nodes, changes, prunes, Box::new(|_, _| Box::pin(async { Ok(()) })));
        let disk = spare.world().copy();
        for changes in 1.. {
            spare.world().copy_disk_from(&disk);
            let outcome = run(changes).await;
            spare.cut_power();
            let found = contents(&nodes).await;
            assert!(found == new || (found == previous && outcome.is_none()), "change {changes}: {found:?}");
            if outcome.is_some() {
                break;
            }
            if changes % 8 == 0 {
                let config = nodes.config(SPARE);
                let restore = move |backend: MemBackend| async move {
                    flumen_simulated_node::open_directory(&backend, &config).await.unwrap();
                };
                spare.start(|_| vec![restore]).ended().await;
                assert_eq!(contents(&nodes).await, found, "change {changes}");
            } else if changes % 3 == 0 {
                run(u64::MAX).await.unwrap().unwrap();
                assert_eq!(contents(&nodes).await, new, "change {changes}");
            }
        }
    });
}

#[test]
fn an_unavailable_partition_or_a_full_backup_disk_keeps_the_previous_run() {
    each(1, |nodes| async move {
        let previous = prepare(&nodes).await;
        process(&nodes, 0..2).await;
        let outcome = run(&nodes, async |_, step| match step {
            Step::Records(0) => Err(Error::new(Code::NotReady, "no leader")),
            _ => Ok(()),
        });
        assert!(outcome.await.is_ok_and(|outcome| !outcome.is_committed && outcome.missing.len() == 1));
        assert_eq!(contents(&nodes).await, previous);
        nodes.create_filled("large", -1, 3).await;
        let outcome = run(&nodes, async |nodes, step| {
            if step == Step::Records(0) {
                nodes.machine(SPARE).world().set_free_space(Some(0));
            }
            Ok(())
        });
        assert!(outcome.await.is_err());
        assert_eq!(contents(&nodes).await, previous);
    });
}

#[test]
fn a_job_that_is_processed_between_two_snapshots_is_in_the_input_or_the_output() {
    each(1, |nodes| async move {
        prepare(&nodes).await;
        let outcome = run(&nodes, async |nodes, step| {
            if let Step::Snapshot(job) = step {
                process(nodes, job..job + 1).await;
            }
            Ok(())
        });
        outcome.await.unwrap();
        let [(_, results), (consumed, _)] = contents(&nodes).await[..] else { panic!() };
        assert!((1..=results).contains(&consumed), "{results} results of {consumed} jobs");
    });
}

#[test]
fn deleted_records_stay_on_all_replicas_until_they_are_copied() {
    each(2, |nodes| async move {
        prepare(&nodes).await;
        let outcome = run(&nodes, async |nodes, step| {
            if step == Step::Records(0) {
                process(nodes, 0..JOBS).await;
                nodes.backend.sleep(ms(1_200)).await;
                assert!((0..3).all(|node| has_segments(nodes, node)));
            }
            Ok(())
        });
        outcome.await.unwrap();
        assert_eq!(contents(&nodes).await, [(0, 0), (0, JOBS)]);
        nodes.backend.sleep(ms(2_000)).await;
        assert!(!(0..3).any(|node| has_segments(&nodes, node)));
    });
}

#[test]
fn the_hold_of_a_killed_backup_expires() {
    each(1, |nodes| async move {
        prepare(&nodes).await;
        let hold = HoldRecordsRequest { run: 1, partitions: vec![(input(&nodes).await, Offset(0))] };
        nodes.call_with_retry(&hold).await.unwrap();
        process(&nodes, 0..JOBS).await;
        nodes.backend.sleep(ms(6_000)).await;
        assert!(!(0..3).any(|node| has_segments(&nodes, node)));
    });
}

#[test]
fn a_run_continues_with_a_new_cut_after_a_rolling_restart() {
    each(2, |nodes| async move {
        prepare(&nodes).await;
        let outcome = run(&nodes, async |nodes, step| {
            if step == Step::Records(0) {
                process(nodes, 0..JOBS).await;
                for node in 0..3 {
                    nodes.kill(node);
                    nodes.start(node);
                    nodes.wait_ready().await;
                    nodes.backend.sleep(ms(1_000)).await;
                }
            }
            Ok(())
        });
        assert_eq!(outcome.await.unwrap().missing, []);
        assert_eq!(contents(&nodes).await, [(0, JOBS), (JOBS, JOBS)]);
        assert!(!has_segments(&nodes, SPARE));
    });
}

#[test]
fn a_backup_gives_way_before_a_disk_rejects_producers() {
    each(1, |nodes| async move {
        let previous = prepare(&nodes).await;
        let outcome = run(&nodes, async |nodes, step| {
            if step == Step::Records(0) {
                process(nodes, 0..JOBS).await;
                let free = nodes.config(0).limits.disk_warn_bytes - 1;
                (0..3).for_each(|node| nodes.machine(node).world().set_free_space(Some(free)));
                nodes.backend.sleep(ms(1_800)).await;
            }
            Ok(())
        });
        assert!(outcome.await.is_err_and(|error| error.message.contains("low on disk space")));
        assert_eq!(contents(&nodes).await, previous);
    });
}
