//! Tests of small native requests that ask for much: repeated names, and long pipelines whose replies are not
//! read. Each one caps the memory that the node allocates meanwhile.

use super::*;
use flumen_model::node::limits::Limits;

/// A node that lets a connection have as many requests in flight as in production.
fn with_long_pipelines() -> NodeConfig {
    let production = Limits::production();
    let limits = Limits {
        requests_in_flight_per_connection_max: production.requests_in_flight_per_connection_max,
        pushes_per_connection_max: production.pushes_per_connection_max,
        ..config(1).limits
    };
    NodeConfig { limits, ..config(1) }
}

/// Sends a request `count` times and reads nothing for a second; then expects every reply. Returns the peak
/// of memory.
async fn peak_of_pipeline(backend: &MemHost, count: usize, frame: &Bytes) -> isize {
    let raw = Rc::new(RawClient::handshaken(backend, 0).await);
    let frames = frame.repeat(count);
    let before = allocator::live_bytes();
    let sender = raw.clone();
    let sent = backend.spawn(async move { sender.send(frames).await.unwrap() });
    backend.sleep(SECOND).await;
    for _ in 0..count {
        assert_eq!(raw.frame().await.unwrap().unwrap().refusal(), None);
    }
    sent.await;
    allocator::peak_bytes() - before
}

/// Fills a partition with batches of 60 KB, so that its start is no longer in the cache.
async fn fill_beyond_cache(backend: &MemHost, raft_group: RaftGroupId) {
    let client = NativeClient::connect(backend, 0).await;
    for _ in 0..40 {
        client
            .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(60_000) })
            .await
            .unwrap();
    }
    // The simulated disk is in memory too: let the segment flusher finish.
    backend.sleep(3 * SECOND).await;
}

#[test]
fn metadata_describes_a_repeated_topic_once() {
    attack(40, |backend, _| async move {
        let client = NativeClient::connect(&backend, 0).await;
        client.create("w", 50).await;
        let topics = ["w", "orders"].repeat(20_000).into_iter().map(Into::into).collect();
        let before = allocator::live_bytes();
        let reply = client.call(&MetadataRequest { topics }).await;
        let peak = allocator::peak_bytes() - before;
        assert!(peak < 4 << 20, "{peak} bytes");
        let names: Vec<String> = reply.unwrap().topics.into_iter().map(|topic| topic.name).collect();
        assert_eq!(names, ["w", "orders"]);
        let described = client.call(&DescribeRequest { groups: client.groups("w").await.repeat(3) }).await;
        let described = described.unwrap().groups;
        assert!(described.len() == 150 && described.iter().all(|partition| partition.error.is_none()));
    });
}

#[test]
fn a_pipeline_of_requests_for_committed_offsets_builds_few_replies_at_once() {
    attack_with(with_long_pipelines(), 41, |backend, _| async move {
        let client = NativeClient::connect(&backend, 0).await;
        let position = |raft_group| OffsetCommit {
            group: raft_group,
            offset: Offset(0),
            leader_epoch: 0,
            metadata: "m".repeat(1_000),
        };
        let positions = client.create("wide", 30).await.into_iter().map(position).collect();
        client.call(&CommitOffsetsRequest { subscription: "s".into(), positions }).await.unwrap();
        let frame = request(0, &FetchOffsetsRequest { subscription: "s".into() });
        let peak = peak_of_pipeline(&backend, 500, &frame).await;
        assert!(peak < 4 << 20, "{peak} bytes");
    });
}

#[test]
fn a_pipeline_of_one_byte_fetches_reads_few_batches_at_once() {
    attack_with(with_long_pipelines(), 42, |backend, raft_group| async move {
        fill_beyond_cache(&backend, raft_group).await;
        let frame = request(
            0,
            &FetchRequest { group: raft_group, offset: Offset(0), bytes_max: 1, wait_ms: 0, bytes_min: 0 },
        );
        let peak = peak_of_pipeline(&backend, 300, &frame).await;
        assert!(peak < 6 << 20, "{peak} bytes");

        let raw = RawClient::handshaken(&backend, 0).await;
        let before = allocator::live_bytes();
        raw.send(frame.repeat(300)).await.unwrap();
        backend.sleep(SECOND).await;
        drop(raw);
        backend.sleep(SECOND).await;
        let peak = allocator::peak_bytes() - before;
        assert!(peak < 6 << 20, "{peak} bytes for the fetches of a closed connection");
    });
}

#[test]
fn long_polls_that_queue_on_one_connection_do_not_add_up_their_waits() {
    attack(43, |backend, raft_group| async move {
        let fetch =
            FetchRequest { group: raft_group, offset: Offset(0), bytes_max: 1, wait_ms: 2_000, bytes_min: 1 };
        let began = backend.now();
        peak_of_pipeline(&backend, 30, &request(0, &fetch)).await;
        assert!(backend.now().since(began) < 3 * SECOND);
    });
}

#[test]
fn large_requests_that_wait_are_not_all_read() {
    attack_with(with_long_pipelines(), 44, |backend, _| async move {
        let client = NativeClient::connect(&backend, 0).await;
        let settings = vec![("queue".into(), "true".into())];
        client.call(&CreateTopicRequest { name: "jobs".into(), partitions: 1, settings }).await.unwrap();
        let groups = client.groups("jobs").await.repeat(10_000);
        let take = AcquireRequest { groups, worker: 1, records_max: 1, bytes_max: 1, wait_ms: 60_000 };
        let mut frames = BytesMut::new();
        encode_opening(0, &HelloRequest::following("test", None), &mut frames).unwrap();
        frames.extend_from_slice(&request(0, &take).repeat(100));
        let raw = RawClient::connect(&backend).await;
        let before = allocator::live_bytes();
        assert!(!raw.send_within(frames.freeze(), 3 * SECOND).await, "all requests were read");
        let peak = allocator::peak_bytes() - before;
        assert!(peak < 4 << 20, "{peak} bytes");
    });
}

#[test]
fn subscriptions_with_one_byte_of_credit_read_few_batches_at_once() {
    attack_with(with_long_pipelines(), 45, |backend, raft_group| async move {
        fill_beyond_cache(&backend, raft_group).await;
        let subscribe = |handle| {
            request(0, &SubscribeRequest { group: raft_group, handle, offset: Offset(0), credit_bytes: 1 })
        };
        let frames: Vec<Bytes> = (0..300).map(subscribe).collect();
        let raw = RawClient::handshaken(&backend, 0).await;
        let before = allocator::live_bytes();
        raw.send(frames.concat()).await.unwrap();
        backend.sleep(3 * SECOND).await;
        let peak = allocator::peak_bytes() - before;
        assert!(peak < 6 << 20, "{peak} bytes");
    });
}

#[test]
fn producers_that_go_silent_within_a_frame_delay_no_other() {
    attack(46, |backend, raft_group| async move {
        let frame =
            request(0, &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(1_000_000) });
        let mut silent = Vec::new();
        for _ in 0..55 {
            silent.push(RawClient::handshaken(&backend, 0).await);
            silent.last().unwrap().send(frame.slice(..100)).await.unwrap();
        }
        backend.sleep(SECOND).await;
        let client = NativeClient::connect(&backend, 0).await;
        let began = backend.now();
        client
            .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(500_000) })
            .await
            .unwrap();
        assert!(backend.now().since(began) < SECOND);
    });
}
