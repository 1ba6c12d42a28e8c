//! Tests with many committed offsets and many members, at the intended limits, through checkpoints and
//! crashes.

use super::common::*;
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::groups::*;
use flumen_engine::offsets::Entry;
use flumen_io::mem::{MemBackend, MemMachine};
use flumen_io::{IoBackend, Mono};
use flumen_model::{Code, Offset, PartitionNumber, Result, TopicId};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const GROUPS: u64 = 20;
const PARTITIONS: u32 = 10_000;

/// Offsets for every partition, with metadata like that of Kafka Streams.
fn everywhere(group: u64, offset: u64) -> CommitOffsets {
    let entry = |partition| Entry {
        topic: TopicId(Uuid::from_u128(1)),
        partition: PartitionNumber(partition),
        offset: Offset(offset + u64::from(partition)),
        leader_epoch: 5,
        metadata: "AgAAAZn2k3vAAAAAAA==".into(),
    };
    let offsets = (0..PARTITIONS).map(entry).collect();
    let group = format!("group {group}");
    let member = String::new();
    CommitOffsets { group, generation: -1, member, instance: None, is_native: false, offsets }
}

async fn check(shard: &Rc<Shard<MemBackend>>, group: u64, offset: u64) {
    let found = coordinator(shard)
        .request(FetchOffsets { group: format!("group {group}"), partitions: None })
        .await
        .unwrap();
    assert_eq!(found.len(), PARTITIONS as usize);
    for (partition, committed) in (0..).zip(found) {
        let offset = offset + u64::from(partition);
        assert_eq!((committed.partition.0, committed.committed.offset.0), (partition, offset));
    }
}

#[test]
#[ignore = "slow"]
fn twenty_groups_on_ten_thousand_partitions_survive_journal_wraparound_and_a_crash() {
    let world = formatted();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let [first, _] = start(&backend).await;
        let mut offset = 0;
        while first.log().journal().turns() < 2 {
            for group in 0..GROUPS {
                while !first.admits(1 << 20) {
                    first.wait_for_capacity().await;
                }
                coordinator(&first).request(everywhere(group, offset)).await.unwrap();
            }
            offset += 1;
        }
        for group in 0..GROUPS {
            coordinator(&first).request(everywhere(group, 77)).await.unwrap();
        }
    });
    world.crash(1);
    run(MemMachine::new(world, 2), |backend| async move {
        let [first, _] = start(&backend).await;
        for group in 0..GROUPS {
            check(&first, group, 77).await;
        }
    });
}

#[test]
fn a_large_checkpoint_does_not_block_commits_and_keeps_concurrent_ones() {
    let world = formatted();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let [first, _] = start(&backend).await;
        for group in 0..GROUPS {
            coordinator(&first).request(everywhere(group, 1)).await.unwrap();
        }
        let took = |since: Mono| backend.now().since(since);
        let began = backend.now();
        let is_done = Rc::new(Cell::new(false));
        let shard = first.clone();
        let done = is_done.clone();
        let positions = first.log().raft_group(flumen_model::RaftGroupId::OFFSETS).unwrap();
        let checkpoints = first.log().stats().checkpoints;
        drop(backend.spawn(async move {
            shard.log().checkpoint(&positions, &*shard).await.unwrap();
            while shard.log().stats().checkpoints == checkpoints {
                shard.backend().sleep(Duration::from_micros(10)).await;
            }
            done.set(true);
        }));
        let mut offset = 0;
        let mut longest = Duration::ZERO;
        while !is_done.get() {
            let asked = backend.now();
            let mut small = everywhere(offset % GROUPS, offset);
            small.offsets.truncate(1);
            coordinator(&first).request(small).await.unwrap();
            offset += 1;
            longest = longest.max(took(asked));
        }
        assert!(offset > 20, "the checkpoint must yield to commits: {offset}");
        assert!(longest * 10 < took(began), "{longest:?} of {:?}", took(began));
        for group in 0..GROUPS {
            coordinator(&first).request(everywhere(group, 2)).await.unwrap();
        }
    });
    world.crash(1);
    run(MemMachine::new(world, 2), |backend| async move {
        let [first, _] = start(&backend).await;
        for group in 0..GROUPS {
            check(&first, group, 2).await;
        }
    });
}

#[test]
fn a_commit_too_large_for_the_log_is_rejected_without_side_effects() {
    run(MemMachine::new(formatted(), 1), |backend| async move {
        let [first, _] = start(&backend).await;
        let mut large = everywhere(0, 0);
        large.offsets.truncate(2_000);
        large.offsets.iter_mut().for_each(|entry| entry.metadata = "m".repeat(4_000).into());
        assert_eq!(coordinator(&first).request(large).await.unwrap_err().code, Code::LimitReached);
        coordinator(&first).request(everywhere(0, 0)).await.unwrap();
        check(&first, 0, 0).await;
    });
}

/// A join like that of a Java consumer: two protocols, each with a hundred topic names.
fn reader_of_many_topics(member: &str) -> JoinGroup {
    let mut metadata = vec![0, 1, 0, 0, 0, 100];
    for topic in 0..100 {
        metadata.extend([0, 20]);
        metadata.extend(format!("department.topic-{topic:03}").into_bytes());
    }
    let protocol = |name: &str| Protocol { name: name.into(), metadata: Bytes::from(metadata.clone()) };
    JoinGroup {
        protocols: vec![protocol("range"), protocol("cooperative-sticky")],
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        ..consumer(member)
    }
}

#[test]
fn a_thousand_members_share_ten_thousand_partitions_and_continue_after_a_crash() {
    let world = formatted();
    let told = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let members = told.clone();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let [first, second] = start(&backend).await;
        let join = |shard: &Rc<Shard<MemBackend>>| {
            let shard = shard.clone();
            backend.spawn(async move { coordinator(&shard).request(reader_of_many_topics("")).await })
        };
        let joins: Vec<_> = (0..1_000).map(|number| join([&first, &second][number % 2])).collect();
        let mut joined = Vec::new();
        for join in joins {
            let JoinResponse::Joined(one) = join.await.unwrap() else { panic!("it has joined") };
            joined.push(one);
        }
        let syncs = joined.iter().map(|one| {
            let shard = first.clone();
            let one = one.clone();
            // The size of ten partitions' names and numbers.
            let share = Bytes::from(vec![7; 10 * 30]);
            let assignments = one.members.iter().map(|member| (member.member.to_string(), share.clone()));
            let request = SyncGroup {
                group: "a group/1".into(),
                generation: one.generation,
                member: one.member.to_string(),
                instance: None,
                protocol_type: None,
                protocol: None,
                assignments: assignments.collect(),
            };
            backend.spawn(async move { coordinator(&shard).request(request).await })
        });
        let syncs: Vec<_> = syncs.collect();
        for sync in syncs {
            let synced: Result<SyncResponse> = sync.await;
            assert_eq!(synced.unwrap().assignment.len(), 300);
        }
        *members.lock().unwrap() = joined;
    });
    world.crash(1);
    run(MemMachine::new(world, 2), move |backend| async move {
        let [first, _] = start(&backend).await;
        let joined = std::mem::take(&mut *told.lock().unwrap());
        assert_eq!(joined.len(), 1_000);
        for one in &joined {
            heartbeat(&first, one).await.unwrap();
        }
        let described =
            coordinator(&first).request(DescribeGroups { groups: vec!["a group/1".into()] }).await.unwrap();
        let group = described[0].as_ref().unwrap();
        assert_eq!((group.status, group.members.len()), (GroupStatus::Stable, 1_000));
        assert!(group.members.iter().all(|member| member.metadata.len() > 2_000));
    });
}
