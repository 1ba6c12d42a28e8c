//! Tests of nodes whose second drive fails or is replaced.

use super::each_unstarted;
use super::nodes::{Nodes, ms};
use crate::drives::paths;
use flumen_io::IoBackend;
use flumen_io::mem::{Faults, Rate};
use flumen_model::cluster::AdminOperation;
use flumen_model::{NodeId, Result, ShardId};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

#[derive(Clone, Copy, PartialEq)]
enum Command {
    Fail,
    Retry,
    Replace,
    AcceptLoss,
}

/// Runs a script after the node has restarted without the drive. It has topic `kept` on its first drive, and
/// `lost` on the failed one.
fn after_failure<F: Future<Output = ()> + 'static>(
    size: usize,
    replicas: i16,
    script: impl Fn(Rc<Nodes>) -> F + Copy + 'static,
) {
    each_unstarted(1, move |nodes| async move {
        nodes.within.set(ms(10_000));
        (1..size).for_each(|node| nodes.start(node));
        nodes.start_on_two_drives();
        nodes.wait_ready().await;
        nodes.create_filled("kept", -1, 5).await;
        nodes.create_filled("lost", replicas, 5).await;
        if replicas == 1
            && let AdminOperation::Move(partition, _) = nodes.reassignment_of("lost", &[]).await
        {
            nodes.run_operation(AdminOperation::Move(partition, vec![(NodeId(1), Some(ShardId(1)))])).await;
        }
        nodes.backend.sleep(ms(2_000)).await;
        assert_eq!(nodes.ends_by_shard().await, [Some(vec![5]), Some(vec![5])]);
        let mut faults = Faults::default();
        faults.disk.write_error = Rate::per_million(1_000_000).on(&["/more"]);
        nodes.machine(0).world().set_faults(faults);
        nodes.kill(0);
        nodes.start_on_two_drives();
        let error = nodes.final_error(0).await;
        assert!(error.ends_with("the next start runs without /more"), "{error}");
        nodes.restart_and_settle().await;
        assert_eq!(nodes.ends_by_shard().await, [Some(vec![5]), None]);
        nodes.machine(0).world().set_faults(Faults::default());
        script(nodes).await;
    });
}

impl Nodes {
    fn start_on_two_drives(&self) {
        self.start_with(0, |config| {
            config.data = paths("/data /more");
            config.cluster.take_if(|_| !self.runs(1) && !self.runs(2));
        });
    }

    async fn restart_and_settle(&self) {
        self.start_on_two_drives();
        self.wait_ready().await;
        self.backend.sleep(ms(4_000)).await;
    }

    /// The high watermarks on each shard that is online.
    async fn ends_by_shard(&self) -> Vec<Option<Vec<u64>>> {
        let shards = self.report(0).await.shards.into_iter();
        shards
            .map(|shard| {
                (!shard.is_offline).then(|| shard.partitions.iter().map(|one| one.high_watermark.0).collect())
            })
            .collect()
    }

    async fn drive(&self, command: Command) -> Result<()> {
        self.drive_on(0, command).await
    }

    async fn drive_on(&self, node: usize, command: Command) -> Result<()> {
        let limits = self.config(0).limits;
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        let main = move |backend| async move {
            let drive = (&paths("/data /more"), 1);
            let _ = shared.set(match command {
                Command::Fail => flumen_simulated_node::fail_drive(&backend, drive).await,
                Command::Retry => flumen_simulated_node::retry_drive(&backend, drive, &limits).await,
                _ => {
                    flumen_simulated_node::replace_drive(
                        &backend,
                        drive,
                        command == Command::AcceptLoss,
                        &limits,
                    )
                    .await
                }
            });
        };
        self.machine(node).start(|_| vec![main]).ended().await;
        result.get().unwrap().clone().map(drop)
    }

    fn remove_drive(&self, to: &str) {
        self.kill(0);
        self.machine(0).world().remount("/more", to).unwrap();
    }
}

#[test]
fn the_other_drive_keeps_voting_and_gets_the_new_topics() {
    after_failure(3, -1, |nodes| async move {
        nodes.produce("lost", 0, "v").await;
        nodes.kill(1);
        nodes.produce("kept", 0, "v").await;
        for topic in ["a", "b"] {
            nodes.create_filled(topic, -1, 1).await;
        }
        assert_eq!(nodes.ends(0).await.len(), 3);
    });
}

#[test]
fn a_replacement_gets_the_lost_replicas_and_the_old_drive_is_rejected() {
    after_failure(3, -1, |nodes| async move {
        nodes.remove_drive("/old");
        for _ in 0..2 {
            nodes.drive(Command::Replace).await.unwrap();
        }
        nodes.restart_and_settle().await;
        nodes.wait_equal().await;
        nodes.run_operation(AdminOperation::Look).await;
        nodes.kill(1);
        nodes.produce("lost", 0, "v").await;
        assert_eq!(nodes.count("lost").await, 6);

        nodes.remove_drive("/new");
        nodes.start_on_two_drives();
        assert!(nodes.final_error(0).await.contains("check that its drive is mounted"));
        nodes.machine(0).world().remount("/old", "/more").unwrap();
        nodes.start_on_two_drives();
        assert!(nodes.final_error(0).await.contains("was replaced"));
        assert!(nodes.drive(Command::Retry).await.unwrap_err().message.contains("has accepted"));
    });
}

#[test]
fn replicas_leave_a_drive_that_nobody_replaces() {
    after_failure(3, -1, |nodes| async move {
        nodes.configure(None, "replace_after_ms", "1m").await.unwrap();
        nodes.backend.sleep(ms(90_000)).await;
        assert_eq!(nodes.ends_by_shard().await, [Some(vec![5, 5]), None]);
        nodes.run_operation(AdminOperation::Look).await;
    });
}

#[test]
fn a_repaired_drive_serves_its_sole_replicas_again() {
    for (size, replicas) in [(1, -1), (3, 1)] {
        after_failure(size, replicas, |nodes| async move {
            nodes.backend.sleep(ms(30_000)).await;
            nodes.kill(0);
            assert!(
                nodes.drive(Command::AcceptLoss).await.unwrap_err().message.contains("holds a node's data")
            );
            nodes.drive(Command::Retry).await.unwrap();
            nodes.restart_and_settle().await;
            assert_eq!(nodes.count("lost").await, 5);
        });
    }
}

#[test]
fn a_sole_replica_is_emptied_only_on_request_and_reuses_no_offset() {
    for (size, replicas) in [(1, -1), (3, 1)] {
        after_failure(size, replicas, |nodes| async move {
            nodes.remove_drive("/old");
            let refusal = nodes.drive(Command::Replace).await.unwrap_err().message;
            assert!(refusal.contains("lost/0") && refusal.contains("--accept-loss"), "{refusal}");
            nodes.drive(Command::AcceptLoss).await.unwrap();
            nodes.restart_and_settle().await;
            nodes.produce("lost", 0, "v").await;
            nodes.kill(0);
            nodes.restart_and_settle().await;
            let ends = nodes.ends_by_shard().await;
            assert!(ends[1].as_ref().unwrap()[0] > 5, "{ends:?}");
            assert_eq!(nodes.count("kept").await, 5);
        });
    }
}

#[test]
fn drives_that_are_replaced_in_a_hurry_stay_usable_until_the_copies_are_complete() {
    each_unstarted(1, |nodes| async move {
        nodes.within.set(ms(10_000));
        let start = |node| {
            nodes.start_with(node, |config| {
                config.data = paths("/data /more");
                config.limits.catch_up_bytes_per_second = 50_000;
            })
        };
        (0..3).for_each(start);
        nodes.wait_ready().await;
        nodes.create("on-the-first-drives", 1, -1).await;
        nodes.create("t", 1, -1).await;
        for _ in 0..100 {
            nodes.produce("t", 0, &"x".repeat(30_000)).await;
        }
        for node in [2, 1, 0] {
            nodes.kill(node);
            nodes.machine(node).world().remount("/more", "/old").unwrap();
            nodes.drive_on(node, Command::Replace).await.unwrap();
            start(node);
            nodes.wait_ready().await;
            nodes.backend.sleep(ms(6_000)).await;
            assert_eq!(nodes.report(node).await.shards[1].is_offline, node != 2, "node {node}");
        }
        nodes.remove_drive("/new");
        nodes.machine(0).world().remount("/old", "/more").unwrap();
        nodes.drive(Command::Retry).await.unwrap();
        start(0);
        nodes.wait_ready().await;
        nodes.configure(None, "limits.catch_up_bytes_per_second", "64MiB").await.unwrap();
        nodes.backend.sleep(ms(20_000)).await;
        nodes.wait_equal().await;
        assert_eq!(nodes.count("t").await, 100);
    });
}

#[test]
fn a_node_starts_without_a_drive_that_is_gone_at_boot_and_can_take_it_back() {
    after_failure(3, 1, |nodes| async move {
        nodes.kill(0);
        nodes.drive(Command::Retry).await.unwrap();
        nodes.machine(0).world().remount("/more", "/gone").unwrap();
        nodes.start_on_two_drives();
        assert!(nodes.final_error(0).await.contains("flumen drive fail"));
        nodes.drive(Command::Fail).await.unwrap();
        nodes.restart_and_settle().await;
        assert_eq!(nodes.ends_by_shard().await, [Some(vec![5]), None]);
        nodes.kill(0);
        nodes.machine(0).world().remount("/gone", "/more").unwrap();
        nodes.drive(Command::Retry).await.unwrap();
        nodes.restart_and_settle().await;
        assert_eq!(nodes.count("lost").await, 5);
    });
}

#[test]
fn a_node_refuses_a_copy_of_either_drive_from_an_earlier_time() {
    for (outdated, current, restarts) in
        [("/more", "/data", true), ("/data", "/more", true), ("/more", "/data", false)]
    {
        each_unstarted(1, move |nodes| async move {
            nodes.restart_and_settle().await;
            let disk = nodes.machine(0).world();
            let counter = |drive| {
                let mut files = disk.files().into_iter().map(|(path, _)| path);
                files
                    .find(|path| path.to_string_lossy().starts_with(&format!("{drive}/drive-starts")))
                    .unwrap()
            };
            let old = counter(outdated);
            if restarts {
                nodes.kill(0);
                nodes.restart_and_settle().await;
            } else {
                nodes.backend.sleep(ms(6_000)).await;
            }
            nodes.kill(0);
            disk.remount(counter(outdated), old).unwrap();
            let retried = nodes.drive(Command::Retry).await.unwrap_err().message;
            let checked = nodes.check_directories(0, paths("/data /more")).await.unwrap_err().message;
            nodes.start_on_two_drives();
            for error in [retried, checked, nodes.final_error(0).await] {
                assert!(error.contains(&format!("{outdated} is older than {current}")), "{error}");
            }
        });
    }
}
