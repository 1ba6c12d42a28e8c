//! Tests of joining, reconciliation and leaving. Only partitions that move are paused.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use flumen_model::{Code, Error};

#[test]
fn two_members_share_four_partitions_step_by_step_as_in_kafka() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    assert_eq!(node.step(join_of("a")), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(node.step(join_of("b")), (3, Some(vec![])), "it waits");
    assert_eq!(node.step(heartbeat_of("a", 2)), (2, Some(vec![0, 1])), "it revokes first");
    assert_eq!(
        node.step(heartbeat_of("b", 3)),
        (3, None),
        "nothing is free before the revocation is confirmed"
    );
    let has = Some(topics.places("orders", &[0, 1]));
    assert_eq!(node.step(ConsumerHeartbeat { owned: has, ..heartbeat_of("a", 2) }), (3, None));
    assert_eq!(node.step(heartbeat_of("b", 3)), (3, Some(vec![2, 3])));
    assert_eq!(node.consumers().status, ConsumerStatus::Stable);
    assert_eq!(node.step(heartbeat_of("a", -1)), (-1, None));
    assert_eq!(node.step(heartbeat_of("b", 3)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn invalid_heartbeats_are_rejected() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    let owned = Some(vec![(flumen_model::TopicId::from_random(1), vec![])]);
    let wrong = [
        (ConsumerHeartbeat { group: String::new(), ..join_of("a") }, Code::InvalidGroup),
        (ConsumerHeartbeat { instance: Some(String::new()), ..join_of("a") }, Code::InvalidRequest),
        (ConsumerHeartbeat { rebalance_timeout_ms: None, ..join_of("a") }, Code::InvalidRequest),
        (ConsumerHeartbeat { owned: None, ..join_of("a") }, Code::InvalidRequest),
        (ConsumerHeartbeat { owned, ..join_of("a") }, Code::InvalidRequest),
        (ConsumerHeartbeat { topics: None, ..join_of("a") }, Code::InvalidRequest),
        (ConsumerHeartbeat { assignor: Some("sticky".into()), ..join_of("a") }, Code::UnsupportedAssignor),
        (ConsumerHeartbeat { pattern: Some("(".into()), ..join_of("a") }, Code::InvalidPattern),
        (ConsumerHeartbeat { pattern: Some("a)|(b".into()), ..join_of("a") }, Code::InvalidPattern),
        (ConsumerHeartbeat { pattern: Some("(a{999}){999}".into()), ..join_of("a") }, Code::InvalidPattern),
        (heartbeat_of("", 1), Code::InvalidRequest),
        (heartbeat_of("a", -3), Code::InvalidRequest),
        (heartbeat_of("a", -2), Code::InvalidRequest),
        (heartbeat_of("a", 1), Code::UnknownMember),
        (heartbeat_of("a", -1), Code::UnknownMember),
    ];
    for (request, code) in wrong {
        assert_eq!(node.refused(request.clone()), code, "{request:?}");
    }
    assert!(!node.coordinator.has("g"), "no state remains");
    node.step(join_of("a"));
    assert_eq!(node.refused(heartbeat_of("x", 2)), Code::UnknownMember);
    assert_eq!(node.refused(heartbeat_of("a", 3)), Code::FencedMemberEpoch);
    assert_eq!(node.refused(heartbeat_of("a", 1)), Code::FencedMemberEpoch);
}

#[test]
fn a_member_without_an_id_is_given_one() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 1)]);
    let response = node.durable(join_of(""));
    assert_eq!((response.member.len(), response.epoch), (36, 2));
    assert_eq!(node.step(heartbeat_of(&response.member, 2)), (2, None));
}

#[test]
fn a_retry_after_a_lost_response_moves_nothing() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    node.step(join_of("a"));
    assert_eq!(node.step(join_of("a")), (2, Some(vec![0, 1, 2, 3])), "the same join");
    node.step(join_of("b"));
    node.step(heartbeat_of("a", 2));
    let revokes = ConsumerHeartbeat { owned: Some(topics.places("orders", &[0, 1])), ..heartbeat_of("a", 2) };
    assert_eq!(node.step(revokes.clone()), (3, None));
    assert_eq!(node.step(revokes.clone()), (3, None), "the same step, one epoch late");
    let not_its_own = Some(topics.places("orders", &[0, 1, 2]));
    assert_eq!(node.refused(ConsumerHeartbeat { owned: not_its_own, ..revokes }), Code::FencedMemberEpoch);
}

#[test]
fn a_member_that_joins_a_hundred_others_moves_only_its_own_partitions() {
    let mut node = Node::with(Settings { members_max: 200, ..settings() });
    let topics = Topics::of(&mut node, &[("orders", 1000)]);
    let ids: Vec<String> = (0..100).map(|number| format!("m{number:03}")).collect();
    for id in &ids {
        node.consumer_heartbeat(join_of(id));
    }
    let mut has: Vec<Vec<u32>> = vec![Vec::new(); 100];
    let settle = |node: &mut Node, has: &mut Vec<Vec<u32>>| {
        let mut revoked = 0;
        for _ in 0..4 {
            node.pass(1_000);
            for (id, has) in ids.iter().zip(has.iter_mut()) {
                let epoch =
                    node.consumers().members.iter().find(|one| *one.member == **id).expect("a member").epoch;
                let owned = Some(topics.places("orders", has));
                if let Some(assigned) = node.step(ConsumerHeartbeat { owned, ..heartbeat_of(id, epoch) }).1 {
                    revoked += has.iter().filter(|number| !assigned.contains(number)).count();
                    *has = assigned;
                }
            }
        }
        revoked
    };
    settle(&mut node, &mut has);
    assert!(has.iter().all(|has| has.len() == 10), "a hundred members have ten each");
    node.consumer_heartbeat(join_of("new"));
    assert_eq!(settle(&mut node, &mut has), 9, "1000 partitions over 101 members");
    assert_eq!(has.iter().filter(|has| has.len() == 9).count(), 9, "the others were never paused");
    let epoch = node.consumers().epoch;
    assert_eq!(node.step(heartbeat_of("new", epoch)).1.expect("they are free").len(), 9);
    assert_eq!(node.consumers().status, ConsumerStatus::Stable);
}

#[test]
fn growing_creating_or_deleting_a_topic_triggers_a_rebalance() {
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &[("orders", 2)]);
    let both = Some(vec!["orders".into(), "mail".into()]);
    assert_eq!(node.step(ConsumerHeartbeat { topics: both, ..join_of("a") }), (2, Some(vec![0, 1])));
    topics.grow(&mut node, "orders", 3);
    node.pass(1_000);
    assert_eq!(node.step(heartbeat_of("a", 2)), (3, Some(vec![0, 1, 2])));
    topics.create(&mut node, "mail", 1);
    node.pass(1_000);
    assert_eq!(node.durable(heartbeat_of("a", 3)).assigned.expect("another topic").len(), 2);
    let only = topics.places("mail", &[0]);
    topics.delete(&mut node, "orders");
    node.pass(1_000);
    assert_eq!(node.durable(heartbeat_of("a", 4)).assigned, Some(only), "a deleted topic is revoked");
}

#[test]
fn a_pattern_matches_whole_names_including_topics_created_later() {
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &[("orders", 1), ("orders-eu", 1), ("mail", 1)]);
    let by_pattern =
        |pattern: &str| ConsumerHeartbeat { topics: None, pattern: Some(pattern.into()), ..join_of("a") };
    let of = |response: HeartbeatResponse| response.assigned.map_or(0, |assigned| assigned.len());
    assert_eq!(of(node.durable(by_pattern("order"))), 0, "a prefix does not match");
    assert_eq!(of(node.durable(by_pattern("orders|mail"))), 2);
    assert_eq!(of(node.durable(by_pattern(r"^orders.*"))), 2);
    topics.create(&mut node, "orders-us", 1);
    node.pass(1_000);
    let epoch = node.consumers().epoch;
    assert_eq!(of(node.durable(heartbeat_of("a", epoch))), 3);
    let none = ConsumerHeartbeat { topics: Some(vec!["mail".into()]), ..by_pattern("") };
    assert_eq!(
        node.durable(none).assigned,
        Some(topics.places("mail", &[0])),
        "an empty pattern is no pattern"
    );
}

#[test]
fn a_member_that_misses_its_session_or_rebalance_timeout_is_removed() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    node.step(join_of("a"));
    node.step(join_of("b"));
    assert_eq!(node.step(heartbeat_of("a", 2)), (2, Some(vec![0, 1])));
    for _ in 0..REBALANCE_MS / 5_000 {
        assert_eq!(node.step(heartbeat_of("b", 3)), (3, None), "it waits for the other member to revoke");
        assert_eq!(node.step(heartbeat_of("a", 2)), (2, None));
        node.pass(5_000);
    }
    assert_eq!(node.refused(heartbeat_of("a", 2)), Code::UnknownMember, "its rebalance timeout has passed");
    assert_eq!(node.step(heartbeat_of("b", 3)), (4, Some(vec![0, 1, 2, 3])));
    node.pass(45_000);
    assert_eq!(node.refused(heartbeat_of("b", 4)), Code::UnknownMember);
    assert!(!node.coordinator.has("g"), "only durable state remains");
    assert_eq!(node.step(join_of("c")).0, 6, "the epochs continue");
}

#[test]
fn no_member_receives_a_target_before_it_is_durable() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 2)]);
    node.step(join_of("a"));
    node.is_slow = true;
    let joined = node.consumer_heartbeat(join_of("b"));
    node.pass(1);
    assert!(!node.response.contains_key(&joined));
    assert_eq!(
        node.step(heartbeat_of("a", 2)),
        (2, None),
        "the old target still applies, without waiting for the new one"
    );
    node.write_one(Err(failed()));
    assert_eq!(node.response[&joined].as_ref().expect_err("the store failed").code, Code::LogFailed);
    assert_eq!(node.refused(heartbeat_of("b", 2)), Code::UnknownMember, "it never was a member");
    let again = node.consumer_heartbeat(join_of("b"));
    node.pass(1_000);
    node.write_one(Ok(()));
    assert_eq!(node.response[&again].as_ref().expect("it is durable").assigned, Some(vec![]));
    assert_eq!(node.step(heartbeat_of("a", 2)).1.expect("one partition is revoked").len(), 1);
}

#[test]
fn at_the_storage_limit_members_keep_their_assignment_and_new_groups_leave_no_state() {
    let full = || Err(Error::new(Code::LimitReached, "too many groups"));
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &[("orders", 2)]);
    node.is_slow = true;
    let joined = node.consumer_heartbeat(join_of("a"));
    node.write_one(full());
    assert_eq!(node.response[&joined].as_ref().expect_err("the limit is reached").code, Code::LimitReached);
    node.pass(10_000);
    assert!(node.writes.is_empty() && !node.coordinator.has("g"), "no member and no state remain");
    node.is_slow = false;
    node.step(join_of("a"));
    topics.grow(&mut node, "orders", 4);
    node.pass(10_000);
    node.is_slow = true;
    let response = node.consumer_heartbeat(heartbeat_of("a", 2));
    node.write_one(full());
    assert_eq!(node.response[&response].as_ref().expect("the old target still applies").epoch, 2);
    node.pass(1_000);
    node.write_one(Ok(()));
    assert_eq!(node.step(heartbeat_of("a", 2)), (3, Some(vec![0, 1, 2, 3])));
}

#[test]
fn partitions_added_during_a_failover_are_assigned_by_the_new_coordinator() {
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &[("orders", 2)]);
    node.step(join_of("a"));
    topics.grow(&mut node, "orders", 4);
    node.restart(settings());
    node.pass(1);
    let has = Some(topics.places("orders", &[0, 1]));
    assert_eq!(
        node.step(ConsumerHeartbeat { owned: has, ..heartbeat_of("a", 2) }),
        (3, Some(vec![0, 1, 2, 3]))
    );
}

#[test]
fn members_keep_their_partitions_across_a_coordinator_failover() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    node.step(join_of("a"));
    node.step(join_of("b"));
    node.step(heartbeat_of("a", 2));
    let places = |numbers: &[u32]| Some(topics.places("orders", numbers));
    // `b` waits for 2 and 3, which `a` has not revoked yet.
    node.restart(settings());
    assert_eq!(node.refused(heartbeat_of("b", 3)), Code::NotReady, "it must report its owned partitions");
    assert_eq!(node.step(ConsumerHeartbeat { owned: places(&[]), ..heartbeat_of("b", 3) }), (3, None));
    let a = ConsumerHeartbeat { owned: places(&[0, 1, 2, 3]), ..heartbeat_of("a", 2) };
    assert_eq!(node.step(a), (2, Some(vec![0, 1])), "still to be revoked");
    assert_eq!(node.step(heartbeat_of("b", 3)), (3, None));
    assert_eq!(node.step(ConsumerHeartbeat { owned: places(&[0, 1]), ..heartbeat_of("a", 2) }), (3, None));
    assert_eq!(node.step(heartbeat_of("b", 3)), (3, Some(vec![2, 3])));
    node.restart(settings());
    assert_eq!(node.step(ConsumerHeartbeat { owned: places(&[2, 3]), ..heartbeat_of("b", 3) }), (3, None));
    assert_eq!(
        node.step(join_of("c")),
        (4, Some(vec![])),
        "`a` has not reported yet, and keeps its partitions"
    );
    node.pass(45_000);
    assert_eq!(node.refused(heartbeat_of("a", 3)), Code::UnknownMember);
}

#[test]
fn the_heartbeat_interval_grows_with_the_member_count_and_is_short_for_waiting_members() {
    let mut node = Node::with(Settings { members_max: 5_000, ..settings() });
    Topics::of(&mut node, &[("orders", 2)]);
    assert_eq!(node.durable(join_of("a")).heartbeat_interval_ms, 1_000);
    assert_eq!(node.durable(join_of("b")).heartbeat_interval_ms, 200, "one will be free soon");
    node.is_slow = true;
    for number in 0..2_600 {
        node.consumer_heartbeat(join_of(&format!("m{number}")));
    }
    assert_eq!(node.durable(heartbeat_of("a", 2)).heartbeat_interval_ms, 5_000);
}
