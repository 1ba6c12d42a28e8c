//! Validation of produced batches on the core of their connection, before they go to a shard. The connection
//! waits for the result, which keeps its appends in order and delays no other connection's.
//!
//! A core has three decoders at most: one in each of two lanes, and one that never outlives a time slice. A
//! batch that exceeds the time limit of the fast lane starts again in the slow lane, so ordinary batches
//! never queue behind a decompression bomb for long.

use super::{Router, shutting_down};
use flumen_engine::Shard;
use flumen_engine::oneshot::{Sender, oneshot};
use flumen_io::IoBackend;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchView, CompressedValidator, Compression, check_produced};
use flumen_model::node::due_time::stamp_scheduled;
use flumen_model::node::keyless::KeylessRecords;
use flumen_model::{RaftGroupId, Result};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// The core yields after this much validation.
const TIME_SLICE: Duration = Duration::from_micros(100);
/// The core time that a batch gets in the fast lane: enough for about 10 MiB of gzip output.
const FAST_LANE_TIME: Duration = Duration::from_millis(25);
/// The least that a step counts for. Work takes no time on a simulated clock.
const STEP_TIME_MIN: Duration = Duration::from_micros(10);

/// The validation state of one core.
#[derive(Default)]
pub(super) struct Validation {
    fast: Rc<Lane>,
    slow: Rc<Lane>,
    /// Core time since the last yield. It spans batches, since one request may hold thousands of small ones.
    slice_used: Cell<Duration>,
}

/// A first-come, first-served lock between the tasks of one core.
#[derive(Default)]
struct Lane {
    is_held: Cell<bool>,
    waiters: RefCell<VecDeque<Sender<LaneGuard>>>,
}

struct LaneGuard(Rc<Lane>);

impl Lane {
    fn try_enter(self: &Rc<Self>) -> Option<LaneGuard> {
        (!self.is_held.replace(true)).then(|| LaneGuard(self.clone()))
    }

    async fn enter(self: &Rc<Self>) -> Result<LaneGuard> {
        if let Some(guard) = self.try_enter() {
            return Ok(guard);
        }
        let (sender, receiver) = oneshot();
        self.waiters.borrow_mut().push_back(sender);
        receiver.receive().await.ok_or_else(shutting_down)
    }
}

impl Drop for LaneGuard {
    fn drop(&mut self) {
        // A direct handover: a connection with many batches would otherwise re-enter before any waiter runs.
        let next = self.0.waiters.borrow_mut().pop_front();
        match next {
            Some(waiter) => waiter.send(LaneGuard(self.0.clone())),
            None => self.0.is_held.set(false),
        }
    }
}

/// Whether a batch needs [`Router::validate_batch`], or its transaction must be confirmed.
pub fn needs_validation(batch: &[u8]) -> bool {
    BatchView::parse(batch)
        .is_ok_and(|batch| batch.is_transactional() || batch.compression() != Compression::None)
}

impl<B: IoBackend> Router<B> {
    /// Refuses a compressed batch that consumers could not read unless its topic has turned that
    /// check off. `shard` is any shard of this core. All other checks are left to the partition's leader.
    ///
    /// Returns the records without a key in a compressed batch of a compacted topic. The caller must refuse
    /// the batch if there are any, since the leader does not decompress it.
    ///
    /// # Errors
    /// `InvalidBatch`, or the error that the leader would have found first, such as a wrong checksum.
    pub async fn validate_batch(
        &self,
        shard: &Shard<B>,
        raft_group: RaftGroupId,
        bytes: &mut [u8],
    ) -> Result<KeylessRecords> {
        let Ok(batch) = BatchView::parse(bytes) else { return Ok(KeylessRecords::default()) };
        if batch.compression() == Compression::None {
            return Ok(KeylessRecords::default());
        }
        let settings = shard.view().partition(raft_group).map(|(topic, _)| shard.settings_of(topic));
        let needs_keys = settings.as_ref().is_some_and(|settings| settings.is_compacted());
        let due_after = settings
            .as_ref()
            .filter(|settings| settings.schedules_jobs())
            .map(|_| shard.time().corrected_time());
        let bytes_max = match settings {
            Some(settings) if !settings.validates_compression() && !needs_keys && due_after.is_none() => {
                return Ok(KeylessRecords::default());
            }
            Some(settings) => settings.batch_bytes_max(shard.limits()),
            None => usize::MAX,
        };
        // First the cheap checks: corruption in transit must stay a checksum error, which clients retry.
        check_produced(bytes, bytes_max)?;
        // Boxed to keep the state out of every connection's task.
        let validator = Box::pin(self.validate_compressed(&batch, needs_keys, due_after)).await?;
        let scheduled = validator.scheduled_jobs();
        let keyless = validator.into_keyless();
        if let Some(jobs) = scheduled {
            stamp_scheduled(bytes, jobs);
        }
        Ok(keyless)
    }

    /// Returns the finished validator.
    async fn validate_compressed<'a>(
        &self,
        batch: &BatchView<'a>,
        needs_keys: bool,
        due_after: Option<UnixMillis>,
    ) -> Result<CompressedValidator<'a>> {
        let Validation { fast, slow, .. } = &self.validation;
        let start = || -> Result<CompressedValidator<'a>> {
            let mut validator = CompressedValidator::new(batch)?;
            if needs_keys {
                validator.collect_keyless();
            }
            if let Some(now) = due_after {
                validator.check_due_times(now);
            }
            Ok(validator)
        };
        self.yield_if_due().await?;
        let guard = match fast.try_enter() {
            Some(guard) => guard,
            None => {
                let mut validator = start()?;
                if self.run_slice(&mut validator)? {
                    return Ok(validator);
                }
                drop(validator);
                fast.enter().await?
            }
        };
        if let Some(validator) = self.run(start()?, FAST_LANE_TIME).await? {
            return Ok(validator);
        }
        drop(guard);
        let _guard = slow.enter().await?;
        self.run(start()?, Duration::MAX)
            .await
            .map(|validator| validator.expect("the slow lane has no time limit"))
    }

    /// Validates a batch from its start. Returns `None` when it needs more core time than `time_max`.
    async fn run<'a>(
        &self,
        mut validator: CompressedValidator<'a>,
        time_max: Duration,
    ) -> Result<Option<CompressedValidator<'a>>> {
        let mut used = Duration::ZERO;
        while !self.run_slice(&mut validator)? {
            used += self.validation.slice_used.get();
            if used > time_max {
                return Ok(None);
            }
            self.yield_if_due().await?;
        }
        Ok(Some(validator))
    }

    /// Does steps for one time slice at most. Returns whether the batch has proved valid.
    fn run_slice(&self, validator: &mut CompressedValidator<'_>) -> Result<bool> {
        let mut used = Duration::ZERO;
        let mut last = self.backend.now();
        let mut result = Ok(false);
        while used < TIME_SLICE && result == Ok(false) {
            result = validator.step();
            let now = self.backend.now();
            used += now.since(last).max(STEP_TIME_MIN);
            last = now;
        }
        self.validation.slice_used.update(|before| before + used);
        result
    }

    async fn yield_if_due(&self) -> Result<()> {
        if self.validation.slice_used.get() >= TIME_SLICE {
            self.validation.slice_used.take();
            self.backend.yield_now().await;
        }
        if self.is_closed() { Err(shutting_down()) } else { Ok(()) }
    }
}
