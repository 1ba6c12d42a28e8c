//! Lost leaders, lost replicas and lost clusters.

use super::*;
use flumen_engine::tiering::api::RestoreRequest;
use flumen_io::local::join2;
use flumen_model::cluster::AdminOperation;
use flumen_wire::MetadataRequest;
use flumen_wire::node::DescribeGapsRequest;

const GAP: i64 = 1_000_000_000_000;

impl Tiered {
    async fn replace_cluster(&self) {
        for node in 0..3 {
            self.nodes.kill(node);
            self.nodes.machine(node).replace_disk();
        }
        (0..3).for_each(|node| self.nodes.start(node));
        self.nodes.wait_ready().await;
        self.nodes.tiering(Operation::Set(URL.into())).await.unwrap();
    }

    /// The offsets up to `end` that are in no gap, once all records have left the local log.
    async fn count_to(&self, end: i64) -> u64 {
        self.wait(5).await;
        assert_eq!(self.tiers().await, (end as u64, end as u64));
        let metadata = self.nodes.call_with_retry(&MetadataRequest { topics: vec!["t".into()] }).await;
        let raft_groups = vec![metadata.unwrap().topics[0].partitions[0].group];
        let reply = self.nodes.call_native(&DescribeGapsRequest { raft_groups }).await.unwrap();
        end as u64 - reply.partitions[0].gaps.iter().map(|gap| gap.end.0 - gap.start.0).sum::<u64>()
    }

    async fn restore(&self, id: Option<String>) -> Result<Value> {
        self.restore_with(RestoreRequest { new_name: "t".into(), id, ..RestoreRequest::default() }).await
    }

    pub(super) async fn restore_with(&self, request: RestoreRequest) -> Result<Value> {
        let request = RestoreRequest { name: "t".into(), from: URL.into(), ..request };
        loop {
            let mut progress = self.nodes.tiering(Operation::Restore(request.clone())).await?;
            if progress["done"] == true {
                return Ok(progress["partitions"].take());
            }
            self.wait(1).await;
        }
    }
}

#[test]
fn leaders_that_die_during_uploads_lose_nothing_and_leave_no_orphan() {
    with_store(3, |t| async move {
        t.store.latency.set(ms(40));
        for start in (0..240).step_by(40) {
            t.write_at(start..start + 40, 1000).await;
            let leader = t.leader().await;
            t.nodes.backend.sleep(ms(t.nodes.backend.entropy() % 900)).await;
            t.nodes.lose_power(leader);
            t.wait(1).await;
            t.nodes.start(leader);
            t.nodes.wait_ready().await;
        }
        t.wait(40).await;
        assert_eq!((t.read().await, t.stored_records(), t.keys("/manifests/").len()), (all(0..240), 240, 1));
    });
}

#[test]
fn a_forced_recovery_finds_the_uploads_that_the_survivor_has_missed() {
    for (known, is_sole, writes_first) in
        [(0, false, true), (40, false, true), (40, false, false), (40, true, true), (40, true, false)]
    {
        with_store(1, move |t| async move {
            if is_sole {
                t.nodes.run_operation(t.nodes.reassignment_of("t", &[3]).await).await;
            }
            t.write(0..known).await;
            t.nodes.kill(0);
            t.write(known..140).await;
            (1..3).for_each(|node| t.nodes.kill(node));
            t.fail(StoreFault::Unmounted);
            t.nodes.start(0);
            t.nodes.recover(&[2, 3], true).await.unwrap();
            t.nodes.run_operation(AdminOperation::Look).await;
            let end = if writes_first { 150 } else { 140 };
            t.write(140..end).await;
            let (read, ()) = join2(t.read(), async {
                t.wait(3).await;
                t.fail(None);
            })
            .await;
            assert_eq!(read, all(0..end));
            assert!(t.write(end..160).await >= GAP);
            t.wait(25).await;
            assert_eq!((t.read().await, t.stored_records()), (all(0..160), 160));
        });
    }
}

#[test]
fn a_topic_is_restored_twice_from_the_store_alone_and_no_old_object_changes() {
    with_store(1, |t| async move {
        t.write(0..200).await;
        t.trim(21).await;
        t.wait(2).await;
        let old = t.store.objects.borrow().clone();
        let stored = t.stored_records();
        t.replace_cluster().await;
        let key = t.data_objects().remove(7);
        t.store.objects.borrow_mut().remove(&key);
        assert!(t.restore(None).await.unwrap_err().message.contains(&key));
        t.store.objects.borrow_mut().extend(old.clone());
        assert_eq!(t.restore(None).await.unwrap(), json!([{"partition": 0, "log_start": 21, "end": 200}]));
        assert_eq!(t.stored_records(), 2 * stored);
        assert_eq!(t.write(200..202).await, 2 * GAP);
        t.restart().await;
        assert_eq!((t.read().await, t.offset_at(1100).await), (all(21..202), 100));

        let newer = t
            .keys("/data/")
            .into_iter()
            .find(|key| !old.contains_key(key))
            .unwrap()
            .split('/')
            .nth(3)
            .unwrap()
            .to_owned();
        t.replace_cluster().await;
        assert!(t.restore(None).await.unwrap_err().message.contains(&newer));
        t.restore(Some(newer)).await.unwrap();
        assert_eq!((t.write(202..204).await, t.read().await), (4 * GAP, all(21..204)));
        t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap();
        t.wait(5).await;
        assert!(old.iter().all(|(key, bytes)| t.store.objects.borrow().get(key) == Some(bytes)));
    });
}

#[test]
fn the_gap_of_a_restore_stays_known_in_the_store_and_after_a_restart() {
    with_store(1, |t| async move {
        t.write(0..50).await;
        t.replace_cluster().await;
        t.restore(None).await.unwrap();
        assert_eq!(t.count_to(2 * GAP).await, 50);
        t.write(50..60).await;
        t.restart().await;
        assert_eq!(t.count_to(2 * GAP + 10).await, 60);
    });
}

#[test]
fn the_gap_of_a_forced_recovery_is_found_within_an_object() {
    with_store(1, |t| async move {
        t.fail(StoreFault::Unmounted);
        t.write_at(0..1, 1000).await;
        t.wait(1).await;
        (1..3).for_each(|node| t.nodes.kill(node));
        t.nodes.recover(&[2, 3], true).await.unwrap();
        t.nodes.run_operation(AdminOperation::Look).await;
        let resumed = t.write_at(1..2, 1000).await;
        assert!(resumed >= GAP);
        t.fail(None);
        t.wait(PROBATION).await;
        assert_eq!(t.count_to(resumed + 1).await, 2);
    });
}

#[test]
fn a_forced_recovery_onto_a_partial_replica_keeps_the_uploaded_records() {
    with_store(1, |t| async move {
        t.nodes.run_operation(t.nodes.reassignment_of("t", &[3]).await).await;
        t.write(0..40).await;
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(40..240).await;
        t.nodes.throttle(1, Some("1000")).await;
        t.nodes.admin_operation(t.nodes.reassignment_of("t", &[1]).await).await.unwrap();
        t.wait(3).await;
        (1..3).for_each(|node| t.nodes.kill(node));
        t.nodes.recover(&[2, 3], true).await.unwrap();
        t.write(240..250).await;
        assert_eq!(t.read().await, all(0..250));
    });
}

/// As when a node starts on a snapshot of its drive from before the first record.
#[test]
fn an_empty_log_adopts_later_uploads_and_keeps_them() {
    with_store(1, |t| async move {
        let id = || t.keys("/manifests/")[0].split('/').nth(3).unwrap().to_owned();
        t.restart().await;
        t.write(0..40).await;
        let old_id = id();
        let uploads = t.store.objects.borrow().clone();
        t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap();
        t.wait(30).await;
        t.nodes.create("t", 1, -1).await;
        t.alter("t", TIERED).await.unwrap();
        t.wait(2).await;
        let new_id = id();
        t.store
            .objects
            .borrow_mut()
            .extend(uploads.into_iter().map(|(key, bytes)| (key.replace(&old_id, &new_id), bytes)));
        for _ in 0..4 {
            t.restart().await;
            t.wait(5).await;
        }
        assert_eq!((t.write(40..42).await, t.read().await), (GAP, all(0..42)));
    });
}

#[test]
fn a_restore_needs_consent_for_lost_objects_and_names_their_offsets() {
    with_store(1, |t| async move {
        for start in (0..100).step_by(10) {
            t.write(start..start + 10).await;
        }
        t.replace_cluster().await;
        t.lose_offsets(0..10);
        t.lose_offsets(40..60);
        assert!(t.restore(None).await.unwrap_err().message.contains("--accept-loss to skip"));
        t.lose(t.keys("/manifests/"));
        assert!(t.restore(None).await.unwrap_err().message.contains("partition 0 has no manifest"));
        let request = RestoreRequest { new_name: "t".into(), accept_loss: true, ..RestoreRequest::default() };
        assert_eq!(t.restore_with(request).await.unwrap()[0]["lost"], json!([[0, 10], [40, 60]]));
        assert_eq!(t.read().await, [all(10..40), all(60..100)].concat());
    });
}

#[test]
fn a_lost_sole_replica_finds_its_objects_without_a_manifest() {
    with_store(1, |t| async move {
        t.nodes.run_operation(t.nodes.reassignment_of("t", &[3]).await).await;
        t.write(0..100).await;
        t.nodes.kill(2);
        t.lose(t.keys("/manifests/"));
        t.wait(3).await;
        t.nodes.recover(&[3], true).await.unwrap();
        t.wait(PROBATION).await;
        assert_eq!(t.read().await, all(0..100));
    });
}

#[test]
fn objects_that_return_after_a_forced_recovery_are_not_swept() {
    with_store(1, |t| async move {
        t.nodes.run_operation(t.nodes.reassignment_of("t", &[3]).await).await;
        t.write(0..40).await;
        (1..3).for_each(|node| t.nodes.kill(node));
        let late = t.lose(t.keys("/topics/"));
        t.nodes.recover(&[2, 3], true).await.unwrap();
        t.nodes.run_operation(AdminOperation::Look).await;
        t.wait(3).await;
        t.write(40..50).await;
        t.store.objects.borrow_mut().extend(late);
        t.wait(3 * PROBATION).await;
        assert_eq!(t.stored_records(), 50);
    });
}
