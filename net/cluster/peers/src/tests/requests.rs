//! Tests of RPC over links: ordered, bounded, and never lost silently.

use super::*;
use crate::outgoing::Outgoing;
use flumen_io::mem::{Faults, NetFaults, Rate};
use flumen_model::Code;
use flumen_model::node::limits::{PEER_QUEUE_BYTES_MAX, PEER_RPC_BYTES_MAX};

const MIB: usize = 1 << 20;

fn inject_faults(backend: &MemBackend, to: &Node<MemBackend>, set: impl FnOnce(&mut NetFaults)) {
    let mut faults = Faults::default();
    faults.net.hit_per_million = 1_000_000;
    faults.net.ports = vec![to.listener.address().port()];
    set(&mut faults.net);
    backend.world().set_faults(faults);
}

fn numbers(requests: &RefCell<Vec<Bytes>>) -> Vec<u64> {
    let number = |rpc_frame: &Bytes| u64::from_le_bytes(rpc_frame[..8].try_into().expect("a number"));
    requests.borrow().iter().map(number).collect()
}

#[test]
fn requests_arrive_in_order_and_responses_of_any_size_return() {
    run(1, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        for number in 0..300_u64 {
            let padding = vec![0; if number == 150 { PEER_RPC_BYTES_MAX - 8 } else { 100 }];
            while one.request(two, [&number.to_le_bytes()[..], &padding].concat()).is_err() {
                backend.sleep(Duration::from_millis(1)).await;
            }
        }
        until(&backend, "all are answered", || one.recorder.responses.borrow().len() == 300).await;
        assert!(numbers(&two.recorder.requests).into_iter().eq(0..300));
        assert_eq!(one.recorder.responses, two.recorder.requests);
        assert_eq!(one.recorder.disconnects.get(), 0);
    });
}

#[test]
fn each_request_gets_a_response_or_a_disconnect() {
    for seed in 0..20 {
        run(seed, |backend| async move {
            let nodes = cluster(&backend, 2).await;
            let [one, two] = &nodes[..] else { panic!("two") };
            inject_faults(&backend, two, |net| net.reset = Rate::per_million(30_000));
            let mut open = Vec::new();
            let mut lost = 0;
            let mut seen = (0, 0);
            for number in 0..600_u64 {
                if number == 500 {
                    backend.world().set_faults(Faults::default());
                }
                if one.request(two, number.to_le_bytes().to_vec()).is_ok() {
                    open.push(number);
                }
                backend.sleep(Duration::from_millis(5)).await;
                let answered = numbers(&one.recorder.responses);
                open.retain(|number| !answered[seen.0..].contains(number));
                if one.recorder.disconnects.get() > seen.1 {
                    lost += open.len();
                    open.clear();
                }
                seen = (answered.len(), one.recorder.disconnects.get());
            }
            until(&backend, "no request is pending", || {
                let answered = numbers(&one.recorder.responses);
                open.iter().all(|number| answered.contains(number))
            })
            .await;
            assert!(lost > 0 && one.recorder.disconnects.get() > 0, "links broke under requests");
            assert!(
                numbers(&two.recorder.requests).is_sorted_by(|one, next| one < next),
                "none is done twice"
            );
        });
    }
}

#[test]
fn a_failed_connect_is_distinguished_from_a_broken_connection() {
    run(3, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        two.recorder.holds_responses.set(true);
        one.request(two, "a").unwrap();
        until(&backend, "it is there", || two.recorder.requests.borrow().len() == 1).await;
        two.close();
        until(&backend, "the connection broke", || one.recorder.disconnects.get() == 1).await;
        assert_eq!(one.request(two, "b").unwrap_err().code, Code::NotReady, "requests fail during backoff");
        until(&backend, "a new try", || one.request(two, "c").is_ok()).await;
        until(&backend, "it fails", || one.recorder.disconnects.get() == 2).await;
        assert_eq!(*one.recorder.was_sent.borrow(), [true, false]);
    });
}

#[test]
fn excess_requests_get_backpressure_and_are_finally_rejected() {
    run(4, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        two.recorder.holds_responses.set(true);
        let mut taken = 0;
        let mut refused = None;
        for _ in 0..100 {
            match one.request(two, vec![0; MIB]) {
                Ok(()) => taken += 1,
                Err(error) => refused = Some(error.code),
            }
            backend.sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(refused, Some(Code::Busy));
        let inside = two.recorder.requests.borrow().len();
        assert!((inside - 1) * MIB <= PEER_QUEUE_BYTES_MAX, "{inside} are being done");
        assert!(taken * MIB <= 3 * PEER_QUEUE_BYTES_MAX && one.recorder.disconnects.get() == 0, "{taken}");
        two.recorder.holds_responses.set(false);
        for responder in two.recorder.responders.take() {
            responder.respond(vec![Bytes::from_static(b"done")]);
        }
        until(&backend, "the others are done too", || one.recorder.responses.borrow().len() == taken).await;
    });
}

#[test]
fn requests_and_records_take_turns() {
    let mut outgoing = Outgoing::default();
    for index in 1..=4 {
        assert!(outgoing.push_request(vec![vec![1; MIB].into()]));
        assert!(outgoing.push(RAFT_GROUP, append(index, vec![2; MIB].into())).is_none());
    }
    let kinds: Vec<u8> = std::iter::from_fn(|| Some(outgoing.take()?[0][8])).collect();
    assert_eq!(kinds, [3, 1, 3, 1, 3, 1, 3, 1]);
}
