//! Two histories with the same terms and offsets, in replicas and in backups. Only a proven conflict counts.

use super::backup::{Cluster, SPARE};
use super::each;
use super::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_model::{Offset, Result};
use flumen_replication::TermIds;
use flumen_simulated_node::back_up;
use flumen_wire::{MetadataRequest, TrimRequest};
use std::cell::RefCell;
use std::rc::Rc;

impl Nodes {
    /// Runs a backup, and returns whether it could not compare the histories.
    async fn back_up(self: &Rc<Self>) -> Result<bool> {
        let config = self.config(SPARE);
        let mut source = Cluster(self.clone());
        let result = Rc::new(RefCell::new(None));
        let shared = result.clone();
        let main = move |backend: MemBackend| async move {
            let outcome = back_up(&backend, &config, &mut source).await;
            shared.replace(Some(outcome.map(|one| {
                assert!(one.missing.is_empty(), "{:?}", one.missing);
                one.is_history_unproven
            })));
        };
        self.machine(SPARE).start(|_| vec![main]).ended().await;
        result.take().unwrap()
    }

    async fn diverged(&self, node: usize) -> usize {
        self.report(node).await.shards.iter().map(|shard| shard.status.as_ref().unwrap().diverged).sum()
    }

    /// Cuts the power of all nodes, and returns copies of their disks.
    async fn cold_snapshots(&self) -> Vec<MemWorld> {
        self.backend.sleep(ms(1_000)).await;
        (0..3).for_each(|node| self.lose_power(node));
        (0..3).map(|node| self.machine(node).world().copy()).collect()
    }

    async fn start_all(&self) {
        (0..3).for_each(|node| self.start(node));
        self.wait_ready().await;
    }

    async fn write(&self, topic: &str, records: usize, value: &str) {
        for _ in 0..records {
            self.produce(topic, 0, value).await;
        }
    }

    fn segment_files(&self, node: usize) -> Vec<(std::path::PathBuf, u64)> {
        let mut files = self.machine(node).world().files();
        files.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "log"));
        files
    }
}

#[test]
fn a_replica_of_another_history_is_reported_and_the_majority_keeps_serving() {
    // The longer log wins an election, so each side leads first in one case.
    for (first, second) in [(3, 6), (6, 3), (4, 4)] {
        each(1, move |nodes| async move {
            nodes.within.set(ms(20_000));
            nodes.create("t", 1, 3).await;
            nodes.run_operation(nodes.reassignment_of("t", &[2, 1, 3]).await).await;
            let snapshots = nodes.cold_snapshots().await;
            nodes.start_all().await;
            nodes.write("t", first, "first").await;
            nodes.create_filled("early", 3, 1).await;
            nodes.cold_snapshots().await;
            // Node 1 must not recognize the old copies, as if an operator had accepted them.
            nodes.machine(0).world().erase(nodes.config(0).data.join("peer-positions.state")).unwrap();
            (1..3).for_each(|node| nodes.start_on_copy(node, &snapshots[node]));
            nodes.write("t", second, "second").await;
            nodes.create_filled("late", 2, 1).await;
            (1..3).for_each(|node| nodes.kill(node));
            nodes.start_all().await;
            nodes.backend.sleep(ms(10_000)).await;

            nodes.write("t", 1, "third").await;
            assert_eq!(nodes.count("t").await, second + 1);
            nodes.backend.sleep(ms(2_000)).await;
            assert_eq!((nodes.diverged(1).await, nodes.diverged(2).await), (0, 0));
            assert!(nodes.final_error(0).await.contains("has another history"));
            assert!(nodes.shard_status(1, 0).await.contains("a directory with another history"));

            // The operator can still choose that history.
            (1..3).for_each(|node| nodes.kill(node));
            nodes.start(0);
            nodes.backend.sleep(ms(12_000)).await;
            nodes.recover(&[2, 3], true).await.unwrap();
            assert_eq!((nodes.count("t").await, nodes.count("early").await), (first, 1));
        });
    }
}

#[test]
fn a_backup_of_another_history_fails_and_stays_as_it_was() {
    each(1, |nodes| async move {
        nodes.within.set(ms(20_000));
        nodes.create_filled("t", 3, 2).await;
        let snapshots = nodes.cold_snapshots().await;
        nodes.start_all().await;
        nodes.write("t", 2, "first").await;
        assert_eq!(nodes.back_up().await, Ok(false));
        let before = nodes.segment_files(SPARE);
        nodes.cold_snapshots().await;
        (0..3).for_each(|node| nodes.start_on_copy(node, &snapshots[node]));
        nodes.write("t", 40, &"second".repeat(3_000)).await;
        let error = nodes.back_up().await.unwrap_err().message;
        assert!(error.contains("another history") && error.contains("empty directory"), "{error}");
        assert_eq!(nodes.segment_files(SPARE), before);
    });
}

#[test]
fn a_backup_that_lacks_one_of_its_files_fails() {
    for is_deleted in [true, false] {
        each(1, move |nodes| async move {
            nodes.create_filled("t", 3, 4).await;
            nodes.back_up().await.unwrap();
            let disk = nodes.machine(SPARE).world();
            let (file, _) = &nodes.segment_files(SPARE)[0];
            if is_deleted { disk.erase(file) } else { disk.cut(file, 4096) }.unwrap();
            let error = nodes.back_up().await.unwrap_err().message;
            assert!(error.contains(&file.display().to_string()), "{error}");
        });
    }
}

#[test]
fn a_trim_a_recreated_topic_and_any_number_of_elections_are_no_conflict() {
    each(1, |nodes| async move {
        nodes.within.set(ms(20_000));
        nodes.create_filled("t", 3, 4).await;
        nodes.create_filled("again", 3, 3).await;
        nodes.back_up().await.unwrap();
        let metadata = nodes.call_with_retry(&MetadataRequest { topics: vec!["t".into()] }).await.unwrap();
        let group = metadata.topics[0].partitions[0].group;
        nodes.call_with_retry(&TrimRequest { group, before_offset: Offset(3) }).await.unwrap();
        nodes.delete("again").await;
        nodes.create_filled("again", 3, 1).await;
        assert_eq!(nodes.back_up().await, Ok(false));

        nodes.configure(None, "limits.replace_after_ms", "0").await.ok();
        nodes.kill(2);
        let epoch = nodes.partition_leaders("t").await[0].1;
        while nodes.partition_leaders("t").await[0].1 < epoch + 2 * TermIds::MAX as i32 {
            let leader = nodes.partition_leaders("t").await[0].0;
            if leader < 2 {
                nodes.kill(leader);
                nodes.start(leader);
            }
            nodes.write("t", 1, "v").await;
        }
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.wait_equal().await;
        assert_eq!(nodes.diverged(0).await + nodes.diverged(1).await + nodes.diverged(2).await, 0);
        assert_eq!(nodes.back_up().await, Ok(true), "the ids of the last run have left the list");
        assert_eq!(nodes.back_up().await, Ok(false));
    });
}
