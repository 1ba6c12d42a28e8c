//! Tests of a mirror that runs for a long time: its lag, its advice, its source's changes, and a failover.

use super::*;
use flumen_mirror::api::{GroupState, MirrorEdit};
use flumen_wire::DescribeQueuesRequest;

impl Sites {
    async fn edit(&self, edit: MirrorEdit) -> Result<Response> {
        self.run(Operation::Alter(MirrorEdit { name: name(), ..edit })).await
    }

    async fn copy_groups(&self, count: usize) {
        self.log(0).write(&["a"]);
        for node in 0..3 {
            self.nodes.kill(node);
            self.nodes.start_with(node, |config| config.limits.consumer_groups_max = 1000);
        }
        self.nodes.wait_ready().await;
        self.wait(4).await;
        self.kafka.borrow_mut().is_current = true;
        self.kafka.borrow_mut().groups = (0..count).map(|number| (format!("g{number}"), 1)).collect();
        self.create().await;
        self.wait(10).await;
    }
}

#[test]
fn the_lag_counts_the_records_behind_an_open_transaction_also_after_a_restart() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.log(0).transact(1, "open").write(&["acknowledged"]).stable = Some(1);
        sites.wait(400).await;
        assert!(sites.status().await.progress.lag_ms >= 400_000);
        sites.restart(|| ()).await;
        assert!(sites.status().await.progress.lag_ms >= 400_000);
        sites.log(0).commit(1).stable = None;
        sites.wait(2).await;
        assert_eq!(sites.status().await.progress.lag_ms, 0);
    });
}

#[test]
fn a_source_that_ends_early_gets_advice_for_its_topic_only_once_that_has_lasted() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).write(&["b"]);
        sites.create().await;
        sites.restart(|| sites.log(0).end = 1).await;
        let early = sites.status().await.blockers.concat();
        assert!(
            early.contains("ends at offset 1")
                && !early.contains("--accept-loss")
                && !early.contains("truncated"),
            "{early}"
        );
        sites.wait(15).await;
        sites.assert_blocked("`flumen mirror promote old t --accept-loss`").await;
        assert!(!sites.promote(false).await.unwrap_err().message.contains("promote old --accept-loss"));
    });
}

#[test]
fn a_second_failover_continues_beyond_the_sources_last_known_end() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).stable = Some(1);
        sites.log(0).end = GAP;
        sites.log(0).write(&["west"]);
        sites.create().await;
        assert_eq!(sites.status().await.progress.lag_records, None, "the gap is no lag");
        sites.nodes.cut_off(SOURCE);
        sites.restart(|| ()).await;
        sites.promote(true).await.unwrap();
        assert_eq!(sites.produce(batch(&["east"], None, false)).await, Ok(2 * GAP));
    });
}

#[test]
fn the_gap_of_a_failover_is_no_job_and_no_lag() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().settings.insert("queue", "true");
        sites.log(0).write(&["a", "b", "c", "d"]);
        sites.create().await;
        sites.nodes.cut_off(SOURCE);
        sites.promote(true).await.unwrap();
        sites.produce(batch(&["e", "f"], None, false)).await.unwrap();
        let raft_group = sites.nodes.partition_of("t").await.group;
        for _ in 0..2 {
            let queue = sites
                .nodes
                .call_with_retry(&DescribeQueuesRequest { groups: vec![raft_group] })
                .await
                .unwrap()
                .queues
                .remove(0);
            assert_eq!(queue.ready, 6);
            sites.nodes.commit("t", 1, ("", -1)).await;
            let coordinator = sites.nodes.leaders().await.1.unwrap();
            let gaps = sites.nodes.report(coordinator).await.offset_gaps.pop_first().unwrap().1;
            assert_eq!(gaps.count(flumen_model::Offset(1)..flumen_model::Offset(GAP as u64 + 2)), 5);
            sites.restart(|| ()).await;
        }
    });
}

#[test]
fn deleted_groups_are_dropped_only_on_request_and_only_if_unused_and_confirmed() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a", "b"]);
        sites.kafka.borrow_mut().groups = ["gone", "unlisted"].map(|group| (group.to_owned(), 1)).into();
        sites.kafka.borrow_mut().committed = 1;
        sites.create().await;
        sites.nodes.commit("t", 2, ("", -1)).await;
        sites.kafka.borrow_mut().groups.remove("gone");
        sites.wait(5).await;
        let groups = sites.status().await.group_statuses;
        assert_eq!(
            Vec::from_iter(groups.iter().map(|one| one.state)),
            [GroupState::Local, GroupState::Deleted, GroupState::Copied]
        );
        assert_eq!(sites.committed_by("gone").await.0, 1);
        sites.kafka.replace_with(|old| Kafka { hides_groups: true, committed: -1, ..std::mem::take(old) });
        sites.edit(MirrorEdit { drop_deleted_groups: Some(true), ..MirrorEdit::default() }).await.unwrap();
        sites.restart(|| ()).await;
        sites.wait(40).await;
        for (group, offset) in [("gone", -1), ("unlisted", 1), ("billing", 2)] {
            assert_eq!(sites.committed_by(group).await.0, offset, "{group}");
        }
    });
}

#[test]
fn a_restarted_mirror_finds_its_source_by_a_remembered_broker_and_accepts_no_other_cluster() {
    with_kafka(|sites| async move {
        let bootstrap = sites.nodes.machine(SOURCE - 1);
        let kafka = sites.kafka.clone();
        let address = bootstrap.address(kafka::PORT);
        let servers = vec![bootstrap.address(kafka::PORT).to_string()];
        let process = bootstrap.start(|_| vec![move |backend| kafka::listen(backend, address, kafka)]);
        sites.run(Operation::Create(NewMirror { servers, ..new_mirror() })).await.unwrap();
        sites.wait(3).await;
        process.kill();
        sites.restart(|| _ = sites.log(0).write(&["a"])).await;
        sites.wait(10).await;
        assert_eq!(sites.read(0, 0).await.0, "0=a");

        let edit = MirrorEdit { servers: Some(new_mirror().servers), ..MirrorEdit::default() };
        sites.kafka.borrow_mut().cluster = "second";
        assert!(sites.edit(edit.clone()).await.unwrap_err().message.contains("belongs to cluster second"));
        sites.kafka.borrow_mut().cluster = "first";
        assert_eq!(sites.edit(edit).await.unwrap().mirrors[0].servers, new_mirror().servers);
        sites.log(0).write(&["b"]);
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await.0, "0=a 1=b");
    });
}

#[test]
fn an_excluded_topic_is_copied_once_it_matches_and_goes_on_when_it_no_longer_does() {
    with_kafka(|sites| async move {
        let excluding = |patterns: &[&str]| MirrorEdit {
            excluded_topics: Some(patterns.iter().map(|one| one.to_string()).collect()),
            ..MirrorEdit::default()
        };
        sites
            .run(Operation::Create(NewMirror { excluded_topics: vec!["t".into()], ..new_mirror() }))
            .await
            .unwrap();
        sites.restart(|| ()).await;
        assert_eq!(sites.status().await.topic_count, 0);
        sites.edit(excluding(&[])).await.unwrap();
        sites.wait(3).await;
        assert!(sites.edit(excluding(&["t"])).await.unwrap().warnings[0].starts_with("t no longer matches"));
        sites.log(1).write(&["a"]);
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(1, 0).await.0, "0=a");
    });
}

#[test]
fn many_idle_groups_take_few_requests() {
    with_kafka(|sites| async move {
        sites.copy_groups(500).await;
        sites.kafka.borrow_mut().requests = 0;
        sites.wait(10).await;
        let requests = sites.kafka.borrow().requests;
        let groups = sites.status().await.groups;
        assert!((1..60).contains(&requests) && groups == 500, "{requests} requests for {groups} groups");
    });
}

#[test]
fn many_deleted_groups_are_dropped_within_seconds() {
    with_kafka(|sites| async move {
        sites.copy_groups(300).await;
        sites.edit(MirrorEdit { drop_deleted_groups: Some(true), ..MirrorEdit::default() }).await.unwrap();
        sites.kafka.borrow_mut().groups.clear();
        sites.wait(20).await;
        assert_eq!(sites.status().await.group_statuses.len(), 0);
        assert_eq!(sites.committed_by("g99").await.0, -1);
    });
}

#[test]
fn the_status_names_a_queue_whose_finished_jobs_are_still_here() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().settings.insert("queue", "true");
        sites.log(0).write(&["a"]).write(&["b"]).listed_start = Some(1);
        sites.create().await;
        sites.assert_blocked("the offsets of queue t are not copied yet").await;
        sites.log(0).start = 1;
        sites.promote(false).await.unwrap();
    });
}

#[test]
fn a_restart_does_not_turn_an_unlisted_or_denied_group_into_a_deleted_one() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a", "b"]);
        sites.kafka.borrow_mut().committed = 2;
        sites.create().await;
        sites.kafka.replace_with(|old| Kafka {
            hides_groups: true,
            denies_groups: true,
            committed: 1,
            ..std::mem::take(old)
        });
        sites.restart(|| ()).await;
        sites.wait(10).await;
        assert!(sites.status().await.blockers.concat().contains("grant its user Describe on the group"));
        sites.kafka.borrow_mut().denies_groups = false;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.committed().await.0, 1);
    });
}

#[test]
fn a_matching_topic_that_is_not_copied_counts_as_lag() {
    with_kafka(|sites| async move {
        sites.nodes.create_filled("t", -1, 1).await;
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.wait(100).await;
        let progress = sites.status().await.progress;
        assert!(progress.lag_records.is_none() && progress.lag_ms >= 100_000, "{progress:?}");
        let warnings = sites.promote(true).await.unwrap().warnings.concat();
        assert!(warnings.contains("t: this mirror has copied none of its records"), "{warnings}");
    });
}

#[test]
fn the_time_to_live_of_a_mirrored_queue_deletes_no_scheduled_job() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().settings.extend([("queue", "true"), ("queue.schedule.enable", "true")]);
        sites.log(0).write(&["a"]).write(&["b"]);
        sites.create().await;
        sites.alter("retention.ms", "1000").await.unwrap();
        sites.wait(30).await;
        assert_eq!(sites.read(0, 0).await.0, "0=a 1=b");
    });
}

#[test]
fn a_promotion_restarts_the_time_to_live_of_jobs_that_may_have_waited_for_a_scheduled_one() {
    with_kafka(|sites| async move {
        let queue = [("queue", "true"), ("queue.schedule.enable", "true"), ("queue.order", "key")];
        sites.kafka.borrow_mut().settings.extend(queue);
        sites.kafka.borrow_mut().settings.insert("retention.ms", "40000");
        sites.log(0).write(&["a"]).write(&["b"]);
        sites.create().await;
        sites.wait(60).await;
        sites.promote(true).await.unwrap();
        sites.wait(25).await;
        assert_eq!(sites.read(0, 0).await.0, "0=a 1=b");
    });
}
