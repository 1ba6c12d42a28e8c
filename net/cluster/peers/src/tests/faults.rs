//! Tests of links on a faulty network: resets within a frame, one-way and two-way partitions, and a node that
//! stops reading. Messages arrive in order or not at all, memory stays bounded, and every link reconnects.

use super::*;
use flumen_io::mem::{Faults, NetFaults, Rate};
use flumen_model::node::limits::PEER_QUEUE_BYTES_MAX;

const ALWAYS: Rate = Rate { per_million: 1_000_000, max: None };

/// Injects faults only into connections to this node's port.
fn inject_faults(backend: &MemBackend, to: &Node<MemBackend>, set: impl FnOnce(&mut NetFaults)) {
    let mut faults = Faults::default();
    faults.net.hit_per_million = 1_000_000;
    faults.net.ports = vec![to.listener.address().port()];
    set(&mut faults.net);
    backend.world().set_faults(faults);
}

fn heal(backend: &MemBackend) {
    backend.world().set_faults(Faults::default());
}

#[test]
fn after_resets_within_frames_messages_come_in_order_or_are_lost() {
    for seed in 0..20 {
        run(seed, |backend| async move {
            let nodes = cluster(&backend, 2).await;
            let [one, two] = &nodes[..] else { panic!("two") };
            inject_faults(&backend, two, |net| net.reset = Rate::per_million(30_000));
            let mut sent = 0;
            for _ in 0..400 {
                for _ in 0..3 {
                    sent += 1;
                    one.send(two, [append(sent, Bytes::from(vec![sent as u8; 30_000]))]);
                }
                backend.sleep(Duration::from_millis(10)).await;
            }
            heal(&backend);
            backend.sleep(Duration::from_secs(2)).await;
            sent += 1;
            one.send(two, [append(sent, Bytes::from_static(b"the last"))]);
            until(&backend, "the link is back", || two.recorder.indexes().last() == Some(&sent)).await;
            let received = two.recorder.indexes();
            assert!(received.is_sorted_by(|one, next| one < next), "each once, in order");
            assert!(
                one.recorder.disconnects.get() > 0 && (received.len() as u64) < sent,
                "some were lost, and the loss was reported"
            );
            for (_, message) in two.recorder.messages.borrow().iter() {
                let entry = message.entries().next().expect("one");
                assert!(entry.index.0 == sent || entry.data.iter().all(|byte| *byte == entry.index.0 as u8));
            }
        });
    }
}

/// Partitions the link, waits until that is detected, heals it, and waits until messages flow again.
fn cut_and_heal(seed: u64, set: impl Fn(&mut NetFaults) + Send + 'static) {
    run(seed, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        one.send(two, [heartbeat(1)]);
        until(&backend, "messages flow", || two.recorder.messages.borrow().len() == 1).await;
        inject_faults(&backend, two, set);
        let start = backend.now();
        until(&backend, "silence is noticed", || {
            one.send(two, [heartbeat(2)]);
            one.recorder.disconnects.get() > 0
        })
        .await;
        assert!(backend.now().since(start) < Duration::from_secs(6), "{:?}", backend.now().since(start));
        // However long the outage, the link reconnects promptly.
        backend.sleep(Duration::from_secs(600)).await;
        heal(&backend);
        let start = backend.now();
        let before = two.recorder.messages.borrow().len();
        until(&backend, "messages flow again", || {
            one.send(two, [heartbeat(3)]);
            two.recorder.messages.borrow()[before..].iter().any(|(_, message)| message.from() == ReplicaId(3))
        })
        .await;
        assert!(backend.now().since(start) < Duration::from_secs(10), "{:?}", backend.now().since(start));
    });
}

#[test]
fn a_one_way_partition_is_detected_and_heals() {
    (0..10).for_each(|seed| cut_and_heal(seed, |net| net.one_way_cut = ALWAYS));
}

#[test]
fn a_black_hole_is_noticed_and_heals() {
    (0..10).for_each(|seed| cut_and_heal(seed, |net| net.black_hole = ALWAYS));
}

#[test]
fn refused_and_lost_connects_are_retried_forever() {
    (0..10).for_each(|seed| {
        cut_and_heal(seed, |net| {
            net.reset = ALWAYS;
            net.refused_connect = Rate::per_million(500_000);
            net.lost_connect = ALWAYS;
        });
    });
}

#[test]
fn a_node_that_stops_reading_costs_a_bounded_queue_and_blocks_no_other_link() {
    run(6, |backend| async move {
        let nodes = cluster(&backend, 3).await;
        let [one, stuck, good] = &nodes[..] else { panic!("three") };
        [stuck, good].into_iter().for_each(|node| one.send(node, [heartbeat(1)]));
        until(&backend, "messages flow", || {
            !stuck.recorder.messages.borrow().is_empty() && !good.recorder.messages.borrow().is_empty()
        })
        .await;
        inject_faults(&backend, stuck, |net| net.black_hole = ALWAYS);
        // The test keeps a reference to each payload, to see whether the link still holds it.
        let mut pieces = Vec::new();
        for index in 1..=200 {
            let message = append(index, Bytes::from(vec![0; 1 << 20]));
            let piece = message.payloads().next().expect("one").clone();
            one.send(stuck, [message]);
            pieces.push(piece);
            one.send(good, [heartbeat(index)]);
            backend.sleep(Duration::from_millis(5)).await;
            let held = pieces.iter().filter(|piece| !piece.is_unique()).count();
            assert!(held << 20 <= PEER_QUEUE_BYTES_MAX + (2 << 20), "{held} MiB wait");
        }
        assert_eq!(good.recorder.messages.borrow().len(), 201, "the other link keeps working");
        assert!(
            one.recorder.lost.borrow().contains(&(RAFT_GROUP, ReplicaId(u64::MAX), false)),
            "dropped messages are reported"
        );
        until(&backend, "the queue is freed", || pieces.iter().all(Bytes::is_unique)).await;
    });
}
