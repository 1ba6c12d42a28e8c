//! A store that loses objects, is full, or refuses one node.

use super::*;
use flumen_engine::tiering::api::Task;

fn base_of(key: &str) -> u64 {
    key.rsplit('/').next().unwrap()[..20].parse().unwrap()
}

impl Tiered {
    pub(super) fn data_objects(&self) -> Vec<String> {
        self.keys("/data/")
            .into_iter()
            .filter(|key| self.store.objects.borrow()[key].len() > RECORD_BYTES)
            .collect()
    }

    pub(super) fn lose(&self, keys: Vec<String>) -> Vec<(String, bytes::Bytes)> {
        keys.iter().map(|key| self.store.objects.borrow_mut().remove_entry(key).unwrap()).collect()
    }

    pub(super) fn lose_offsets(&self, offsets: Range<u64>) -> Vec<(String, bytes::Bytes)> {
        self.lose(self.data_objects().into_iter().filter(|key| offsets.contains(&base_of(key))).collect())
    }

    async fn verify(&self, checksums: bool) -> Value {
        self.run(Task::Verify(checksums)).await
    }

    async fn run(&self, task: Task) -> Value {
        let operation = Operation::Run { number: self.nodes.backend.entropy(), task, topics: Vec::new() };
        loop {
            let result = self.nodes.tiering(operation.clone()).await.unwrap()[0].take();
            if result["done"] == true {
                return result;
            }
            self.wait(1).await;
        }
    }

    async fn unreadable(&self) -> usize {
        self.nodes.report(self.leader().await).await.store.iter().map(|shard| shard.unreadable.len()).sum()
    }
}

#[test]
fn local_records_stay_until_their_lost_objects_are_uploaded_again() {
    with_store(2, |t| async move {
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(0..200).await;
        t.lose_offsets(20..180);
        t.alter("t", TIERED).await.unwrap();
        t.wait(10).await;
        assert_eq!(
            (t.tiers().await, t.read().await, t.report().await.problem),
            ((200, 200), all(0..200), None)
        );
    });
}

#[test]
fn a_verification_of_the_checksums_replaces_a_corrupt_object() {
    with_store(1, |t| async move {
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(0..40).await;
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key, [b"x", &intact[1..]].concat().into());
        assert_eq!(
            (t.verify(true).await["bad"].take(), t.verify(true).await["bad"].take()),
            (json!(1), json!(0))
        );
        t.alter("t", TIERED).await.unwrap();
        t.wait(3).await;
        assert_eq!((t.tiers().await, t.read().await, t.stored_records()), ((40, 40), all(0..40), 40));
    });
}

#[test]
fn a_lost_manifest_and_its_pages_are_rebuilt_and_a_hole_is_reported_until_its_object_returns() {
    with_store(2, |t| async move {
        for range in [0..60, 60..80, 80..200] {
            t.write(range).await;
        }
        let objects = t.data_objects();
        let away = t.lose_offsets(60..80);
        t.lose(t.keys("/topics/").into_iter().filter(|key| !objects.contains(key)).collect());
        t.restart().await;
        t.write(200..220).await;
        t.wait(PROBATION).await;
        assert_eq!((t.tiers().await, t.unreadable().await), ((220, 220), 1));
        assert_eq!(t.verify(false).await["lost"], json!([[60, 80]]));
        t.store.objects.borrow_mut().extend(away);
        t.wait(20).await;
        assert_eq!((t.read().await, t.report().await.problem), (all(0..220), None));
    });
}

#[test]
fn setting_the_store_writes_a_lost_marker_only_beside_the_committed_objects() {
    with_store(1, |t| async move {
        t.write(0..40).await;
        t.lose(t.keys("/marker-"));
        let away = t.lose_offsets(0..1);
        t.write(40..60).await;
        let refusal = t.nodes.tiering(Operation::Set(URL.into())).await.unwrap_err().message;
        assert!(refusal.contains("lacks offsets 0 to") && t.keys("/marker-").is_empty(), "{refusal}");
        t.store.objects.borrow_mut().extend(away);
        t.nodes.tiering(Operation::Set(URL.into())).await.unwrap();
        t.wait(5).await;
        assert_eq!((t.tiers().await, t.read().await), ((60, 60), all(0..60)));
    });
}

#[test]
fn retention_frees_a_store_that_takes_no_object_or_not_even_a_manifest() {
    for refused in ["/data/", "/"] {
        with_store(1, move |t| async move {
            t.write(0..100).await;
            t.write(100..120).await;
            t.store.refused_writes.set(Some(refused));
            t.write(120..140).await;
            t.trim(100).await;
            t.wait(10).await;
            assert_eq!((t.stored_records(), t.read().await), (20, all(100..140)), "{refused}");
        });
    }
}

#[test]
fn retries_back_off_and_upload_an_object_once() {
    with_store(1, |t| async move {
        t.write(0..2).await;
        t.wait(PROBATION).await;
        t.store.refused_writes.set(Some("/manifests/"));
        t.write(2..4).await;
        t.wait(60).await;
        let requests = t.nodes.report(t.leader().await).await.store.remove(0).requests;
        let writes = requests.iter().find(|one| one.operation == "write").unwrap();
        assert!((5..20).contains(&writes.failures) && t.stored_records() == 4, "{writes:?}");
    });
}

#[test]
fn a_leader_hands_over_if_only_it_lacks_the_store_and_reports_an_outage_otherwise() {
    with_store(2, |t| async move {
        t.write(0..40).await;
        let before = t.nodes.partition_leaders("t").await;
        for (fault, unreadable) in [(Some(StoreFault::Refused), 1), (None, 0)] {
            t.fail(fault);
            t.wait(25).await;
            assert_eq!((&t.nodes.partition_leaders("t").await, t.unreadable().await), (&before, unreadable));
        }
        t.store.refused_machine.set(Some(t.nodes.machine(before[0].0).ip()));
        t.wait(25).await;
        let moved = t.nodes.partition_leaders("t").await;
        t.wait(20).await;
        assert_eq!((t.read().await, t.nodes.partition_leaders("t").await), (all(0..40), moved));
        t.store.refused_machine.set(None);
        t.wait(35).await;
        assert_eq!(t.leader().await, before[0].0);
    });
}

#[test]
fn a_new_leader_reports_a_corrupt_object_until_it_is_put_back() {
    with_store(1, |t| async move {
        t.write(0..40).await;
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key.clone(), [b"x", &intact[1..]].concat().into());
        assert_eq!(t.verify(true).await["bad"], 1);
        t.restart().await;
        t.wait(5).await;
        assert_eq!(t.unreadable().await, 1);
        t.store.objects.borrow_mut().insert(key.clone(), intact);
        t.wait(5).await;
        assert_eq!((t.unreadable().await, t.keys(&key).len()), (0, 1));
    });
}

#[test]
fn the_controller_reports_a_deleted_topic_until_it_has_deleted_its_objects() {
    with_store_on(1, 1, |t| async move {
        t.write(0..10).await;
        t.fail(StoreFault::Refused);
        t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap();
        t.wait(5).await;
        assert_eq!(t.nodes.report(0).await.store[0].failing_purges, ["t"]);
        t.fail(None);
        t.wait(35).await;
        assert_eq!((t.nodes.report(0).await.store[0].failing_purges.len(), t.stored_records()), (0, 0));
    });
}

#[test]
fn a_repair_that_a_full_store_has_refused_survives_a_restart() {
    with_store_on(1, 1, |t| async move {
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(0..40).await;
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key, [b"x", &intact[1..]].concat().into());
        t.store.refused_writes.set(Some("/"));
        assert_eq!(t.verify(true).await["bad"], 1);
        t.nodes.kill(0);
        t.store.refused_writes.set(None);
        t.nodes.start_with(0, |config| config.cluster = None);
        t.alter("t", TIERED).await.unwrap();
        t.wait(10).await;
        assert_eq!((t.tiers().await, t.verify(true).await["bad"].take()), ((40, 40), json!(0)));
    });
}

#[test]
fn a_corrupt_replica_fails_a_flush() {
    with_store_on(1, 1, |t| async move {
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(0..600).await;
        let disk = t.nodes.machine(0).world();
        let segment = disk
            .files()
            .into_iter()
            .find(|(path, len)| path.to_string_lossy().contains("/t/") && *len > 100_000);
        disk.corrupt(segment.unwrap().0, 20_000, 1).unwrap();
        let _: Option<FetchResponse> = t.nodes.call_node(0, Api::Fetch, 12, &fetch("t", 0, 0)).await;
        t.wait(3).await;
        assert!(t.run(Task::Flush).await["problem"].to_string().contains("flumen repair"));
    });
}

#[test]
fn a_leader_keeps_its_records_while_the_other_nodes_write_to_another_store() {
    with_store(1, |t| async move {
        t.write(0..20).await;
        t.store.fork_for(Some(t.nodes.machine(t.leader().await).ip()));
        assert!(
            t.nodes
                .tiering(Operation::Set(URL.into()))
                .await
                .unwrap_err()
                .message
                .contains("the same bucket")
        );
        t.wait(3).await;
        t.write(20..40).await;
        assert!(t.report().await.problem.unwrap().contains("a copy of the store"));
        t.store.fork_for(None);
        t.wait(20).await;
        assert_eq!((t.tiers().await, t.read().await), ((40, 40), all(0..40)));
    });
}

#[test]
fn local_records_stay_until_an_object_with_unnoticed_corruption_is_uploaded_again() {
    with_store_on(1, 1, |t| async move {
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(0..40).await;
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key, [b"x", &intact[1..]].concat().into());
        t.alter("t", TIERED).await.unwrap();
        t.wait(10).await;
        assert_eq!((t.tiers().await, t.verify(true).await["bad"].take()), ((40, 40), json!(0)));
    });
}

#[test]
fn a_store_with_a_truncated_object_is_refused_and_an_accepted_loss_shows_at_once() {
    with_store_on(1, 1, |t| async move {
        t.write(0..40).await;
        t.lose(t.keys("/marker-"));
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key, intact.slice(..100));
        let refusal = t.nodes.tiering(Operation::Set(URL.into())).await.unwrap_err().message;
        assert!(refusal.contains("lacks offsets 0 to"), "{refusal}");
        let status = t.nodes.tiering(Operation::SetAcceptingLoss(URL.into())).await.unwrap().to_string();
        assert!(status.contains("offsets 0 to"), "{status}");
        t.wait(2).await;
        let request = flumen_wire::node::DescribeHealthRequest {
            raft_groups: vec![t.nodes.partition_of("t").await.group],
        };
        let client = crate::common::NativeClient::connect_newest_to(
            &t.nodes.backend,
            t.nodes.machine(0).address(NATIVE),
            0,
        )
        .await;
        assert_eq!(client.call_node(&request).await.unwrap().partitions[0].status, "unreadable");
    });
}

#[test]
fn a_store_that_returns_to_an_older_state_is_audited() {
    with_store_on(1, 1, |t| async move {
        t.write(0..20).await;
        t.nodes.kill(0);
        // The periodic audit would find the loss too.
        t.nodes.start_with(0, |config| (config.cluster, config.limits.tiering_upload_ms) = (None, 3_600_000));
        t.wait(PROBATION).await;
        t.lose_offsets(0..1);
        t.lose(t.keys("/heartbeats/"));
        t.wait(3).await;
        assert_eq!(t.unreadable().await, 1);
    });
}

#[test]
fn a_node_that_starts_on_a_copy_of_the_store_deletes_no_local_record() {
    with_store(1, |t| async move {
        t.write(0..20).await;
        let leader = t.leader().await;
        t.nodes.kill(leader);
        t.store.fork_for(Some(t.nodes.machine(leader).ip()));
        t.nodes.start_with(leader, |config| config.limits.tiering_check_ms = 60_000);
        t.wait(25).await;
        assert_eq!(t.leader().await, leader);
        t.write(20..40).await;
        assert_eq!(t.report().await.local_start, 20);
    });
}

#[test]
fn the_background_audit_finds_a_truncated_object() {
    with_store_on(1, 1, |t| async move {
        t.write(0..40).await;
        let (key, intact) = t.lose_offsets(0..1).remove(0);
        t.store.objects.borrow_mut().insert(key, intact.slice(..100));
        t.lose(t.keys("/heartbeats/"));
        t.wait(10).await;
        assert!(t.report().await.problem.unwrap().contains("offsets 0 to"));
    });
}

#[test]
fn local_retention_says_that_it_waits_for_a_store_that_takes_no_heartbeats() {
    with_store(1, |t| async move {
        t.store.refused_writes.set(Some("/heartbeats/"));
        t.wait(2).await;
        t.restart().await;
        t.write(0..20).await;
        t.wait(10).await;
        assert!(t.report().await.problem.unwrap().contains("local records stay"));
    });
}
