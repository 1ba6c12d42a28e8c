//! The queue worker's functions.

use crate::arguments::{output, topic_name, unsigned};
use crate::config::flumen_config;
use crate::handle;
use crate::record::{RecordOutput, flumen_record};
use crate::status::{Failure, Status, done, invalid};
use crate::wait::{flumen_wait_info, timeout, wait_info};
use flumen_client::model::{Offset, PartitionNumber};
use flumen_client::nonblocking::{Outcome, Waker, Worker};
use std::ffi::{c_char, c_int};
use std::time::Duration;

/// The record was processed, and is removed from the queue.
pub const FLUMEN_ACCEPT: c_int = 1;
/// The record is redelivered after the queue's retry delay.
pub const FLUMEN_RELEASE: c_int = 2;
/// The record can never be processed, and moves to the dead-letter topic.
pub const FLUMEN_REJECT: c_int = 3;
/// The record was not processed. It is available again at once, and this delivery does not count.
pub const FLUMEN_PUT_BACK: c_int = 4;

/// Acquires records from a queue.
pub struct flumen_worker {
    inner: Worker,
    output: RecordOutput,
}

impl flumen_worker {
    fn acknowledge(&mut self, partition: i32, offset: i64, outcome: Outcome) -> Status {
        let partition = PartitionNumber(unsigned(partition, "the partition")?);
        Ok(self.inner.acknowledge(partition, Offset(unsigned(offset, "the offset")?), outcome)?)
    }
}

impl handle::Value for flumen_worker {
    fn waker(&self) -> Option<Waker> {
        Some(self.inner.waker())
    }
}

/// Creates a worker for a queue, which connects on its first poll.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_new(
    config: *const flumen_config,
    queue: *const c_char,
    out: *mut *mut flumen_worker,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::create(out, || {
            let config = handle::shared(config)?;
            let inner = config.client()?.worker(topic_name(queue)?, config.worker.clone())?;
            Ok(flumen_worker { inner, output: RecordOutput::default() })
        })
    }
}

/// Acquires the next record, or returns FLUMEN_AGAIN. The worker holds the record until it acknowledges it.
/// In an ordered queue, a job does not start after a pause of over two thirds of queue.lock.ms between calls. If
/// that happens repeatedly, the call waits up to 500 ms for a fresh job, even if timeout_ms is shorter.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_poll(
    worker: *mut flumen_worker,
    timeout_ms: c_int,
    out: *mut flumen_record,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(worker, |worker| {
            let out = output(out)?;
            let (record, delivery_count) =
                worker.inner.acquire(timeout(timeout_ms)?)?.ok_or(Failure::Again)?;
            out.write(worker.output.convert(record, delivery_count));
            Ok(())
        })
    }
}

/// Starts to acknowledge a record with FLUMEN_ACCEPT, FLUMEN_RELEASE, FLUMEN_REJECT or FLUMEN_PUT_BACK.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_acknowledge(
    worker: *mut flumen_worker,
    partition: i32,
    offset: i64,
    outcome: c_int,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(worker, |worker| {
            let outcome = match outcome {
                FLUMEN_ACCEPT => Outcome::Accept,
                FLUMEN_RELEASE => Outcome::Release(None),
                FLUMEN_REJECT => Outcome::Reject,
                FLUMEN_PUT_BACK => Outcome::PutBack,
                _ => return Err(invalid(format!("the outcome is {outcome}, and must be 1 to 4"))),
            };
            worker.acknowledge(partition, offset, outcome)
        })
    }
}

/// Like FLUMEN_RELEASE, with another delay.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_release_after(
    worker: *mut flumen_worker,
    partition: i32,
    offset: i64,
    delay_ms: c_int,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(worker, |worker| {
            let delay = Duration::from_millis(unsigned(delay_ms, "delay_ms")?);
            worker.acknowledge(partition, offset, Outcome::Release(Some(delay)))
        })
    }
}

/// Renews the locks of the held records, as a poll does. During a long job, call it ten times per
/// queue.lock.ms.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_keep_alive(worker: *mut flumen_worker) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(worker, |worker| {
            worker.inner.keep_alive();
            Ok(())
        })
    }
}

/// Returns FLUMEN_AGAIN while acknowledgements are pending, and then the first failure since the last result.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_flush(worker: *mut flumen_worker, timeout_ms: c_int) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(worker, |worker| done(worker.inner.flush(timeout(timeout_ms)?)?)) }
}

/// Returns prefetched records to the queue, and flushes. Call it again after FLUMEN_AGAIN.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_close(worker: *mut flumen_worker, timeout_ms: c_int) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(worker, |worker| done(worker.inner.close(timeout(timeout_ms)?)?)) }
}

/// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
/// Any thread or signal handler may call it until the handle is freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_wake(worker: *const flumen_worker) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::wake(worker) }
}

/// Says when to poll again.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_wait_info(
    worker: *mut flumen_worker,
    out: *mut flumen_wait_info,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(worker, |worker| {
            output(out)?.write(wait_info(worker.inner.timeout(), &worker.inner));
            Ok(())
        })
    }
}

/// Returns the connection error that the worker is retrying, if there is one. For logs and health checks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_connection_error(worker: *mut flumen_worker) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(worker, |worker| Ok(worker.inner.connection_error().map_or(Ok(()), Err)?)) }
}

/// Frees a worker. The node redelivers the records that it still holds. Null is ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_worker_free(worker: *mut flumen_worker) {
    // SAFETY: the header's contract.
    unsafe { handle::free(worker) }
}
