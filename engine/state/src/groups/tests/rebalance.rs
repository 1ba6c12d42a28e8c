//! Tests of classic rebalances: waiting for members, choosing the leader and protocol, and the timing of
//! responses.

use super::node::*;
use crate::groups::*;
use bytes::Bytes;
use flumen_model::Code;

#[test]
fn a_new_member_receives_its_id_first_and_joins_with_it() {
    let mut node = Node::new();
    let first = node.join(JoinGroup { requires_member_id: true, ..consumer("") });
    let Ok(JoinResponse::MemberIdRequired(id)) = node.joins[&first].clone() else {
        panic!("an id comes first")
    };
    assert!(id.starts_with("client-") && id.len() == "client-".len() + 36, "{id}");
    assert_eq!(node.status(), GroupStatus::Empty, "a pending id is not a member");
    let second = node.join(JoinGroup { requires_member_id: true, ..consumer(&id) });
    node.pass(FIRST_MS);
    assert_eq!((&*node.joined(second).member, node.joined(second).generation), (&*id, 1));
}

#[test]
fn a_pending_member_id_expires_when_it_is_not_used_in_time() {
    let mut node = Node::new();
    let first = node.join(JoinGroup { requires_member_id: true, ..consumer("") });
    let Ok(JoinResponse::MemberIdRequired(id)) = node.joins[&first].clone() else {
        panic!("an id comes first")
    };
    node.pass(SESSION_MS);
    let late = node.join(consumer(&id));
    assert_eq!(node.refused_join(late), Code::UnknownMember);
    assert_eq!(node.coordinator.describe("g"), None, "nothing is left of the group");
}

#[test]
fn a_pending_member_id_delays_the_rebalance_until_it_is_used() {
    let mut node = Node::new();
    let (_, ids) = node.form(1);
    let pending = node.join(JoinGroup { requires_member_id: true, ..consumer("") });
    let Ok(JoinResponse::MemberIdRequired(id)) = node.joins[&pending].clone() else {
        panic!("an id comes first")
    };
    let leader = node.join(consumer(&ids[0]));
    assert!(!node.joins.contains_key(&leader), "a pending member is about to join");
    node.join(consumer(&id));
    assert_eq!(node.joined(leader).members.len(), 2);
}

#[test]
fn the_initial_delay_is_extended_while_members_keep_joining() {
    let mut node = Node::new();
    let first = node.join(consumer(""));
    node.pass(FIRST_MS - 1);
    let second = node.join(consumer(""));
    node.pass(FIRST_MS);
    assert!(node.joins.is_empty(), "a member joined, so the delay is extended");
    node.pass(1);
    assert_eq!((node.joined(first).generation, node.joined(second).generation), (1, 1));
}

#[test]
fn the_initial_delay_ends_at_the_rebalance_timeout() {
    let mut node = Node::with(Settings { members_max: 100, ..settings() });
    let first = node.join(JoinGroup { rebalance_timeout_ms: 7_000, ..consumer("") });
    for _ in 0..14 {
        node.pass(499);
        node.join(JoinGroup { rebalance_timeout_ms: 7_000, ..consumer("") });
    }
    assert!(!node.joins.contains_key(&first));
    node.pass(100);
    assert_eq!(node.joined(first).members.len(), 15);
}

#[test]
fn only_the_leader_receives_the_metadata_of_all_members() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(consumer(""))];
    node.pass(2 * FIRST_MS);
    let joined = calls.map(|call| node.joined(call));
    assert_eq!(joined[0].leader, joined[0].member, "the first one leads");
    assert_eq!(joined[1].leader, joined[0].member);
    assert_eq!((joined[0].members.len(), joined[1].members.len()), (2, 0));
    assert_eq!(joined[0].members[0].metadata, reads(&["orders"]));
}

#[test]
fn the_most_preferred_common_protocol_is_chosen() {
    let mut node = Node::new();
    let knows = |names: &[&str]| JoinGroup { protocols: protocols(names), ..consumer("") };
    let first = node.join(knows(&["only-mine", "range", "sticky"]));
    node.join(knows(&["sticky", "range"]));
    node.join(knows(&["sticky", "range", "other"]));
    node.pass(2 * FIRST_MS);
    assert_eq!(&*node.joined(first).protocol, "sticky");
}

#[test]
fn a_member_without_a_common_protocol_is_rejected() {
    let mut node = Node::new();
    let nothing = [
        JoinGroup { protocols: vec![], ..consumer("") },
        JoinGroup { protocol_type: String::new(), ..consumer("") },
    ];
    for request in nothing {
        let call = node.join(request);
        assert_eq!(node.refused_join(call), Code::InconsistentProtocol);
    }
    node.form(1);
    let others = [
        JoinGroup { protocols: protocols(&["sticky"]), ..consumer("") },
        JoinGroup { protocol_type: "connect".into(), ..consumer("") },
    ];
    for request in others {
        let call = node.join(request);
        assert_eq!(node.refused_join(call), Code::InconsistentProtocol);
        assert_eq!(node.status(), GroupStatus::Stable);
    }
}

#[test]
fn a_follower_that_rejoins_unchanged_triggers_no_rebalance() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let follower = ids.iter().find(|id| **id != node.leader()).cloned().expect("one follows");
    let again = node.join(consumer(&follower));
    assert_eq!((node.joined(again).generation, node.status()), (generation, GroupStatus::Stable));
    let response = node.sync(sync(&node.joined(again)));
    assert_eq!(node.synced(response), Ok(&*follower), "and its assignment is the same");
    node.join(JoinGroup { protocols: protocols(&["range", "sticky"]), ..consumer(&follower) });
    assert_eq!(node.status(), GroupStatus::PreparingRebalance, "a changed rejoin triggers a rebalance");
}

#[test]
fn a_leader_that_rejoins_triggers_a_rebalance() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let leader = node.leader();
    let first = node.join(consumer(&leader));
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
    for id in ids.iter().filter(|id| **id != leader) {
        assert_eq!(
            node.heartbeat(id, generation).map_err(|error| error.code),
            Err(Code::RebalanceInProgress)
        );
        node.join(consumer(id));
    }
    assert_eq!(node.joined(first).generation, generation + 1);
}

#[test]
fn a_join_retried_after_a_lost_response_gets_the_same_response() {
    let mut node = Node::new();
    let call = node.join(consumer(""));
    node.pass(FIRST_MS);
    let joined = node.joined(call);
    let again = node.join(consumer(&joined.member));
    assert_eq!(node.joined(again), joined, "the leader receives all members again");
}

#[test]
fn a_second_join_of_a_member_supersedes_the_first_which_gets_an_error() {
    let mut node = Node::new();
    let (_, ids) = node.form(2);
    let [first, second] = [node.join(consumer(&ids[0])), node.join(consumer(&ids[0]))];
    assert_eq!(node.refused_join(first), Code::RebalanceInProgress);
    node.join(consumer(&ids[1]));
    node.joined(second);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_removed() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let first = node.join(consumer(&ids[0]));
    let second = node.join(consumer(""));
    for _ in 0..REBALANCE_MS / 5_000 {
        assert!(!node.joins.contains_key(&first), "the rebalance waits for the other member, which is alive");
        let response = node.heartbeat(&ids[1], generation);
        assert_eq!(response.expect_err("it must join").code, Code::RebalanceInProgress);
        node.pass(5_000);
    }
    assert_eq!(node.joined(first).generation, generation + 1);
    assert_eq!(node.joined(second).generation, generation + 1);
    let late = node.join(consumer(&ids[1]));
    assert_eq!(node.refused_join(late), Code::UnknownMember);
}

#[test]
fn no_member_receives_an_assignment_before_it_is_durable() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(consumer(""))];
    node.pass(2 * FIRST_MS);
    node.is_slow = true;
    let syncs = node.sync_all(&calls);
    assert!(node.syncs.is_empty());
    assert_eq!(node.status(), GroupStatus::CompletingRebalance);
    node.write_one(Ok(()));
    for (call, sync) in calls.iter().zip(&syncs) {
        assert_eq!(node.synced(*sync), Ok(&*node.joined(*call).member));
    }
    assert_eq!(node.status(), GroupStatus::Stable);
}

#[test]
fn an_assignment_that_cannot_be_stored_reaches_no_member() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(consumer(""))];
    node.pass(2 * FIRST_MS);
    node.is_slow = true;
    let syncs = node.sync_all(&calls);
    node.write_one(Err(failed()));
    assert!(syncs.iter().all(|sync| node.synced(*sync) == Err(Code::LogFailed)));
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
}

#[test]
fn a_generation_has_one_assignment_though_the_leader_sends_two() {
    let mut node = Node::new();
    let call = node.join(consumer(""));
    node.pass(FIRST_MS);
    node.is_slow = true;
    let joined = node.joined(call);
    let first = node.sync(sync(&joined));
    let other = vec![(joined.member.to_string(), Bytes::from_static(b"other"))];
    let second = node.sync(SyncGroup { assignments: other, ..sync(&joined) });
    assert_eq!(node.synced(first), Err(Code::RebalanceInProgress), "the newer request supersedes it");
    assert_eq!(node.writes.len(), 1);
    node.write_one(Ok(()));
    assert_eq!(node.synced(second), Ok(&*joined.member));
}

#[test]
fn a_sync_of_another_generation_protocol_or_member_is_refused() {
    let mut node = Node::new();
    let call = node.join(consumer(""));
    node.pass(FIRST_MS);
    let right = || sync(&node.joined(call));
    let wrong = [
        (SyncGroup { generation: 2, ..right() }, Code::IllegalGeneration),
        (SyncGroup { member: "x".into(), ..right() }, Code::UnknownMember),
        (SyncGroup { group: "h".into(), ..right() }, Code::UnknownMember),
        (SyncGroup { group: String::new(), ..right() }, Code::InvalidGroup),
        (SyncGroup { protocol: Some("sticky".into()), ..right() }, Code::InconsistentProtocol),
        (SyncGroup { protocol_type: Some("connect".into()), ..right() }, Code::InconsistentProtocol),
    ];
    for (request, code) in wrong {
        let call = node.sync(request);
        assert_eq!(node.synced(call), Err(code));
    }
}

#[test]
fn a_cooperative_rebalance_moves_partitions_in_two_rounds_without_a_delay() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let began = node.now;
    let newcomer = node.join(consumer(""));
    let mut calls = vec![newcomer, node.join(consumer(&ids[0])), node.join(consumer(&ids[1]))];
    node.sync_all(&calls);
    let newcomer = node.joined(newcomer).member.to_string();
    // Members that revoked partitions rejoin with the rest; the new member rejoins when its heartbeat fails.
    let own = |id: &str| JoinGroup {
        protocols: vec![Protocol { name: "range".into(), metadata: reads(&["orders", id]) }],
        ..consumer(id)
    };
    calls = vec![node.join(own(&ids[0])), node.join(own(&ids[1]))];
    assert_eq!(
        node.heartbeat(&newcomer, generation + 1).expect_err("a rebalance").code,
        Code::RebalanceInProgress
    );
    calls.push(node.join(consumer(&newcomer)));
    let syncs = node.sync_all(&calls);
    assert!(syncs.iter().all(|sync| node.synced(*sync).is_ok()));
    assert_eq!(node.joined(calls[0]).generation, generation + 2);
    assert_eq!(node.now, began, "both rounds end as soon as all have joined");
}

#[test]
fn a_full_group_and_a_full_node_refuse_new_members_and_keep_the_old() {
    let mut node = Node::new();
    let (generation, ids) = node.form(4);
    let fifth = node.join(consumer(""));
    assert_eq!(node.refused_join(fifth), Code::GroupFull);
    assert_eq!((node.status(), node.heartbeat(&ids[3], generation)), (GroupStatus::Stable, Ok(())));
    for group in ["h", "i"] {
        node.join(JoinGroup { group: group.into(), ..consumer("") });
    }
    let fourth = node.join(JoinGroup { group: "j".into(), ..consumer("") });
    assert_eq!(node.refused_join(fourth), Code::LimitReached);
}

#[test]
fn member_metadata_is_limited_per_group_and_in_total() {
    let mut node = Node::with(Settings { group_bytes_max: 1_000, bytes_max: 1_500, ..settings() });
    let join_with = |group: &str, len: usize| JoinGroup {
        group: group.into(),
        protocols: vec![Protocol { name: "range".into(), metadata: vec![0; len].into() }],
        ..consumer("")
    };
    let too_large = [
        node.join(join_with("g", 2_000)),
        node.join(JoinGroup { protocols: protocols(&["p"; 65]), ..consumer("") }),
    ];
    node.join(join_with("g", 800));
    let beside = [node.join(join_with("g", 300)), node.join(join_with("h", 900))];
    for call in too_large.into_iter().chain(beside) {
        assert_eq!(node.refused_join(call), Code::GroupFull);
    }
    node.join(join_with("h", 300));
    node.pass(FIRST_MS);
    assert_eq!(node.joins.values().filter(|response| response.is_ok()).count(), 2);
}
