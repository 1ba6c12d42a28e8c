//! Tests of the order and packing of native responses and pushes.

use super::*;
use flumen_model::{Code, Offset};

type Queue = flumen_connection::ResponseQueue<NativeFraming>;

fn reserve(queue: &mut Queue, correlation: u32) -> u64 {
    queue.reserve(PendingRequest {
        kind: FrameKind::Produce,
        correlation,
        raft_group: None,
        received_at: Mono(0),
    })
}

fn acknowledge(queue: &mut Queue, slot: u64) {
    let appended = Appended { base_offset: Offset(7), append_time: None, log_start: Offset(0) };
    queue.complete(slot, Response::Appended { correlation: queue.pending(slot).correlation, appended });
}

/// Takes the output and returns the correlation ids of its frames.
fn sent(queue: &mut Queue) -> Vec<u32> {
    let all = queue.out.take().unwrap_or_default().concat();
    let mut rest = &all[..];
    let mut found = Vec::new();
    while let Next::Frame { header, frame_bytes } = frame::next(rest, 1 << 20).unwrap() {
        found.push(header.correlation());
        rest = &rest[frame_bytes..];
    }
    assert!(rest.is_empty(), "only whole frames are sent");
    found
}

#[test]
fn responses_are_sent_in_request_order() {
    let mut queue = Queue::default();
    let slots: Vec<u64> = (0..5).map(|correlation| reserve(&mut queue, correlation)).collect();
    for done in [2, 4, 1] {
        acknowledge(&mut queue, slots[done]);
        assert!(sent(&mut queue).is_empty(), "request 0 is still pending");
    }
    acknowledge(&mut queue, slots[0]);
    assert_eq!(sent(&mut queue), [0, 1, 2]);
    queue.complete(slots[3], queue.pending(slots[3]).error(&Error::new(Code::Busy, "later"), None));
    assert_eq!(sent(&mut queue), [3, 4]);
    assert_eq!((queue.reserved(), queue.held_bytes()), (0, 0));
}

#[test]
fn pushes_are_sent_between_responses_and_never_inside_one() {
    let mut queue = Queue::default();
    let (first, second) = (reserve(&mut queue, 1), reserve(&mut queue, 2));
    acknowledge(&mut queue, first);
    let head = flumen_wire::PushHead::new(RaftGroupId(16), Offset(9), Offset(0));
    queue.out.pack(|pack| flumen_wire::encode_push_header(77, head, 3, pack));
    queue.out.slice(Bytes::from_static(b"abc"));
    acknowledge(&mut queue, second);
    assert_eq!(sent(&mut queue), [1, 77, 2]);
}

#[test]
fn many_small_responses_share_few_slices() {
    let mut queue = Queue::default();
    for correlation in 0..1000 {
        let slot = reserve(&mut queue, correlation);
        acknowledge(&mut queue, slot);
    }
    let slices = queue.out.take().unwrap();
    assert!(slices.len() < 20, "{} slices for 1000 responses", slices.len());
}
