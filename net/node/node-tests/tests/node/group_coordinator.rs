//! Tests of consumer groups on whole shards of a simulated machine: every response to a member still holds
//! after a crash at any moment.

mod apply_metadata;
mod before_metadata;
mod common;
mod large;
mod retention;

use common::*;
use flumen_engine::groups::*;
use flumen_io::mem::{MemBackend, MemMachine};
use flumen_model::{Code, PartitionNumber, Result, TopicId};
use std::sync::{Arc, Mutex};
use uuid::Uuid;

/// The responses that the member received before the crash.
#[derive(Clone, Default)]
struct SeedOnPanic {
    member: Option<Joined>,
    /// The newest generation that was requested; it may be durable without a response.
    asked: i32,
    committed: Option<u64>,
    /// The last offset sent, which may be durable.
    sent: u64,
}

#[test]
fn a_member_continues_after_a_crash_at_any_moment_and_keeps_its_commits() {
    let mut went_on = 0;
    for seed in 0..12_u64 {
        let world = formatted();
        let told: Arc<Mutex<SeedOnPanic>> = Arc::default();
        for round in 0..4 {
            let ledger = told.clone();
            let client = move |backend: MemBackend| async move {
                // The second connection also sends to shard 0, as on a real node.
                let [first, second] = start(&backend).await;
                let before = ledger.lock().unwrap().clone();
                let offset = committed(&first).await;
                assert!(offset >= before.committed, "an acked commit is lost: {offset:?}");
                assert!(offset.is_none_or(|offset| offset <= before.sent), "this offset was never sent");
                let mut member = before.member.clone();
                if let Some(joined) = &before.member {
                    match heartbeat(&second, joined).await {
                        Ok(()) => {
                            assert_eq!(sync(&second, joined).await.unwrap(), joined.generation.to_string())
                        }
                        Err(error) => {
                            assert_eq!(error.code, Code::IllegalGeneration, "{error}");
                            assert!(before.asked > joined.generation, "a restart must not cause a rebalance");
                            member = None;
                        }
                    }
                }
                for number in before.sent + 1..u64::MAX {
                    if member.is_none() || number % 5 == 0 {
                        let id = before.member.as_ref().map_or("", |joined| &joined.member);
                        let joined =
                            join(&second, member.as_ref().map_or(id, |joined| &joined.member)).await.unwrap();
                        ledger.lock().unwrap().asked = joined.generation;
                        sync(&second, &joined).await.unwrap();
                        ledger.lock().unwrap().member = Some(joined.clone());
                        member = Some(joined);
                    }
                    ledger.lock().unwrap().sent = number;
                    commit(&second, member.as_ref().unwrap(), number).await.unwrap();
                    ledger.lock().unwrap().committed = Some(number);
                }
            };
            let polls = 400 + (seed * 977 + round * 1_301) % 3_000;
            run(MemMachine::new(world.clone(), seed * 31 + round).stop_after_polls(polls), client);
            world.crash(seed * 17 + round);
            went_on +=
                u32::from(told.lock().unwrap().member.as_ref().is_some_and(|joined| joined.generation > 1));
        }
    }
    assert!(went_on > 20, "most rounds come as far as a second generation: {went_on}");
}

#[test]
fn a_group_and_its_offsets_can_be_deleted_once_it_is_empty() {
    run(MemMachine::new(formatted(), 3), |backend| async move {
        let [first, second] = start(&backend).await;
        let names = || vec!["a group/1".to_string(), "nobody".into()];
        let delete = || coordinator(&second).request(DeleteGroups { groups: names() });
        let codes = |answers: Vec<Result<()>>| {
            answers.into_iter().map(|answer| answer.err().map(|e| e.code)).collect::<Vec<_>>()
        };
        let joined = join(&first, "").await.unwrap();
        sync(&first, &joined).await.unwrap();
        commit(&first, &joined, 9).await.unwrap();
        assert_eq!(codes(delete().await.unwrap()), [Some(Code::GroupNotEmpty), Some(Code::UnknownGroup)]);
        let leave = vec![LeavingMember { member: joined.member.to_string(), instance: None }];
        let left = coordinator(&second)
            .request(LeaveGroup { group: "a group/1".into(), members: leave })
            .await
            .unwrap();
        assert_eq!(left, [Ok(())]);
        let forget = |group: &str, partitions: &[u32]| DeleteOffsets {
            group: group.into(),
            topics: vec![TopicOffsets {
                topic: TopicId(Uuid::from_u128(1)),
                name: "orders".into(),
                partitions: partitions.iter().copied().map(PartitionNumber).collect(),
            }],
        };
        assert_eq!(
            coordinator(&first).request(forget("nobody", &[3])).await.unwrap_err().code,
            Code::UnknownGroup
        );
        for others in [&[][..], &[2, 4]] {
            assert_eq!(coordinator(&first).request(forget("a group/1", others)).await.unwrap(), [Ok(())]);
            assert_eq!(committed(&first).await, Some(9), "its partition was not named");
        }
        assert_eq!(coordinator(&first).request(forget("a group/1", &[3])).await.unwrap(), [Ok(())]);
        assert_eq!(committed(&first).await, None);
        assert_eq!(codes(delete().await.unwrap()), [None, Some(Code::UnknownGroup)]);
        assert_eq!(coordinator(&second).request(ListGroups).await.unwrap(), []);
        first.close();
        assert_eq!(coordinator(&first).request(ListGroups).await.unwrap_err().code, Code::NotReady);
    });
}
