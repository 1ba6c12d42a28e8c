//! Tests of memory use: no allocation per record on produce and push, and a bounded cache at any throughput.

use crate::common::*;
use flumen_io::mem::MemWorld;
use flumen_model::{Offset, RaftGroupId};
use flumen_wire::*;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

fn batch_of(records: usize) -> bytes::Bytes {
    let value = "v".repeat(16);
    batch(&vec![value.as_str(); records])
}

/// Counts the allocations of the whole simulated machine, including the client and I/O backend, while batches
/// are produced and pushed.
async fn allocations(
    connection: &Rc<NativeClient>,
    pushed: &Rc<NativeClient>,
    raft_group: RaftGroupId,
    records: usize,
    batches: u64,
) -> u64 {
    let batch = batch_of(records);
    // The frames are built before the count: the client's work is not the node's.
    let request = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch };
    for _ in 0..16 {
        connection.call(&request).await.unwrap();
        pushed.take_pushes().await;
    }
    let before = allocator::allocations();
    for _ in 0..batches {
        connection.call(&request).await.unwrap();
        pushed.take_pushes().await;
    }
    allocator::allocations() - before
}

#[test]
fn a_record_costs_no_allocation_on_produce_and_push_and_a_batch_a_small_number() {
    const BATCHES: u64 = 200;
    let counted: Arc<Mutex<Vec<u64>>> = Arc::default();
    let out = counted.clone();
    run_node(
        &MemWorld::new(),
        1,
        1,
        config(1),
        |machine| machine,
        move |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.create("orders", 1).await[0];
            let pushed = NativeClient::connect(&backend, 0).await;
            let subscribe =
                SubscribeRequest { group: raft_group, handle: 1, offset: Offset(0), credit_bytes: 1 << 20 };
            pushed.call(&subscribe).await.unwrap();
            for records in [1, 64] {
                let credit = CreditRequest { handle: 1, credit_bytes: 1 << 20 };
                let mut frame = bytes::BytesMut::new();
                encode_request(0, &credit, &mut frame).unwrap();
                pushed.send(frame.freeze()).await;
                let count = allocations(&connection, &pushed, raft_group, records, BATCHES).await;
                out.lock().unwrap().push(count);
            }
        },
    );
    let counted = counted.lock().unwrap().clone();
    let one = counted[0] / BATCHES;
    let many = counted[1] / BATCHES;
    println!(
        "allocations a batch, client and simulated host included: {one} of 1 record, {many} of 64 records"
    );
    // A batch of 64 records is a longer frame, which the simulated network brings in a few more pieces; an
    // allocation per record would cost 63 more.
    assert!(many <= one + 16, "63 more records in a batch cost {} more allocations", many - one);
    assert!(one > 0, "the node does not run on the thread that counts");
    assert!(one <= 120, "{one} allocations a batch");
}

#[test]
fn memory_stays_bounded_while_ten_times_the_cache_size_is_written() {
    run_node(
        &MemWorld::new(),
        2,
        1,
        config(1),
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let groups = connection.create("orders", 4).await;
            let cache = config(1).limits.cache_bytes as u64;
            let batch = batch_of(400);
            let mut sent = 0;
            let mut cached_max = 0;
            while sent < 10 * cache {
                for raft_group in &groups {
                    let request =
                        ProduceRequest { group: *raft_group, acks: Acks::Quorum, batch: batch.clone() };
                    connection.call(&request).await.unwrap();
                    sent += batch.len() as u64;
                }
                let status = connection.call(&StatusRequest {}).await.unwrap().json;
                let cached =
                    status.split("\"cached_bytes\":").nth(1).unwrap().split([',', '}']).next().unwrap();
                cached_max = cached_max.max(cached.parse::<u64>().unwrap());
            }
            // The bound: the cache, each partition's data before a segment flush, and one journal flush.
            let bound = cache + 4 * config(1).limits.segment_flush_bytes as u64 + 256 * 1024;
            assert!(cached_max <= bound, "{cached_max} bytes cached, {bound} allowed");
            for raft_group in groups {
                assert_eq!(
                    connection.read_all(raft_group, 0).await.unwrap().len() as u64,
                    sent / 4 / batch.len() as u64 * 400
                );
            }
        },
    );
}
