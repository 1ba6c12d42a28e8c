//! Tests of a queue's in-flight window, which counts only unfinished records.

use super::*;
use flumen_model::node::limits::SHARE_WINDOW_RECORDS as WINDOW;

/// Acquires all available records, and returns their number.
async fn drain(worker: &Worker, verdict: AcknowledgeType) -> u64 {
    let mut count = 0;
    while let Some(range) = worker.acquire(3000, 100).await.lent.pop() {
        worker.acknowledge(range.first.0, range.end.0, verdict).await.unwrap();
        count += range.end.0 - range.first.0;
    }
    count
}

async fn produce_two_windows(backend: &MemHost, queue: (RaftGroupId, u16)) {
    for _ in 0..4 {
        produce_at(backend, queue, 1000, Compression::None, &vec![&b"job"[..]; WINDOW as usize / 2])
            .await
            .unwrap();
    }
}

#[test]
fn an_unfinished_job_takes_one_place_in_the_window_also_after_a_restart() {
    let world = MemWorld::new();
    on_a_node(&world, |backend| async move {
        let queue = queue(&backend, &[], 1).await;
        let slow = Worker::new(&backend, queue, 1).await;
        let worker = Worker::new(&backend, queue, 2).await;
        assert_eq!(slow.acquire_one(0).await, Some((0, 1)));
        produce_two_windows(&backend, queue).await;
        assert_eq!(drain(&worker, AcknowledgeType::Accept).await, 2 * WINDOW);
    });
    on_a_node(&world, |backend| async move {
        let queue = place(&*NativeClient::connect(&backend, 0).await, "jobs").await;
        let worker = Worker::new(&backend, queue, 1).await;
        assert_eq!(worker.acquire_one(1000).await, Some((0, 2)));
        produce_two_windows(&backend, queue).await;
        assert_eq!(
            drain(&worker, AcknowledgeType::Renew).await,
            WINDOW - 1,
            "the window still bounds unfinished jobs"
        );
        assert_eq!(stats(&backend, queue.0).await.first, Offset(0));
        worker.acknowledge(0, 1, AcknowledgeType::Accept).await.unwrap();
        assert_eq!(drain(&worker, AcknowledgeType::Renew).await, 1);
    });
}
