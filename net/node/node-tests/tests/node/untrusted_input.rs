//! Tests of untrusted input. It must cost bounded memory and get a descriptive error, and other clients must
//! be served normally.

mod amplification;
mod batches;
mod compressed;
mod connections;
mod protocol_errors;

use crate::common::raw::*;
use crate::common::*;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_io::mem::MemWorld;
use flumen_io::rng::Rng;
use flumen_io::{IoBackend, Stream};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::limits::{COLD_REQUEST_BYTES_MAX, FRAME_BYTES_MAX, HELLO_BYTES_MAX};
use flumen_model::{Code, Offset, RaftGroupId, UnixMillis};
use flumen_node::NodeConfig;
use flumen_wire::*;
use std::cell::Cell;
use std::future::Future;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Makes a livelock fail instead of hang.
const POLLS_MAX: u64 = 30_000_000;

/// Runs a misbehaving client against a node with the topic `orders`. A bystander appends every second and
/// must be served each time, and afterwards a new client must be served normally.
fn attack<F: Future<Output = ()> + 'static>(
    seed: u64,
    attack: impl FnOnce(MemHost, RaftGroupId) -> F + Send + 'static,
) {
    attack_with(config(1), seed, attack);
}

/// [`attack`] on a node with another configuration.
fn attack_with<F: Future<Output = ()> + 'static>(
    config: NodeConfig,
    seed: u64,
    attack: impl FnOnce(MemHost, RaftGroupId) -> F + Send + 'static,
) {
    let seen = run_node(
        &MemWorld::new(),
        seed,
        1,
        config,
        |machine| machine.poll_budget(POLLS_MAX),
        |backend| async move {
            let bystander = NativeClient::connect(&backend, 0).await;
            for name in ["orders", "witness", "bystander"] {
                let settings = vec![("retention.ms".to_string(), "-1".to_string())];
                bystander
                    .call(&CreateTopicRequest { name: name.into(), partitions: 1, settings })
                    .await
                    .unwrap();
            }
            let raft_group = bystander.groups("orders").await[0];
            let over = Rc::new(Cell::new(false));
            let beside = backend.spawn(run_bystander(backend.clone(), bystander, over.clone()));
            attack(backend.clone(), raft_group).await;
            over.set(true);
            beside.await;
            full_service(&NativeClient::connect(&backend, 0).await).await;
        },
    );
    assert_eq!(seen.failed.get(), None, "the node lives");
}

/// Appends once a second and expects a timely ack, until `over` is set.
async fn run_bystander(backend: MemHost, connection: Rc<NativeClient>, over: Rc<Cell<bool>>) {
    let raft_group = connection.groups("bystander").await[0];
    let mut next = 0;
    while !over.get() {
        let began = backend.now();
        assert_eq!(connection.produce(raft_group, &["still here"]).await, Ok(Offset(next)));
        assert!(backend.now().since(began) < SECOND, "the bystander waited {:?}", backend.now().since(began));
        next += 1;
        backend.sleep(SECOND).await;
    }
    assert_eq!(connection.read_all(raft_group, 0).await.unwrap().len() as u64, next);
}

/// Checks produce, fetch, push and the control requests.
async fn full_service(connection: &Rc<NativeClient>) {
    let raft_group = connection.groups("witness").await[0];
    let at = connection.produce(raft_group, &["a", "b"]).await.unwrap();
    let read = connection.read_all(raft_group, at.0).await.unwrap();
    assert_eq!(read, [(at.0, "a".to_string()), (at.0 + 1, "b".to_string())]);
    connection
        .call(&SubscribeRequest { group: raft_group, handle: 77, offset: at, credit_bytes: 1000 })
        .await
        .unwrap();
    let pushed: usize = connection
        .take_pushes()
        .await
        .iter()
        .map(|(_, body)| values_of(&Push::get(body).unwrap().batches).len())
        .sum();
    assert_eq!(pushed, 2);
    connection.call(&UnsubscribeRequest { handle: 77 }).await.unwrap();
    connection.call(&InitProducerRequest {}).await.unwrap();
    assert!(connection.call(&StatusRequest {}).await.unwrap().json.contains("\"shard\":0"));
}

/// Waits until the node's memory use is back near `before`.
async fn assert_memory_released(backend: &MemHost, before: isize, slack: isize) {
    for _ in 0..120 {
        backend.sleep(SECOND).await;
        if allocator::live_bytes() - before <= slack {
            return;
        }
    }
    panic!("{} bytes stay behind", allocator::live_bytes() - before);
}

fn filler(bytes: usize) -> Bytes {
    let value = "x".repeat(bytes);
    batch(&[&value])
}

/// A valid frame that may then be mutated: bits flipped, truncated, extended, or replaced by noise.
fn mutated_frame(rng: &mut Rng, raft_group: RaftGroupId) -> Bytes {
    let raft_group = if rng.below(4) == 0 { RaftGroupId(rng.below(16)) } else { raft_group };
    let offset = Offset(if rng.below(4) == 0 { rng.next_u64() } else { rng.below(4) });
    let handle = rng.below(4) as u32;
    let correlation = rng.next_u64() as u32;
    let small = rng.below(2_000) as u32;
    let valid = match rng.below(14) {
        0 => request(
            correlation,
            &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch(&["fuzz", "fuzz"]) },
        ),
        1 => request(
            correlation,
            &ProduceRequest { group: raft_group, acks: Acks::None, batch: filler(small as usize) },
        ),
        2 => request(
            correlation,
            &FetchRequest { group: raft_group, offset, bytes_max: small, wait_ms: small, bytes_min: 1 },
        ),
        3 => {
            request(correlation, &SubscribeRequest { group: raft_group, handle, offset, credit_bytes: small })
        }
        4 => request(correlation, &CreditRequest { handle, credit_bytes: rng.next_u64() as u32 }),
        5 => request(correlation, &UnsubscribeRequest { handle }),
        6 => request(
            correlation,
            &ListOffsetsRequest {
                group: raft_group,
                of: OffsetOf::Time(UnixMillis(rng.below(2_000) as i64)),
            },
        ),
        7 => request(correlation, &DescribeRequest { groups: vec![raft_group; 3] }),
        8 => request(correlation, &MetadataRequest { topics: vec!["orders".into(), "none".into()] }),
        9 => request(
            correlation,
            &CommitOffsetsRequest {
                subscription: format!("s{}", rng.below(40)),
                positions: vec![OffsetCommit {
                    group: raft_group,
                    offset,
                    leader_epoch: 0,
                    metadata: "m".into(),
                }],
            },
        ),
        10 => request(correlation, &FetchOffsetsRequest { subscription: format!("s{}", rng.below(40)) }),
        11 => request(
            correlation,
            &CreateTopicRequest {
                name: format!("fuzz{}", rng.below(5)),
                partitions: rng.below(4) as u32,
                settings: vec![("retention.ms".into(), rng.below(100).to_string())],
            },
        ),
        12 => request(correlation, &DeleteTopicRequest { name: format!("fuzz{}", rng.below(5)) }),
        _ => request(correlation, &TrimRequest { group: raft_group, before_offset: offset }),
    };
    let mut bytes = valid.to_vec();
    match rng.below(8) {
        0 => {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes.truncate(at);
        }
        1 => (0..rng.below(64)).for_each(|_| bytes.push(rng.next_u64() as u8)),
        2 => bytes.iter_mut().skip(16).for_each(|byte| *byte = rng.next_u64() as u8),
        3 => bytes.iter_mut().for_each(|byte| *byte = rng.next_u64() as u8),
        4 | 5 => {
            for _ in 0..1 + rng.below(4) {
                let at = rng.below(bytes.len() as u64) as usize;
                bytes[at] ^= 1 << rng.below(8);
            }
        }
        _ => {}
    }
    bytes.into()
}

#[test]
fn random_frames_on_one_connection_never_harm_another() {
    let seeds = std::env::var("FLUMEN_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(8);
    for seed in 0..seeds {
        println!("seed {seed}");
        attack(1000 + seed, move |backend, raft_group| async move {
            let mut rng = Rng::new(seed);
            let witness = NativeClient::connect(&backend, 0).await;
            let own = witness.create("own", 1).await[0];
            let before = allocator::live_bytes();
            for round in 0..25_u64 {
                let mut raw = RawClient::connect(&backend).await;
                if rng.below(10) > 0 {
                    raw = RawClient::handshaken(&backend, 0).await;
                }
                let mut all = BytesMut::new();
                for _ in 0..rng.below(40) {
                    all.put(mutated_frame(&mut rng, raft_group));
                }
                let sent = raw.send_within(all.freeze(), SECOND).await;
                let value = format!("round {round}");
                assert_eq!(witness.produce(own, &[&value]).await, Ok(Offset(round)), "seed {seed}");
                if sent && rng.below(2) == 0 {
                    // Some clients stay and read the responses.
                    let _ = flumen_io::local::timeout(&backend, SECOND, async {
                        while let Ok(Some(_)) = raw.frame().await {}
                    })
                    .await;
                }
            }
            assert_eq!(witness.read_all(own, 0).await.unwrap().len(), 25);
            let held = allocator::peak_bytes() - before;
            assert!(held < 32 << 20, "{held} bytes, seed {seed}");
        });
    }
}
