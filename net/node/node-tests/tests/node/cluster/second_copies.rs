//! A node acknowledges only into the directory that the cluster knows.

use super::each;
use super::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_model::NodeId;
use flumen_model::cluster::AdminOperation;

impl Nodes {
    /// Starts node 3 on the fourth machine, with a copy of its disk.
    fn start_copy_of_third_node(&self) {
        self.machine(3).world().copy_disk_from(&self.machine(2).world().copy());
        self.start(3);
    }

    pub async fn is_warned_of(&self, words: &str) -> bool {
        let mut is_warned = false;
        for node in (0..4).filter(|node| self.runs(*node)) {
            is_warned |= self.shard_status(node, 0).await.contains(words);
        }
        is_warned
    }

    /// The error of a starting node, which must stop within two seconds without serving.
    async fn refusal(&self, node: usize) -> String {
        let began = self.backend.now();
        assert!(!self.serves_before_failure(node).await);
        assert!(self.backend.now().since(began) < ms(2_000));
        self.final_error(node).await
    }
}

#[test]
fn the_old_machine_of_a_moved_node_stops_and_the_status_names_it() {
    each(2, |nodes| async move {
        nodes.create_sole_replica(3).await;
        nodes.stop(2).await;
        nodes.start_copy_of_third_node();
        nodes.wait_ready().await;
        nodes.within.set(ms(10_000));
        nodes.produce("one", 0, "v").await;
        nodes.backend.sleep(ms(1_000)).await;
        nodes.start(2);
        assert!(nodes.refusal(2).await.contains("is an old copy"));
        assert!(nodes.is_warned_of("node 3 has run at 10.0.0.3").await);
        nodes.backend.sleep(ms(5_000)).await;
        nodes.wait_ready().await;
        assert_eq!(nodes.count("one").await, 2);
    });
}

#[test]
fn a_clone_of_an_idle_running_node_stops_and_the_original_does_not() {
    each(2, |nodes| async move {
        nodes.create_sole_replica(3).await;
        nodes.backend.sleep(ms(10_000)).await;
        nodes.start_copy_of_third_node();
        nodes.refusal(3).await;
        assert!(nodes.is_warned_of("node 3 has run at 10.0.0.4").await);
        nodes.backend.sleep(ms(5_000)).await;
        nodes.wait_ready().await;
        nodes.produce("one", 0, "v").await;
    });
}

#[test]
fn a_node_that_was_cut_off_during_its_move_stops() {
    each(2, |nodes| async move {
        nodes.create_sole_replica(3).await;
        nodes.backend.sleep(ms(10_000)).await;
        nodes.cut_off(2);
        nodes.start_copy_of_third_node();
        nodes.backend.sleep(ms(15_000)).await;
        nodes.cluster.heal_links();
        assert!(nodes.final_error(2).await.contains("has taken over node 3"));
        nodes.backend.sleep(ms(5_000)).await;
        nodes.wait_ready().await;
        nodes.produce("one", 0, "v").await;
    });
}

#[test]
fn a_frozen_node_stops_as_soon_as_it_resumes_even_if_its_successor_is_down() {
    for is_successor_down in [false, true] {
        each(2, move |nodes| async move {
            nodes.within.set(ms(10_000));
            nodes.create_sole_replica(3).await;
            nodes.backend.sleep(ms(10_000)).await;
            let frozen = nodes.clone();
            let pause = nodes.backend.spawn(async move { frozen.pause(2, ms(30_000)).await });
            nodes.backend.sleep(ms(5_000)).await;
            nodes.start_copy_of_third_node();
            nodes.backend.sleep(ms(10_000)).await;
            if is_successor_down {
                nodes.kill(3);
            }
            pause.await;
            let began = nodes.backend.now();
            assert!(nodes.final_error(2).await.contains("has taken over node 3"));
            assert!(nodes.backend.now().since(began) < ms(1_000));
            if is_successor_down {
                nodes.start(3);
            }
            nodes.wait_ready().await;
            nodes.produce("one", 0, "v").await;
        });
    }
}

#[test]
fn the_old_machine_stops_when_all_machines_boot_together_soon_after_a_move() {
    for order in [[2, 0, 1, 3], [0, 1, 2, 3], [2, 3, 0, 1]] {
        each(2, move |nodes| async move {
            nodes.within.set(ms(10_000));
            nodes.create_sole_replica(3).await;
            nodes.stop(2).await;
            nodes.start_copy_of_third_node();
            nodes.wait_ready().await;
            nodes.produce("one", 0, "v").await;
            nodes.backend.sleep(ms(5_000)).await;
            [0, 1, 3].into_iter().for_each(|node| nodes.lose_power(node));
            for node in order {
                nodes.start(node);
                nodes.backend.sleep(ms(100)).await;
            }
            assert!(nodes.final_error(2).await.contains("is an old copy"));
            nodes.backend.sleep(ms(5_000)).await;
            nodes.wait_ready().await;
            assert_eq!(nodes.count("one").await, 2);
        });
    }
}

#[test]
fn a_replaced_disk_warns_of_its_sole_replicas_and_no_longer_serves() {
    each(1, |nodes| async move {
        nodes.create_sole_replica(3).await;
        nodes.stop(2).await;
        let disk = nodes.machine(2).world();
        let intact = disk.copy();
        nodes.machine(2).replace_disk();
        nodes.start_accepting_loss(2);
        nodes.wait_ready().await;
        nodes.backend.sleep(ms(5_000)).await;
        let list = nodes.config(2).data.join("lost-replicas");
        assert_eq!(disk.read_file(&list).unwrap(), b"one/0\n");
        nodes.stop(2).await;
        let replacement = disk.copy();

        nodes.start_on_copy(2, &intact);
        assert!(nodes.refusal(2).await.contains("the cluster has replaced"));
        assert!(nodes.is_warned_of("a directory that the cluster has replaced").await);

        nodes.start_on_copy(2, &replacement);
        nodes.wait_ready().await;
        assert!(nodes.is_warned_of("have lost their only replica").await);
        disk.erase(&list).unwrap();
        nodes.backend.sleep(ms(2_000)).await;
        assert!(!nodes.is_warned_of("have lost their only replica").await);
    });
}

#[test]
fn a_node_whose_directory_is_deleted_or_moved_stops_within_two_seconds() {
    for is_deleted in [true, false] {
        each(1, move |nodes| async move {
            let disk = nodes.machine(0).world();
            let data = nodes.config(0).data.all()[0].clone();
            if is_deleted { disk.erase(&data) } else { disk.remount(&data, "/elsewhere") }.unwrap();
            let began = nodes.backend.now();
            assert!(nodes.final_error(0).await.contains("deleted, moved or replaced"));
            assert!(nodes.backend.now().since(began) < ms(2_000));
        });
    }
}

#[test]
fn an_empty_initial_member_rejoins_without_a_removed_one_which_is_told_to_join() {
    each(1, |nodes| async move {
        nodes.create_filled("t", 3, 2).await;
        nodes.let_join(3).await;
        nodes.run_operation(AdminOperation::Remove(NodeId(3), false)).await;
        assert!(nodes.final_error(2).await.contains("was removed"));
        nodes.kill(0);
        nodes.machine(0).replace_disk();
        nodes.start(0);
        nodes.wait_ready().await;
        assert_eq!(nodes.count("t").await, 2);

        nodes.machine(2).replace_disk();
        nodes.start(2);
        assert!(nodes.final_error(2).await.contains("--join"));
    });
}
