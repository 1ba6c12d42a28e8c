//! Copies of a standalone node beside their original, and nodes and clusters that start on old snapshots.

use super::*;
use flumen_engine::tiering::api::RestoreRequest;
use flumen_io::mem::MemWorld;

const ORIGINAL: usize = 0;
const COPY: usize = 1;

impl Tiered {
    fn snapshot(&self, node: usize) -> MemWorld {
        self.nodes.machine(node).world().copy()
    }

    /// Starts a standalone node on a disk, and makes the clients use only that node.
    async fn start_on(&self, node: usize, disk: &MemWorld) {
        if self.nodes.runs(node) {
            self.nodes.lose_power(node);
        }
        self.nodes.machine(node).world().copy_disk_from(disk);
        self.nodes.start_with(node, |config| config.cluster = None);
        self.nodes.wait_ready().await;
        self.use_only(node);
    }

    fn use_only(&self, node: usize) {
        self.nodes.avoided.set(Some(1 - node));
    }

    async fn notice(&self) -> String {
        self.nodes.tiering(Operation::Status).await.unwrap()["notice"].to_string()
    }
}

#[test]
fn no_deletion_on_a_copy_reaches_the_records_of_a_running_original() {
    for action in ["none", "trim", "disable", "delete"] {
        with_store_on(1, 1, move |t| async move {
            t.write(0..60).await;
            t.wait(PROBATION).await;
            let disk = t.snapshot(ORIGINAL);
            t.write(60..100).await;
            // The original objects late.
            t.store.refused_machine.set(Some(t.nodes.machine(ORIGINAL).ip()));
            t.start_on(COPY, &disk).await;
            t.wait(2).await;
            t.write(500..520).await;
            match action {
                "trim" => t.trim(50).await,
                "disable" => t
                    .alter("t", "remote.storage.enable=false remote.log.delete.on.disable=true")
                    .await
                    .unwrap(),
                "delete" => {
                    _ = t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap()
                }
                _ => {}
            }
            t.wait(3).await;
            t.store.refused_machine.set(None);
            t.wait(2 * PROBATION).await;
            assert!(t.notice().await.contains("flumen tiering detach"), "{action}");
            t.start_on(ORIGINAL, &t.snapshot(ORIGINAL)).await;
            t.write(100..140).await;
            assert_eq!((t.read().await, t.tiers().await), (all(0..140), (140, 140)), "{action}");
            let stored = t.stored_records();
            t.trim(60).await;
            t.wait(2 * PROBATION).await;
            assert_eq!((t.stored_records(), t.report().await.problem), (stored - 60, None), "{action}");
            let restored =
                t.restore_with(RestoreRequest { new_name: "u".into(), ..RestoreRequest::default() }).await;
            assert_eq!(restored.unwrap()[0]["end"], 140, "{action}");
        });
    }
}

#[test]
fn a_detached_copy_reads_the_store_and_leaves_it_to_an_original_that_starts_later() {
    with_store_on(1, 1, |t| async move {
        t.write(0..60).await;
        t.nodes.kill(ORIGINAL);
        t.start_on(COPY, &t.snapshot(ORIGINAL)).await;
        t.wait(2).await;
        t.nodes.tiering(Operation::Detach).await.unwrap();
        t.trim(30).await;
        t.wait(2 * PROBATION).await;
        t.start_on(ORIGINAL, &t.snapshot(ORIGINAL)).await;
        t.write(60..80).await;
        t.wait(PROBATION).await;
        assert_eq!((t.read().await, t.tiers().await), (all(0..80), (80, 80)));
        t.start_on(COPY, &t.snapshot(COPY)).await;
        assert_eq!(t.read().await, all(30..60));
        assert!(
            t.nodes
                .tiering(Operation::Attach { accept_loss: false })
                .await
                .unwrap_err()
                .message
                .contains("--accept-loss")
        );
    });
}

#[test]
fn a_stopped_original_loses_only_what_its_copy_is_told_to_delete_and_reports_the_copy() {
    for is_trimmed in [false, true] {
        with_store_on(1, 1, move |t| async move {
            t.write(0..60).await;
            let disk = t.snapshot(ORIGINAL);
            t.write(60..100).await;
            t.wait(PROBATION).await;
            t.nodes.kill(ORIGINAL);
            let stored = t.stored_records();
            t.start_on(COPY, &disk).await;
            if is_trimmed {
                t.trim(30).await;
            }
            t.wait(3).await;
            assert_eq!(t.stored_records(), stored, "the operator has time to detach the copy");
            t.wait(3 * PROBATION).await;
            t.start_on(ORIGINAL, &t.snapshot(ORIGINAL)).await;
            t.write(100..120).await;
            t.wait(2 * PROBATION).await;
            assert!(t.notice().await.contains("attach --accept-loss"), "{}", t.notice().await);
            let first = if is_trimmed { 30 } else { 0 };
            t.trim(first as i64).await;
            assert_eq!(t.read().await, all(first..120));
        });
    }
}

#[test]
fn a_cluster_on_old_snapshots_keeps_both_histories_until_the_operator_decides() {
    for has_restarted in [false, true] {
        with_store(1, move |t| async move {
            t.write(0..60).await;
            let disks = [0, 1, 2].map(|node| t.snapshot(node));
            if has_restarted {
                t.restart().await;
            }
            t.write_at(500..600, 0).await;
            t.wait(PROBATION).await;
            let objects = t.keys("/topics/");
            t.fail(StoreFault::Refused);
            (0..3).for_each(|node| t.nodes.lose_power(node));
            for (node, disk) in disks.iter().enumerate() {
                t.nodes.machine(node).world().copy_disk_from(disk);
                t.nodes.start(node);
            }
            t.nodes.wait_ready().await;
            t.write(60..80).await;
            t.fail(None);
            t.wait(2 * PROBATION).await;
            assert!(t.report().await.problem.unwrap().contains("attach --accept-loss"));
            assert_eq!((t.read().await, t.keys("/topics/")), (all(0..80), objects));

            t.restore_with(RestoreRequest { new_name: "saved".into(), ..RestoreRequest::default() })
                .await
                .unwrap();
            t.nodes.tiering(Operation::Attach { accept_loss: true }).await.unwrap();
            t.write(80..100).await;
            t.wait(2 * PROBATION).await;
            t.restart().await;
            assert_eq!(
                (t.read().await, t.tiers().await, t.report().await.problem),
                (all(0..100), (100, 100), None)
            );
            assert_eq!(
                t.nodes.tiering(Operation::Topic("saved".into())).await.unwrap()[0]["problem"],
                Value::Null
            );
            assert!(t.keys("/topics/saved/").len() > 10);
        });
    }
}

#[test]
fn a_clone_of_a_running_process_deletes_nothing_and_makes_a_claim_of_its_own() {
    with_store_on(1, 1, |t| async move {
        t.write(0..60).await;
        t.wait(PROBATION).await;
        // The original has continued since the snapshot of its memory.
        let claims = t.keys("/claims/").len();
        let own = t.keys("/heartbeats/").pop().unwrap_or_default();
        let later = own.replace("/0000000000-00", "/0000000000-01");
        t.store.objects.borrow_mut().insert(later, "x".into());
        t.trim(60).await;
        t.wait(5).await;
        assert_eq!((t.stored_records(), t.keys("/claims/").len()), (60, claims + 1));
        t.wait(PROBATION).await;
        assert_eq!(t.stored_records(), 0, "no original has objected");
        assert!(t.keys("/heartbeats/").len() <= 2);
    });
}

#[test]
fn the_objects_of_a_copy_stay_when_the_store_loses_its_claim() {
    with_store_on(1, 1, |t| async move {
        t.write(0..20).await;
        t.store.refused_machine.set(Some(t.nodes.machine(ORIGINAL).ip()));
        t.start_on(COPY, &t.snapshot(ORIGINAL)).await;
        t.wait(2).await;
        t.write(500..520).await;
        t.store.refused_machine.set(None);
        t.wait(3).await;
        t.nodes.kill(COPY);
        t.lose(t.keys("/claims/"));
        t.use_only(ORIGINAL);
        t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap();
        t.wait(2 * PROBATION).await;
        assert_eq!(t.stored_records(), 20);
    });
}

#[test]
fn a_restore_asks_whether_a_detached_copy_has_made_the_last_uploads() {
    with_store_on(1, 1, |t| async move {
        t.write(0..60).await;
        t.nodes.kill(ORIGINAL);
        for disk in [ORIGINAL, COPY] {
            t.start_on(COPY, &t.snapshot(disk)).await;
            t.trim(60).await;
            t.wait(3).await;
        }
        t.nodes.tiering(Operation::Detach).await.unwrap();
        t.wait(2).await;
        t.start_on(ORIGINAL, &MemWorld::new()).await;
        t.nodes.tiering(Operation::Set(URL.into())).await.unwrap();
        let request = |history| RestoreRequest { new_name: "t".into(), history, ..RestoreRequest::default() };
        let refusal = t.restore_with(request(None)).await.unwrap_err().message;
        let tag = refusal.split_once(" (starts at offset 0,").unwrap().0.rsplit(' ').next();
        t.restore_with(request(Some("typo".into()))).await.unwrap_err();
        let restored = t.restore_with(request(tag.map(str::to_owned))).await.unwrap();
        assert_eq!(restored, json!([{"partition": 0, "log_start": 0, "end": 60}]));
    });
}
