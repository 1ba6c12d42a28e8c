//! Tests of what a clean promotion means for the source's applications, and of the commands that rehearse it.

use super::*;
use flumen_io::local::select2;
use flumen_mirror::api::{GroupState, MirrorEdit, Plan};

impl Sites {
    pub(super) async fn plan(&self) -> Plan {
        self.run(Operation::Create(NewMirror { dry_run: true, ..new_mirror() })).await.unwrap().plan.unwrap()
    }

    pub(super) async fn check_promotion(&self) -> Response {
        self.run(Operation::CheckPromotion { name: name(), topics: Vec::new() }).await.unwrap()
    }

    async fn commit(&self, group: &str, partition: i32, offset: i64) {
        let mut commit = crate::cluster::client::commit(group, "t", offset, ("", -1));
        commit.topics[0].partitions[0].partition_index = partition;
        let is_stored = |response: flumen_kafka::messages::OffsetCommitResponse| {
            (response.topics[0].partitions[0].error_code == 0).then_some(())
        };
        self.nodes.call((Api::OffsetCommit, 7), &commit, is_stored).await;
    }

    async fn next_offset_fetch(&self) {
        let before = self.kafka.borrow().offset_fetches;
        while self.kafka.borrow().offset_fetches == before {
            self.nodes.backend.sleep(ms(1)).await;
        }
    }

    /// The records that it has compared, and the differences.
    pub(super) async fn verify(&self) -> (u64, Vec<String>) {
        let mut from = None;
        let mut records = 0;
        let mut differences = Vec::new();
        loop {
            let step = self
                .run(Operation::Verify { name: name(), topics: Vec::new(), from })
                .await
                .unwrap()
                .verification
                .unwrap();
            assert_eq!(step.failure, None);
            records += step.records;
            from = step.next;
            differences.extend(step.differences);
            if from.is_none() {
                return (records, differences);
            }
        }
    }

    /// Makes the source a cluster that was promoted from this one's topic, at its end.
    async fn become_standby(&self, end: i64) {
        let topic = self
            .nodes
            .call_with_retry(&MetadataRequest { topics: vec!["t".into()] })
            .await
            .unwrap()
            .topics
            .remove(0);
        self.kafka.borrow_mut().origin =
            vec![format!("{} {}", topic.id.0, self.nodes.backend.wall_ms()), end.to_string()];
        *self.log(0) = Log { start: end, end, ..Log::default() };
    }
}

#[test]
fn a_group_that_still_commits_blocks_the_promotion_until_it_stops() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"; 100]);
        sites.create().await;
        let consuming = async {
            loop {
                sites.kafka.borrow_mut().committed += 1;
                sites.wait(1).await;
            }
        };
        select2(consuming, async {
            sites.assert_blocked("group billing still move").await;
            assert_eq!(sites.status().await.group_statuses[0].state, GroupState::Active);
        })
        .await;
        assert_eq!(sites.check_promotion().await.blockers, [""; 0]);
        assert_eq!(
            sites.produce(batch(&["early"], None, false)).await,
            Err(42),
            "a dry run promotes nothing"
        );
        sites.promote(false).await.unwrap();
        assert_eq!(sites.committed().await.0, sites.kafka.borrow().committed);
    });
}

#[test]
fn groups_without_a_coordinator_block_the_promotion_and_unlisted_ones_are_still_copied() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a", "b"]);
        sites.kafka.borrow_mut().committed = 1;
        sites.create().await;
        sites.kafka.borrow_mut().has_offline_coordinator = true;
        sites.wait(5).await;
        sites.assert_blocked("__consumer_offsets/0 has no leader").await;
        sites.kafka.replace_with(|old| Kafka {
            has_offline_coordinator: false,
            hides_groups: true,
            committed: 2,
            ..std::mem::take(old)
        });
        sites.wait(5).await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.committed().await.0, 2);
    });
}

#[test]
fn a_group_that_was_reset_to_earliest_at_the_source_starts_at_the_log_start() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).write(&["b"]).write(&["c"]).start = 1;
        sites.kafka.borrow_mut().committed = -2;
        sites.create().await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.committed().await.0, 1);
    });
}

#[test]
fn a_commit_from_before_the_mirror_follows_a_rewind() {
    with_kafka(|sites| async move {
        sites.nodes.create_filled("t", -1, 5).await;
        sites.nodes.commit("t", 5, ("", -1)).await;
        sites.become_standby(5).await;
        sites.kafka.borrow_mut().committed = 2;
        sites.wait(5).await;
        sites.create().await;
        assert_eq!(sites.committed().await.0, 2);
        sites.nodes.commit("t", 4, ("", -1)).await;
        assert!(
            sites
                .promote(false)
                .await
                .unwrap()
                .warnings
                .concat()
                .contains("group billing: it has committed later")
        );
        assert_eq!(sites.committed().await.0, 4);
    });
}

#[test]
fn the_way_back_passes_the_gap_of_an_empty_partition() {
    with_kafka(|sites| async move {
        sites.nodes.create_filled("t", -1, 1).await;
        sites.become_standby(1).await;
        *sites.log(0) = Log { start: GAP, end: GAP, ..Log::default() };
        sites.log(0).write(&["west"]);
        sites.create().await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 1).await, (format!("{GAP}=west"), 0, GAP + 1));
    });
}

#[test]
fn leader_epochs_show_a_truncation_that_compaction_has_hidden() {
    for is_truncated in [true, false] {
        with_kafka(move |sites| async move {
            sites.kafka.borrow_mut().settings.insert("cleanup.policy", "compact");
            sites.log(0).write(&["a"]).write(&["b"]).write(&["c"]);
            sites.create().await;
            let compact = || {
                let mut log = sites.log(0);
                log.batches.truncate(if is_truncated { 1 } else { 3 });
                log.end = log.batches.len() as i64;
                log.batch_epoch = 1;
                log.write(&["x"]).write(&["y"]).write(&["y"]).batches.remove(2);
            };
            sites.restart(compact).await;
            match is_truncated {
                true => sites.assert_blocked("has other records from offset 1 on").await,
                false => drop(sites.promote(false).await.unwrap()),
            }
        });
    }
}

#[test]
fn an_empty_partition_does_not_skip_deleted_records_silently() {
    with_kafka(|sites| async move {
        sites.create().await;
        sites.restart(|| sites.log(0).write(&["gone"]).write(&["kept"]).start = 1).await;
        sites.assert_blocked("`flumen mirror resume old t --accept-loss`").await;
        sites
            .run(Operation::Resume { name: name(), topics: vec!["t".into()], accept_loss: true })
            .await
            .unwrap();
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 1).await, ("1=kept".into(), 1, 2));
    });
}

#[test]
fn a_prepared_topic_keeps_a_longer_retention_and_the_plan_names_each_conflict() {
    with_kafka(|sites| async move {
        sites.nodes.create("t", 1, -1).await;
        for (key, value) in [("retention.ms", "-1"), ("retention.bytes", "123456789")] {
            sites.alter(key, value).await.unwrap();
        }
        sites.kafka.borrow_mut().settings.insert("retention.ms", "86400000");
        let differences = String::from_iter(sites.plan().await.differences.into_iter().map(|one| one.text));
        assert!(
            differences.contains("keeps its own -1")
                && differences.contains("replaces the existing topic's 123456789")
        );
        sites.create().await;
        assert_eq!(sites.verify().await.1, [""; 0]);
    });
}

#[test]
fn the_plan_names_a_group_that_would_block_the_promotion_and_an_exclusion_unblocks_it() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.kafka.borrow_mut().groups.insert("g".repeat(300), 1);
        assert!(sites.plan().await.problems.concat().contains("the group id has 300 bytes"));
        sites.create().await;
        sites.assert_blocked("--exclude-groups").await;
        let edit =
            MirrorEdit { name: name(), excluded_groups: Some(vec!["g+".into()]), ..MirrorEdit::default() };
        sites.run(Operation::Alter(edit)).await.unwrap();
        sites.promote(false).await.unwrap();
    });
}

#[test]
fn verify_allows_for_retention_and_aborts_and_finds_another_record() {
    with_kafka(|sites| async move {
        sites.log(0).transact(1, "aborted").abort(1, 0);
        (0..100).for_each(|_| _ = sites.log(0).write(&["a"]));
        sites.log(1).write(&["gone"]).write(&["b"]).write(&["c"]);
        sites.kafka.borrow_mut().settings.insert("retention.bytes", "100");
        sites.create().await;
        sites.log(1).start = 1;
        assert_eq!(sites.verify().await, (102, Vec::new()));
        let other = Log { end: 1, ..Log::default() }.write(&["z"]).batches.remove(0);
        sites.log(1).batches[1] = other;
        assert_eq!(sites.verify().await.1, ["t/1: the record at offset 1 differs from the source's"]);
    });
}

#[test]
fn verify_says_what_it_no_longer_compares_after_a_promotion() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.promote(false).await.unwrap();
        let step = sites.run(Operation::Verify { name: name(), topics: Vec::new(), from: None }).await;
        let skipped = step.unwrap().verification.unwrap().not_compared;
        assert!(skipped.iter().any(|what| what.contains("of promoted topics")), "{skipped:?}");
    });
}

#[test]
fn records_at_the_source_after_a_promotion_cause_a_warning() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.promote(false).await.unwrap();
        sites.wait(5).await;
        assert_eq!(sites.status().await.warnings, [""; 0]);
        sites.log(0).write(&["forgotten", "producer"]);
        sites.wait(5).await;
        assert!(sites.status().await.warnings[0].starts_with("t: the source has 2 records beyond"));
        assert_eq!(sites.verify().await.1, ["t/0: it was promoted at offset 1, but the source ends at 3"]);
        assert_eq!(
            sites.run(Operation::Delete { name: name(), accept_loss: false }).await.unwrap().warnings.len(),
            1
        );
    });
}

#[test]
fn a_late_record_in_a_partition_that_the_source_has_gained_gets_a_warning() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.promote(false).await.unwrap();
        sites.log(1).write(&["late", "later"]);
        sites.wait(30).await;
        assert!(sites.status().await.warnings.concat().contains("2 records beyond the promotion"));
        assert!(sites.check_promotion().await.warnings.concat().contains("2 records beyond the promotion"));
    });
}

#[test]
fn a_group_whose_unread_records_have_expired_only_here_is_reported_everywhere() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).write(&["b"]).write(&["c"]);
        sites.kafka.borrow_mut().committed = 1;
        sites.create().await;
        sites.alter("retention.ms", "1000").await.unwrap();
        sites.wait(30).await;
        sites.alter("retention.ms", "-1").await.unwrap();
        for findings in [
            sites.status().await.warnings,
            sites.verify().await.1,
            sites.check_promotion().await.losses,
            sites.promote(false).await.unwrap().warnings,
        ] {
            assert!(
                findings.concat().contains("group billing: it skips the offsets 1 to 2 of t/0"),
                "{findings:?}"
            );
        }
    });
}

#[test]
fn a_rehearsal_commit_that_would_delete_jobs_is_reported() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().settings.insert("queue", "true");
        sites.log(0).write(&["a", "b"]);
        sites.create().await;
        sites.commit("t", 0, 2).await;
        sites.wait(5).await;
        assert!(sites.status().await.warnings.concat().contains("`flumen group delete t`"));
    });
}

#[test]
fn a_deletion_that_cannot_check_for_late_records_says_so() {
    with_kafka(|sites| async move {
        sites.create().await;
        sites.promote(false).await.unwrap();
        sites.nodes.cut_off(SOURCE);
        let deleted = sites.run(Operation::Delete { name: name(), accept_loss: false }).await.unwrap();
        assert!(deleted.warnings.concat().starts_with("failed to check the source"));
    });
}

#[test]
fn a_change_at_the_source_during_the_last_wait_of_a_promotion_blocks_it() {
    type Change = fn(&Sites);
    let changes: [(Change, &str); 3] = [
        (|sites| sites.kafka.borrow_mut().committed = 1, "group billing still move"),
        (|sites| _ = sites.kafka.borrow_mut().groups.insert("new".into(), 1), "group new still move"),
        (|sites| _ = sites.log(1).write(&["late"]), "has gained a partition"),
    ];
    for (change, cause) in changes {
        with_kafka(move |sites| async move {
            sites.log(0).write(&["a", "b"]);
            sites.kafka.borrow_mut().committed = 2;
            sites.create().await;
            sites.wait(10).await;
            sites.next_offset_fetch().await;
            let changing = async {
                sites.next_offset_fetch().await;
                change(&sites);
                std::future::pending::<()>().await
            };
            select2(changing, async {
                let refusal = sites.promote(false).await.unwrap_err().message;
                assert!(refusal.contains(cause), "{refusal}");
            })
            .await;
        });
    }
}

#[test]
fn an_offset_from_before_the_mirror_that_the_source_lacks_is_reported() {
    for is_listed in [false, true] {
        with_kafka(move |sites| async move {
            sites.nodes.create_filled("t", -1, 5).await;
            sites.nodes.commit("t", 3, ("", -1)).await;
            sites.become_standby(5).await;
            sites.kafka.borrow_mut().hides_groups = !is_listed;
            sites.wait(5).await;
            sites.create().await;
            assert_eq!(sites.status().await.group_statuses[0].state, GroupState::Deleted);
            for findings in [sites.verify().await.1, sites.promote(false).await.unwrap().warnings] {
                assert!(
                    findings.concat().contains("group billing: the source has no offset"),
                    "{findings:?}"
                );
            }
        });
    }
}

#[test]
fn a_rehearsal_commit_in_a_partition_that_the_group_has_not_read_at_the_source_is_reported() {
    with_kafka(|sites| async move {
        (0..2).for_each(|partition| _ = sites.log(partition).write(&["a"]));
        sites.kafka.borrow_mut().committed = 1;
        sites.create().await;
        sites.commit("billing", 1, 1).await;
        assert!(
            sites.verify().await.1.concat().contains("group billing: the source has no offset for it in t/1")
        );
        assert_eq!(sites.status().await.group_statuses[0].state, GroupState::Local);
    });
}

#[test]
fn group_patterns_that_match_nothing_are_reported() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().hides_groups = true;
        assert!(sites.plan().await.differences.iter().any(|one| one.text.starts_with("no group matches")));
        sites.create().await;
        assert!(sites.check_promotion().await.warnings.concat().contains("no group matches"));
    });
}
