//! Tests of the router's guarantees: requests keep their order, each gets its own response, and every call
//! completes.

mod node;
mod other_nodes;

use crate::common::log;
use bytes::BytesMut;
use flumen_engine::Acks;
use flumen_fetch::{CoreFetches, FetchBounds, WatchedFetches};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::{CoreFaults, Faults, MemWorld, Rate};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{Code, Offset, ProducerId, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_rpc::{
    Append, CONTROLLER, CreateTopic, FetchPart, FetchSource, FetchedPart, LeaderEpochs, OffsetsByTime,
};
use node::{CoreMessage, Node, run};
use std::future::Future;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// More than a channel holds.
const REQUESTS: u64 = 1_000;
/// No startup delay.
const PROMPT: Duration = Duration::ZERO;

/// A world in which messages between cores are often delayed.
fn late_messages() -> MemWorld {
    let world = MemWorld::new();
    let late_message = Rate::per_million(200_000);
    let cores = CoreFaults { late_message, late_message_max: SECOND / 20, ..CoreFaults::default() };
    world.set_faults(Faults { cores, ..Faults::default() });
    world
}

fn batch() -> BytesMut {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
    builder.append(UnixMillis(1_000), None, Some(b"value"), &[]).unwrap();
    BytesMut::from(&builder.finish()[..])
}

/// Creates a topic with a partition on each core, and returns their shards and Raft groups.
async fn create(node: &Node, partitions: u32) -> Vec<(ShardId, RaftGroupId)> {
    node.lead().await;
    let wanted = CreateTopic {
        name: "t".into(),
        partitions,
        replicas: -1,
        settings: Vec::new(),
        validate_only: false,
    };
    node.router.call(CONTROLLER, wanted).await.unwrap();
    let first = RaftGroupId::FIRST_DATA.0;
    let mut homes = Vec::new();
    for raft_group in (first..first + u64::from(partitions)).map(RaftGroupId) {
        for shard in (0..partitions as u16).map(ShardId) {
            if epoch(node, shard, raft_group).await.is_ok() {
                homes.push((shard, raft_group));
            }
        }
    }
    assert_eq!(homes.len(), partitions as usize);
    homes.sort();
    homes
}

/// Requests the leader epoch of one partition. The error for an unknown partition names its Raft group.
fn epoch(node: &Node, shard: ShardId, raft_group: RaftGroupId) -> impl Future<Output = Result<u32>> + use<> {
    let call = node.router.call(shard, LeaderEpochs(vec![raft_group]));
    async move { call.await?.remove(0) }
}

fn append(
    node: &Node,
    (shard, raft_group): (ShardId, RaftGroupId),
) -> impl Future<Output = Result<Offset>> + use<> {
    let call = node
        .router
        .call(shard, Append { batches: vec![(raft_group, batch())], acks: Acks::Quorum, received: None });
    async move { call.await?.results.remove(0).map(|appended| appended.base_offset) }
}

/// Fetches partitions from offset 0.
async fn fetch(
    node: &Node,
    bytes_min: usize,
    wait: Duration,
    homes: &[(ShardId, RaftGroupId)],
) -> Vec<Result<FetchedPart>> {
    let part = |raft_group| FetchPart {
        raft_group,
        leader_epoch: None,
        offset: Offset(0),
        bytes_max: 1 << 20,
        source: FetchSource::Leader,
    };
    let bounds = FetchBounds {
        bytes_max: 1 << 20,
        bytes_min,
        wait,
        was_refused: false,
        isolation: Default::default(),
    };
    let mut watched = WatchedFetches::new(&CoreFetches::new(&node.router));
    (0..).zip(homes).for_each(|(key, (shard, raft_group))| watched.set(key, *shard, part(*raft_group)));
    let mut reads = watched.fetch(bounds, |key| key as u64).await;
    reads.sort_by_key(|read| read.key);
    reads.into_iter().map(|read| read.result).collect()
}

#[test]
fn appends_to_one_shard_keep_the_order_of_the_calls() {
    for seed in 0..3 {
        run((seed, 3, PROMPT), &late_messages(), |node| async move {
            let homes = create(&node, 3).await;
            let call: Vec<_> = (0..300).map(|n| append(&node, homes[n % 3])).collect();
            for (n, call) in call.into_iter().enumerate() {
                assert_eq!(call.await.unwrap(), Offset(n as u64 / 3));
            }
        });
    }
}

#[test]
fn the_response_to_a_dropped_call_completes_no_other_call() {
    run((1, 2, PROMPT), &late_messages(), |node| async move {
        let homes = create(&node, 2).await;
        for round in 0..100 {
            drop(append(&node, homes[1]));
            let unknown = RaftGroupId(1_000 + round);
            let refused = epoch(&node, homes[1].0, unknown).await.unwrap_err();
            assert!(refused.message.contains(&unknown.to_string()), "{refused}");
        }
        assert_eq!(append(&node, homes[1]).await.unwrap(), Offset(100), "all dropped appends were executed");
    });
}

#[test]
fn a_stalled_core_does_not_block_the_others() {
    run((1, 3, 10 * SECOND), &MemWorld::new(), |node| async move {
        let began = node.backend.now();
        let late: Vec<_> = (0..REQUESTS).map(|n| epoch(&node, ShardId(2), RaftGroupId(1_000 + n))).collect();
        while epoch(&node, ShardId(1), RaftGroupId(1)).await.unwrap_err().code == Code::NotReady {
            node.backend.sleep(SECOND / 10).await;
        }
        for shard in [0, 1] {
            assert_eq!(
                epoch(&node, ShardId(shard), RaftGroupId(1)).await.unwrap_err().code,
                Code::UnknownTopic
            );
        }
        assert!(node.backend.now().since(began) < 5 * SECOND);
        for late in late {
            assert_eq!(
                late.await.unwrap_err().code,
                Code::NotReady,
                "the request arrived before the shard was open"
            );
        }
        assert!(node.backend.now().since(began) >= 9 * SECOND);
    });
}

#[test]
fn cores_that_overfill_each_others_channels_get_all_responses() {
    run((1, 2, PROMPT), &late_messages(), |node| async move {
        create(&node, 2).await;
        node.channels.send(1, CoreMessage::Request(REQUESTS));
        node.request_unknown_partitions(ShardId(1), REQUESTS).await;
    });
}

#[test]
fn calls_to_a_stopping_core_fail() {
    for seed in 0..3 {
        run((seed, 3, PROMPT), &late_messages(), |node| async move {
            let homes = create(&node, 3).await;
            let began = node.backend.now();
            let stop = async {
                node.backend.sleep(SECOND).await;
                node.channels.send(1, CoreMessage::Stop);
            };
            // The stopping core may still return an empty result.
            let (fetched, ()) = join2(fetch(&node, 1, 60 * SECOND, &homes[1..2]), stop).await;
            match &fetched[0] {
                Ok(part) => assert!(part.records.is_empty()),
                Err(error) => assert_eq!(error.code, Code::Closed),
            }
            while append(&node, homes[1]).await.is_ok() {}
            assert_eq!(append(&node, homes[1]).await.unwrap_err().code, Code::Closed);
            assert!(node.backend.now().since(began) < 5 * SECOND);
            assert_eq!(append(&node, homes[2]).await.unwrap(), Offset(0), "the other cores keep serving");
        });
    }
}

#[test]
fn calls_to_a_core_that_vanishes_fail() {
    run((1, 3, PROMPT), &MemWorld::new(), |node| async move {
        let homes = create(&node, 3).await;
        let vanish = async {
            node.backend.sleep(SECOND).await;
            node.channels.send(2, CoreMessage::Vanish);
        };
        let (fetched, ()) = join2(fetch(&node, 1, 60 * SECOND, &homes[2..]), vanish).await;
        assert_eq!(fetched[0].as_ref().unwrap_err().code, Code::Closed);
        assert_eq!(append(&node, homes[2]).await.unwrap_err().code, Code::Closed);
    });
}

#[test]
fn a_multi_shard_fetch_completes_when_the_total_is_enough() {
    for seed in 0..3 {
        run((seed, 3, PROMPT), &late_messages(), |node| async move {
            let homes = create(&node, 3).await;
            let began = node.backend.now();
            let bytes = batch().len();
            let write = async {
                for home in &homes {
                    node.backend.sleep(SECOND).await;
                    append(&node, *home).await.unwrap();
                }
            };
            let waits = async {
                let fetched = fetch(&node, 2 * bytes, 60 * SECOND, &homes).await;
                (fetched, node.backend.now().since(began))
            };
            let ((fetched, took), ()) = join2(waits, write).await;
            let found = fetched.into_iter().map(|part| part.unwrap().records.len());
            assert_eq!(found.collect::<Vec<_>>(), [1, 1, 0]);
            assert!((2 * SECOND..3 * SECOND).contains(&took), "{took:?}");
        });
    }
}

#[test]
fn a_stale_leader_epoch_is_fenced_and_a_future_one_is_unknown() {
    run((1, 2, PROMPT), &MemWorld::new(), |node| async move {
        for (shard, raft_group) in create(&node, 2).await {
            let ours = epoch(&node, shard, raft_group).await.unwrap();
            let known = [None, Some(ours), Some(ours - 1), Some(ours + 1)];
            let call = OffsetsByTime(known.map(|epoch| (raft_group, epoch, -1)).to_vec(), Default::default());
            let responses = node.router.call(shard, call).await.unwrap();
            // FENCED_LEADER_EPOCH and UNKNOWN_LEADER_EPOCH, whatever the API.
            let numbers: Vec<_> =
                responses.into_iter().map(|one| one.err().map(|e| e.code.kafka_on(1))).collect();
            assert_eq!(numbers, [None, None, Some(74), Some(75)]);
        }
    });
}

#[test]
fn a_shard_without_the_replica_reports_no_sequence_error() {
    log::capture();
    run((0, 2, PROMPT), &MemWorld::new(), |node| async move {
        let homes = create(&node, 2).await;
        let (other_shard, raft_group) = (homes[1].0, homes[0].1);
        let mut codes = Vec::new();
        for base_sequence in [0, 1] {
            let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
            builder.set_sequence(Sequence { producer_id: ProducerId(7), producer_epoch: 0, base_sequence });
            builder.append(UnixMillis(1_000), None, Some(b"value"), &[]).unwrap();
            let batches = vec![(raft_group, BytesMut::from(&builder.finish()[..]))];
            let done =
                node.router.call(other_shard, Append { batches, acks: Acks::Quorum, received: None }).await;
            codes.push(done.unwrap().results.remove(0).unwrap_err().code);
        }
        assert_eq!(codes, [Code::WrongShard; 2]);
    });
    let situation = "a batch follows a rejected one on a shard without the replica";
    assert!(log::take().iter().any(|line| line.get("message") == situation));
}
