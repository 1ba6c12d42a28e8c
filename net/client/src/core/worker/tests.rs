//! Tests of a worker's buffer, without a node.

use super::*;
use bytes::BytesMut;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchBuilder, Compression, assign};
use flumen_wire::{FRAME_HEADER_BYTES, encode_acquire_reply_header};

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

/// A worker whose application waits for a record.
fn waiting_worker() -> WorkerEngine {
    let mut worker = WorkerEngine::new(Settings::default(), "q", 1, WorkerSettings::default()).unwrap();
    assert!(worker.next().is_none());
    worker
}

/// A response with one batch for each value, of this size.
fn response(value_sizes: &[usize], deliveries: u8) -> Bytes {
    let mut batches = BytesMut::new();
    for (offset, bytes) in (0..).zip(value_sizes) {
        let mut batch = BatchBuilder::new(0, Compression::Zstd).unwrap().with_uncompressed_limit(usize::MAX);
        batch.append(UnixMillis(1), None, Some(&vec![7; *bytes]), &[]).unwrap();
        let mut batch = BytesMut::from(batch.finish());
        assign(&mut batch, Offset(offset), 1);
        batches.extend_from_slice(&batch);
    }
    let mut reply = BytesMut::new();
    let acquired =
        vec![AcquiredRecords { first: Offset(0), end: Offset(value_sizes.len() as u64), deliveries }];
    encode_acquire_reply_header(1, RaftGroupId(9), &acquired, batches.len(), &mut reply);
    reply.extend_from_slice(&batches);
    reply.freeze().slice(FRAME_HEADER_BYTES..)
}

/// A worker that has sent the confirmation of a record, and that call.
fn confirming_worker() -> (WorkerEngine, CallId) {
    let mut worker = waiting_worker();
    worker.unpack(&response(&[1], 3), at(0)).unwrap();
    worker.acquired[0].as_mut().unwrap().confirmation = Confirmation::Described;
    worker.work(at(0));
    let Ok(AcquiredRecord { confirmation: Confirmation::Sent { call, .. }, .. }) = worker.acquired[0] else {
        panic!("the worker has sent no confirmation");
    };
    (worker, call)
}

#[test]
fn a_batch_that_is_too_large_to_decompress_does_not_hide_its_neighbours() {
    let mut worker = waiting_worker();
    let error = worker.unpack(&response(&[1, 65 << 20, 1], 1), at(0)).unwrap_err();
    assert_eq!(error.code, Code::BatchTooLarge);
    assert_eq!(worker.buffered(), [(RaftGroupId(9), Offset(0)), (RaftGroupId(9), Offset(2))]);
}

#[test]
fn an_application_still_wants_a_record_after_a_confirmation_has_timed_out() {
    let (mut worker, _) = confirming_worker();
    worker.work(at(3));
    assert!(worker.acquired.is_empty() && worker.is_wanted);
}

#[test]
fn an_application_that_polls_once_per_second_gets_a_confirmed_record() {
    let (mut worker, call) = confirming_worker();
    worker.note_confirmation(call, &Ok(Bytes::new()));
    worker.work(at(1));
    assert!(worker.next().is_some());
}

/// A worker that runs a job's last delivery alone since time zero, and a sibling that waits for a record.
fn isolating_worker_and_sibling() -> (WorkerEngine, WorkerEngine) {
    let ([mut worker, mut sibling], siblings) =
        ([(); 2].map(|()| waiting_worker()), Arc::<Siblings>::default());
    worker.join(siblings.clone());
    sibling.join(siblings);
    worker.unpack(&response(&[1], 3), at(0)).unwrap();
    let job = worker.acquired[0].as_mut().unwrap();
    job.history = Some(History { was_abandoned: true, deliveries_max: 3, is_ordered: true });
    job.confirmation = Confirmation::Done;
    assert!(worker.isolation.admit(job) && worker.next().is_some());
    sibling.work(at(0));
    (worker, sibling)
}

#[test]
fn a_sibling_starts_no_job_before_the_isolating_worker_has_told_the_leader() {
    let (worker, mut sibling) = isolating_worker_and_sibling();
    assert_eq!(worker.isolation.overdue_job(false), None);
    sibling.work(at(31));
    assert!(worker.isolation.overdue_job(false).is_some() && !sibling.isolation.allows_start());
}

#[test]
fn a_sibling_stops_waiting_for_a_worker_that_has_made_no_call_for_a_lock_time() {
    let (_worker, mut sibling) = isolating_worker_and_sibling();
    let allowed = [100, 129, 131].map(|seconds| {
        sibling.work(at(seconds));
        sibling.isolation.allows_start()
    });
    assert_eq!(allowed, [false, false, true]);
}
