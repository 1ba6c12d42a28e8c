//! Tests of workers at a queue whose records are deleted or lost, and of the size limit of a queue whose log
//! start moves.

use super::*;
use crate::common::position_of;
use flumen_io::mem::MemMachine;
use flumen_simulated_node::accept_loss;

async fn trim(backend: &MemHost, (raft_group, shard): (RaftGroupId, u16), before: u64) {
    NativeClient::connect(backend, shard)
        .await
        .call(&TrimRequest { group: raft_group, before_offset: Offset(before) })
        .await
        .unwrap();
}

#[test]
fn acquired_and_released_records_can_be_deleted_without_disturbing_their_worker() {
    on_a_node(&MemWorld::new(), |backend| async move {
        let queue = queue(&backend, &[], 5).await;
        let worker = Worker::new(&backend, queue, 1).await;
        assert_eq!(worker.acquire(4, 0).await.lent[0].end, Offset(4));
        worker.acknowledge(0, 1, AcknowledgeType::Release(Some(60_000))).await.unwrap();
        trim(&backend, queue, 4).await;
        let counts = stats(&backend, queue.0).await;
        assert_eq!((counts.ready, counts.lent, counts.waiting), (1, 0, 0));
        for (offset, verdict) in
            [(1, AcknowledgeType::Renew), (2, AcknowledgeType::Reject), (3, AcknowledgeType::Accept)]
        {
            worker.acknowledge(offset, offset + 1, verdict).await.unwrap();
        }
        assert_eq!(
            (worker.acquire_one(0).await, worker.acquire_one(40_000).await),
            (Some((4, 1)), Some((4, 2)))
        );
        assert_eq!(stats(&backend, queue.0).await.dead, 0);
    });
}

#[test]
fn a_delay_still_applies_when_the_log_start_moves_into_its_batch() {
    let world = MemWorld::new();
    on_a_node(&world, |backend| async move {
        let queue = queue(&backend, &[("queue.delay.ms", "30000")], 0).await;
        produce_at(&backend, queue, backend.wall_ms(), Compression::None, &[b"0", b"1"]).await.unwrap();
        assert_eq!(Worker::new(&backend, queue, 1).await.acquire_one(0).await, None);
        trim(&backend, queue, 1).await;
        backend.sleep(Duration::from_secs(6)).await;
    });
    on_a_node(&world, |backend| async move {
        let queue = place(&*NativeClient::connect(&backend, 0).await, "jobs").await;
        let worker = Worker::new(&backend, queue, 1).await;
        assert_eq!((worker.acquire_one(0).await, worker.acquire_one(40_000).await), (None, Some((1, 1))));
    });
}

#[test]
fn only_unfinished_records_count_towards_the_size_limit() {
    for (jobs, job_bytes) in [(10, 1000), (100, 5000)] {
        on_a_node(&MemWorld::new(), move |backend| async move {
            let queue = queue(&backend, &[("retention.bytes", &(jobs * job_bytes).to_string())], 0).await;
            let value = vec![7; job_bytes as usize];
            let worker = Worker::new(&backend, queue, 1).await;
            let fill = async || {
                let mut count = 0;
                while produce_at(&backend, queue, 1000, Compression::None, &[&value]).await.is_ok() {
                    count += 1;
                }
                count
            };
            let done = fill().await * 9 / 10;
            for _ in 0..3 {
                for _ in 0..done {
                    let lent = worker.acquire(1, 0).await.lent.remove(0);
                    worker.acknowledge(lent.first.0, lent.end.0, AcknowledgeType::Accept).await.unwrap();
                }
                backend.sleep(Duration::from_secs(1)).await;
                assert_eq!(fill().await, done, "jobs of {job_bytes} bytes");
            }
        });
    }
}

#[test]
fn after_a_repair_workers_get_every_remaining_record_and_no_lost_offset() {
    for lost in [0, 5, 9] {
        let world = MemWorld::new();
        on_a_node(&world, |backend| async move {
            let queue = queue(&backend, &[], 0).await;
            let connection = NativeClient::connect(&backend, queue.1).await;
            for number in 0..10 {
                connection.produce(queue.0, &[&format!("job {number}.")]).await.unwrap();
            }
            // Corruption in the journal's last write would pass for a torn write.
            Worker::new(&backend, queue, 1).await.acquire(1, 0).await;
        });
        let needle = format!("job {lost}.");
        for (path, _) in world.files() {
            let bytes = world.read_file(&path).unwrap();
            if let Some(at) = position_of(needle.as_bytes(), &bytes) {
                world.corrupt(&path, at as u64, 0x40).unwrap();
                break;
            }
        }
        let machine = MemMachine::new(world.clone(), 2);
        accept_loss(machine, "/data".into(), config(2).limits, "jobs".into(), PartitionNumber(0)).unwrap();

        on_a_node(&world, move |backend| async move {
            let queue = place(&*NativeClient::connect(&backend, 0).await, "jobs").await;
            let worker = Worker::new(&backend, queue, 1).await;
            let mut done = Vec::new();
            loop {
                let taken = worker.acquire(4, 100).await;
                if taken.lent.is_empty() {
                    break;
                }
                let offsets: Vec<u64> =
                    values_of(&taken.batches).into_iter().map(|(offset, _)| offset).collect();
                assert_eq!(
                    offsets,
                    Vec::from_iter(taken.lent.iter().flat_map(|lent| lent.first.0..lent.end.0))
                );
                worker
                    .acknowledge(offsets[0], offsets[offsets.len() - 1] + 1, AcknowledgeType::Accept)
                    .await
                    .unwrap();
                done.extend(offsets);
            }
            assert_eq!(done, Vec::from_iter((0..10).filter(|offset| *offset != lost)));
            let empty = stats(&backend, queue.0).await;
            assert_eq!((empty.first, empty.ready), (empty.end, 0));
        });
    }
}
