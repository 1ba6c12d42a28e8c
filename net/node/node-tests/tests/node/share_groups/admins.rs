//! Tests of share group administration: resetting offsets, deletion, and separation from consumer groups.

use crate::common::kafka::{name, text};
use crate::common::log;
use crate::share_groups::fixture::*;
use flumen_io::mem::MemWorld;
use flumen_kafka::messages::alter_share_group_offsets_request::*;
use flumen_kafka::messages::describe_share_group_offsets_request::*;
use flumen_kafka::messages::offset_commit_request::*;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};

const LOADING: i16 = 14;
const NOT_EMPTY: i16 = 68;
const NO_SUCH_GROUP: i16 = 69;

impl Fixture {
    async fn reset(&self, group: &str, start: i64) -> (i16, String) {
        let part = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(start);
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(name(TOPIC))
            .with_partitions(vec![part]);
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(vec![topic]);
        let response: AlterShareGroupOffsetsResponse =
            self.admin.call(Api::AlterShareGroupOffsets, &request).await;
        let Some(part) = response.responses.first().map(|topic| &topic.partitions[0]) else {
            return (response.error_code, String::new());
        };
        (part.error_code, part.error_message.clone().unwrap_or_default().to_string())
    }

    async fn starts(&self, group: &str) -> Vec<i64> {
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let response: DescribeShareGroupOffsetsResponse =
            self.admin.call_version(Api::DescribeShareGroupOffsets, 0, &request).await;
        response.groups[0]
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|part| part.start_offset)
            .collect()
    }

    async fn delete(&self, group: &str) -> i16 {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
        self.admin.call::<DeleteGroupsResponse>(Api::DeleteGroups, &request).await.results[0].error_code
    }

    async fn commit(&self, group: &str) -> i16 {
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![Default::default()]);
        let request =
            OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        self.admin.call::<OffsetCommitResponse>(Api::OffsetCommit, &request).await.topics[0].partitions[0]
            .error_code
    }
}

#[test]
fn an_empty_group_stays_until_it_is_reset_or_deleted_and_then_leaves_no_state() {
    on_a_node(|fixture| async move {
        fixture.create(2, &[]).await;
        fixture.produce(0, 5).await;
        let mut member = fixture.member("crew").await;
        assert_eq!((member.heartbeat(0).await.error_code, member.acquire(9, 0).await), (0, vec![]));
        assert_eq!((fixture.reset("crew", 2).await.0, fixture.delete("crew").await), (NOT_EMPTY, NOT_EMPTY));
        // The member's session expires, and so would a consumer group without offsets.
        for _ in 0..7 {
            fixture.sleep_ms(20_000).await;
            assert_eq!(fixture.starts("crew").await, [5, 0]);
        }
        assert_eq!(fixture.reset("crew", 2).await.0, 0);
        assert_eq!(fixture.member("crew").await.acquire(9, 0).await, [(0, 2, 4, 1)]);
        assert_eq!((fixture.delete("crew").await, fixture.starts("crew").await), (0, vec![]));
        assert_eq!(
            fixture.member("crew").await.acquire(9, 500).await,
            [],
            "one of the same name is a new one"
        );
    });
}

#[test]
fn a_group_that_is_deleted_to_start_again_keeps_its_settings() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        fixture.produce(0, 5).await;
        assert_eq!(fixture.set_group("crew", EARLIEST).await, 0);
        for _ in 0..2 {
            assert_eq!(fixture.member("crew").await.acquire(9, 0).await, [(0, 0, 4, 1)]);
            assert_eq!(fixture.delete("crew").await, 0);
            assert_eq!(fixture.own_setting("crew", EARLIEST.0).await.as_deref(), Some(EARLIEST.1));
        }

        assert_eq!(fixture.unset_group("crew", EARLIEST.0).await, 0);
        assert_eq!(fixture.own_setting("crew", EARLIEST.0).await, None);
        assert_eq!(fixture.delete("crew").await, NO_SUCH_GROUP, "removing a setting has made no group");
        assert_eq!(fixture.member("crew").await.acquire(9, 0).await, []);
    });
}

#[test]
fn a_setting_that_is_removed_before_a_second_deletion_does_not_return() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        assert_eq!((fixture.set_group("crew", EARLIEST).await, fixture.delete("crew").await), (0, 0));
        assert_eq!(fixture.set_group("crew", ("share.delivery.count.limit", "3")).await, 0);
        assert_eq!(fixture.own_setting("crew", EARLIEST.0).await.as_deref(), Some(EARLIEST.1));
        assert_eq!((fixture.unset_group("crew", EARLIEST.0).await, fixture.delete("crew").await), (0, 0));
        assert_eq!(fixture.own_setting("crew", EARLIEST.0).await, None);
        assert_eq!(fixture.commit("crew").await, 0, "the name is free for a consumer group");
    });
}

#[test]
fn an_admin_cannot_make_a_queue_skip_records_or_redeliver_acknowledged_ones() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 2).await;
        let (code, message) = fixture.reset(TOPIC, 2).await;
        assert!(
            code == codes::INVALID_REQUEST && message.contains("flumen queue purge jobs"),
            "{code} {message}"
        );
        let mut member = fixture.member(TOPIC).await;
        member.acquire(9, 0).await;
        assert_eq!(member.acknowledge(0, 1, &[RELEASE, ACCEPT]).await, 0);
        assert_eq!((fixture.reset(TOPIC, 0).await.0, fixture.delete(TOPIC).await), (0, 0));
        assert_eq!(fixture.member(TOPIC).await.acquire(9, 0).await, [(0, 0, 0, 2)]);
    });
}

#[test]
fn a_name_is_one_kind_of_group_until_it_is_deleted() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        assert_eq!(fixture.set_group("crew", (EARLIEST.0, "first")).await, 40);
        assert_eq!(fixture.commit("crew").await, 0, "a setting that is refused has made no group");
        let member = fixture.member("crew").await;
        assert_eq!(member.heartbeat(0).await.error_code, NO_SUCH_GROUP);
        assert_eq!((fixture.delete("crew").await, member.heartbeat(0).await.error_code), (0, 0));
        assert_eq!(fixture.commit("crew").await, NO_SUCH_GROUP);
    });
}

#[test]
fn a_new_coordinator_deletes_no_group_before_its_members_could_send_a_heartbeat() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        assert_eq!(fixture.member("crew").await.heartbeat(0).await.error_code, 0)
    });
    in_world(&world, |fixture| async move {
        assert_eq!(fixture.delete("crew").await, LOADING);
        fixture.sleep_ms(10_000).await;
        assert_eq!(fixture.delete("crew").await, 0);
    });
}

#[test]
fn membership_changes_are_logged_together_and_when_the_last_member_leaves() {
    log::capture();
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        let members = [fixture.member("crew").await, fixture.member("crew").await];
        // Each sweep reports the changes since the previous one, so keep both joins between two sweeps.
        fixture.sleep_ms(2_000).await;
        for epoch in [0, -1] {
            for member in &members {
                assert_eq!(member.heartbeat(epoch).await.error_code, 0);
            }
            fixture.sleep_ms(2_000).await;
        }
    });
    let lines = log::take().into_iter().filter(|line| line.get("share_group") == "crew");
    let keys = ["message", "epoch", "members", "joined", "left"];
    let lines = lines.map(|line| format!("{} {}", line.level, keys.map(|key| line.get(key)).join("|")));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        ["INFO share group membership changed|2|2|2|0", "INFO share group membership changed|4|0|0|2"]
    );
}
