//! Tests that the cost and the size of a fetch do not depend on the number of shards. Each shard has a core.

use super::*;
use std::cell::Cell;
use std::sync::mpsc::channel;

const PARTITIONS: usize = 256;
/// A multiple of the periods of the node's background tasks, so that they cost the same in every window.
const WINDOW: Duration = Duration::from_secs(30);
/// They fill most of a window.
const RECORDS: usize = 10 * PARTITIONS;

fn on_shards<T: Send + 'static>(
    shards: u16,
    client: impl AsyncFnOnce(&MemHost, Client, Client) -> T + Send + 'static,
) -> T {
    let limits = Limits {
        partitions_per_shard_max: 256,
        // The stall recorder's timer costs an active shard 40 wake-ups a second, at any record rate.
        stall_threshold_ms: 0,
        reply_bytes_per_connection_max: 1 << 20,
        ..Limits::small()
    };
    let config = NodeConfig {
        limits,
        kafka: Some(listening(KAFKA.parse().unwrap(), PARTITIONS as u32)),
        ..config(shards)
    };
    let world = MemWorld::new();
    let (sender, result) = channel();
    run_node(
        &world,
        1,
        shards.into(),
        config,
        |machine| machine,
        move |backend| async move {
            let producer = Client::connect(&backend, PARTITIONS).await;
            let consumer = Client::connect(&backend, PARTITIONS).await;
            sender.send(client(&backend, producer, consumer).await).unwrap();
        },
    );
    world.release_memory();
    result.recv().unwrap()
}

/// Fetches all partitions once, and returns the number of records.
async fn poll(consumer: &Client, offsets: &mut [(i32, i64)]) -> usize {
    let fetched =
        consumer.fetch(FetchOptions { wait_ms: 60_000, ..FetchOptions::default() }, offsets, &[]).await;
    fetched.served().into_iter().for_each(|next| offsets[next.0 as usize] = next);
    fetched.parts.iter().map(|part| part.values.len()).sum()
}

fn from_the_start() -> Vec<(i32, i64)> {
    (0..PARTITIONS as i32).map(|number| (number, 0)).collect()
}

/// The messages between cores and the task wake-ups per record at 100 records/s, without those of an idle
/// node.
fn cost_per_record(shards: u16) -> [f64; 2] {
    on_shards(shards, async move |backend, producer, consumer| {
        let mut offsets = from_the_start();
        let count = Cell::new([0; 2]);
        let lap = || {
            let before = count.replace(backend.messages_and_wake_ups());
            [0, 1].map(|at| (count.get()[at] - before[at]) as f64 / RECORDS as f64)
        };
        let mut round = async || {
            let began = backend.now();
            for partition in (0..PARTITIONS as i32).cycle().take(RECORDS) {
                let produce = async {
                    backend.sleep(SECOND / 100).await;
                    producer.produce(partition, "record").await;
                };
                assert_eq!(join2(poll(&consumer, &mut offsets), produce).await.0, 1);
            }
            backend.sleep(WINDOW - backend.now().since(began)).await;
            lap()
        };
        round().await;
        let busy = round().await;
        backend.sleep(WINDOW).await;
        let idle = lap();
        let [messages, wake_ups] = [0, 1].map(|at| busy[at] - idle[at]);
        println!("{shards} shards: {messages:.2} messages and {wake_ups:.1} wake-ups per record");
        [messages, wake_ups]
    })
}

fn assert_constant_cost(counts: &[u16]) {
    let costs = Vec::from_iter(counts.iter().map(|shards| (f64::from(*shards), cost_per_record(*shards))));
    for (shards, [messages, wake_ups]) in &costs {
        // An append and its ack, a change report, a read and its result; none on the connection's own core.
        assert!(*messages <= 5.1 * (shards - 1.0) / shards && *wake_ups <= 1.5 * costs[0].1[1], "{costs:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_record_costs_five_messages_between_cores() {
    assert_constant_cost(&[2, 8]);
}

#[test]
#[ignore = "the journals of 64 shards take 4 GiB of memory"]
fn cost_per_record_up_to_64_shards() {
    assert_constant_cost(&[2, 8, 64]);
}

#[test]
fn a_lagging_partition_gets_half_of_the_response_and_starves_no_other() {
    on_shards(8, async |_, producer, consumer| {
        for _ in 0..100 {
            producer.produce(3, &value(10_000)).await;
        }
        let mut offsets = from_the_start();
        poll(&consumer, &mut offsets).await;
        for partition in 4..11 {
            producer.produce(partition, "new").await;
        }
        assert!(poll(&consumer, &mut offsets).await >= 50 + 7);
        assert!(offsets[4..11].iter().all(|(_, next)| *next == 1));
    });
}

#[test]
fn a_consumer_misses_nothing_after_a_pause_or_a_seek_and_costs_nothing_meanwhile() {
    on_shards(2, async |backend, producer, consumer| {
        let mut offsets = from_the_start();
        producer.produce(0, "first").await;
        assert_eq!(poll(&consumer, &mut offsets).await, 1);
        let before = backend.messages_and_wake_ups()[0];
        for partition in [1, 254].repeat(50) {
            producer.produce(partition, "while it is busy").await;
        }
        assert!(backend.messages_and_wake_ups()[0] - before < 110, "a change is reported once");
        assert_eq!(poll(&consumer, &mut offsets[..4]).await, 50);
        assert_eq!(poll(&consumer, &mut offsets).await, 50);
        offsets[0].1 = 0;
        assert_eq!(poll(&consumer, &mut offsets).await, 1);
    });
}
