//! Files that are deleted, moved or replaced under a running node cost no record that it acknowledges later.

use super::RESTARTS_TO_CHECKPOINT;
use crate::cluster::client::fetch;
use crate::cluster::nodes::{Nodes, ms};
use crate::cluster::{each, each_unstarted};
use crate::drives::paths;
use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_kafka::Api;
use flumen_kafka::messages::FetchResponse;
use flumen_model::batch::Batches;
use std::path::{Path, PathBuf};

const EARLY: usize = 10;
/// Records that stay in a segment's tail, that go through the journal, and that bypass it.
const SIZES: [usize; 3] = [10, 5_000, 20_000];

#[derive(Clone, Copy, Debug)]
enum Fault {
    DeleteFile,
    MoveFile,
    MoveFolder,
    ReplaceWithCopy,
}

impl Nodes {
    /// Creates the topic `t` on some nodes. Returns the active segment's file on node 3, which a checkpoint lists.
    async fn with_active_segment(&self, replicas: &[u32]) -> PathBuf {
        self.within.set(ms(20_000));
        self.configure(None, "limits.scrub_interval_ms", "0").await.unwrap();
        self.create("t", 1, replicas.len() as i16).await;
        self.run_operation(self.reassignment_of("t", replicas).await).await;
        self.produce_many(EARLY / 2, 20_000).await;
        self.restart_third_node(RESTARTS_TO_CHECKPOINT).await;
        self.produce_many(EARLY / 2, 20_000).await;
        let mut files = self.machine(2).world().files().into_iter().map(|(path, _)| path);
        files.find(|path| path.extension().is_some_and(|extension| extension == "log")).unwrap()
    }

    async fn produce_many(&self, count: usize, bytes: usize) {
        for _ in 0..count {
            self.produce("t", 0, &"x".repeat(bytes)).await;
        }
    }

    async fn restart_third_node(&self, times: usize) {
        for _ in 0..times {
            self.stop(2).await;
            self.start(2);
            self.wait_ready().await;
            self.backend.sleep(ms(1_000)).await;
        }
    }

    async fn inject(&self, fault: Fault, file: &Path) {
        let disk = self.machine(2).world();
        match fault {
            Fault::DeleteFile => disk.erase(file).unwrap(),
            Fault::MoveFile => disk.remount(file, "/moved").unwrap(),
            Fault::MoveFolder => disk.remount(file.parent().unwrap(), "/moved").unwrap(),
            Fault::ReplaceWithCopy => {
                let (bytes, file) = (disk.read_file(file).unwrap(), file.to_owned());
                let copy = move |backend: flumen_io::mem::MemBackend| async move {
                    let mut buf = backend.buf(bytes.len());
                    buf.bytes_mut().copy_from_slice(&bytes);
                    let copy = backend.open(Path::new("/copy"), Access::DURABLE).await.unwrap();
                    copy.write_at(buf, 0, Durability::Durable).await.0.unwrap();
                    backend.rename(Path::new("/copy"), &file).await.unwrap();
                };
                self.machine(2).start(|_| vec![copy]).ended().await;
            }
        }
    }

    /// The number of records that a consumer reads after the early ones.
    async fn count_late(&self) -> usize {
        let mut count = 0;
        loop {
            let part = |mut response: FetchResponse| {
                response.responses.pop()?.partitions.pop().filter(|part| part.error_code == 0)
            };
            let request = fetch("t", 0, (EARLY + count) as i64);
            let records = self.call((Api::Fetch, 11), &request, part).await.records.unwrap_or_default();
            match Batches::new(&records).count() {
                0 => return count,
                more => count += more,
            }
        }
    }

    fn erase_top_files(&self, node: usize) {
        let (disk, data) = (self.machine(node).world(), self.config(node).data);
        let files = disk.files().into_iter().filter(|(path, _)| path.parent() == Some(&*data));
        files.for_each(|(path, _)| disk.erase(path).unwrap());
    }
}

fn later_records_survive(fault: Fault) {
    for bytes in SIZES {
        each(1, move |nodes| async move {
            let file = nodes.with_active_segment(&[3]).await;
            nodes.inject(fault, &file).await;
            nodes.produce_many(30, bytes).await;
            nodes.backend.sleep(ms(7_000)).await;
            for restarts in [0, 1, RESTARTS_TO_CHECKPOINT] {
                nodes.restart_third_node(restarts).await;
                let case = format!("{bytes} bytes, {restarts} restarts");
                assert_eq!(nodes.count_late().await, 30, "{case}");
                let is_lost = !matches!(fault, Fault::ReplaceWithCopy);
                assert_eq!(nodes.corrupt_replicas_on(2).await, usize::from(is_lost), "{case}");
            }
        });
    }
}

#[test]
fn a_deleted_segment_costs_no_later_record() {
    later_records_survive(Fault::DeleteFile);
}

#[test]
fn a_moved_folder_costs_no_later_record() {
    later_records_survive(Fault::MoveFolder);
}

#[test]
fn a_segment_that_is_replaced_with_its_copy_costs_no_later_record_and_no_alarm() {
    later_records_survive(Fault::ReplaceWithCopy);
}

#[test]
fn a_large_batch_right_after_a_deletion_survives_a_crash() {
    for late in [1, 8] {
        each(1, move |nodes| async move {
            let file = nodes.with_active_segment(&[3]).await;
            nodes.inject(Fault::DeleteFile, &file).await;
            nodes.produce_many(late, 20_000).await;
            nodes.lose_power(2);
            nodes.start(2);
            nodes.wait_ready().await;
            nodes.repair_third_node().await;
            assert_eq!(nodes.count_late().await, late);
        });
    }
}

#[test]
fn a_moved_segment_is_whole_when_it_is_put_back() {
    each(1, |nodes| async move {
        let file = nodes.with_active_segment(&[3]).await;
        nodes.inject(Fault::MoveFile, &file).await;
        nodes.produce_many(30, 20_000).await;
        nodes.backend.sleep(ms(1_500)).await;
        assert_eq!(nodes.corrupt_replicas_on(2).await, 1);
        nodes.stop(2).await;
        nodes.machine(2).world().remount("/moved", &file).unwrap();
        nodes.start(2);
        nodes.wait_ready().await;
        assert_eq!((nodes.count("t").await, nodes.corrupt_replicas_on(2).await), (EARLY + 30, 0));
    });
}

#[test]
fn a_replica_gets_its_deleted_active_segment_back_from_the_others() {
    for fault in [Fault::DeleteFile, Fault::MoveFolder] {
        each(1, move |nodes| async move {
            let file = nodes.with_active_segment(&[1, 2, 3]).await;
            nodes.inject(fault, &file).await;
            nodes.produce_many(30, 20_000).await;
            nodes.backend.sleep(ms(10_000)).await;
            assert!(nodes.machine(2).world().read_file(&file).is_ok(), "{fault:?}");
            nodes.run_operation(nodes.reassignment_of("t", &[3]).await).await;
            nodes.restart_third_node(1).await;
            assert_eq!(nodes.count("t").await, EARLY + 30, "{fault:?}");
        });
    }
}

#[test]
fn deleted_superblocks_are_restored_within_seconds_and_at_a_stop() {
    each(1, |nodes| async move {
        nodes.within.set(ms(20_000));
        nodes.create_filled("t", 3, EARLY).await;
        let superblock = || nodes.machine(2).world().read_file(nodes.config(2).data.join("super.B")).unwrap();
        let before = superblock();
        for _ in 0..2 {
            nodes.erase_top_files(2);
            nodes.backend.sleep(ms(1_500)).await;
            // Only the checksum and the sequence number may differ.
            assert_eq!(superblock()[32..], before[32..]);
        }
        assert!(!nodes.shard_status(2, 0).await.contains("cannot start again"));
        nodes.erase_top_files(2);
        nodes.restart_third_node(1).await;
        nodes.wait_equal().await;
    });
}

#[test]
fn a_node_warns_if_the_records_of_its_drives_were_deleted_too() {
    each_unstarted(1, |nodes| async move {
        nodes.start_with(0, |config| config.data = paths("/data /more"));
        (1..3).for_each(|node| nodes.start(node));
        nodes.wait_ready().await;
        nodes.erase_top_files(0);
        nodes.backend.sleep(ms(1_500)).await;
        assert!(nodes.shard_status(0, 0).await.contains("cannot start again"));
    });
}
