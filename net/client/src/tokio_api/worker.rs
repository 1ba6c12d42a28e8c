//! The async queue worker. It acquires records exclusively, and renews their locks automatically until they
//! are acknowledged or dropped.

use crate::core::acknowledger::{LOCK_MS_DEFAULT, LOCK_REFRESH_INTERVAL, RENEWALS, lock_ms_of};
use crate::core::admin;
use crate::core::worker::{AcquiredRecord, WorkerEngine, WorkerSettings, coalesce_ranges};
use crate::record::Record;
use crate::settings::Settings;
use crate::target::Target;
use crate::tokio_api::Admin;
use crate::tokio_api::shared::{AsyncEngine, Owner, Shared, closed};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_wire::{Settlement, Verdict};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::JoinHandle;

/// The future that waits for records.
#[derive(Default)]
pub(crate) struct Waiters {
    worker: Option<Waker>,
}

impl AsyncEngine for WorkerEngine {
    type Waiters = Waiters;

    fn deliver(&mut self, waiters: &mut Waiters) {
        if self.has_acquired()
            && let Some(worker) = waiters.worker.take()
        {
            worker.wake();
        }
    }

    fn end(waiters: &mut Waiters, _: &Error) {
        if let Some(worker) = waiters.worker.take() {
            worker.wake();
        }
    }
}

/// A record that the worker holds until it acknowledges it. A job that is dropped unacknowledged is
/// redelivered, to any worker, when its lock expires.
#[derive(Debug)]
pub struct Job {
    record: Record,
    deliveries: u8,
    raft_group: RaftGroupId,
    /// The lock is renewed while this exists.
    _held: Arc<()>,
}

impl Job {
    /// The delivery count, including this delivery. It is a lower bound: a leader failover forgets some
    /// deliveries.
    pub fn delivery_count(&self) -> u8 {
        self.deliveries
    }

    /// An earlier name of [`Job::delivery_count`].
    pub fn deliveries(&self) -> u8 {
        self.delivery_count()
    }
}

impl Deref for Job {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// The records that the application holds.
type Held = Mutex<BTreeMap<(RaftGroupId, Offset), Weak<()>>>;

/// Acquires records from a queue and acknowledges them individually. Created by
/// [`Client::worker`](crate::Client::worker).
pub struct Worker {
    owner: Owner<WorkerEngine>,
    acknowledger: Arc<Admin>,
    number: u64,
    queue: Arc<str>,
    held: Arc<Held>,
    renewing: JoinHandle<()>,
}

impl Worker {
    pub(crate) fn new(
        target: &Target,
        settings: Settings,
        queue: &str,
        own: WorkerSettings,
    ) -> Result<Worker> {
        // `RandomState` is seeded by the operating system.
        let number = RandomState::new().hash_one(queue);
        let engine = WorkerEngine::new(settings.clone(), queue, number, own)?;
        let owner = Owner(Shared::start(target, engine)?);
        let acknowledger = Arc::new(Admin::new(target, settings)?);
        acknowledger.probe_when_idle();
        let (queue, held): (Arc<str>, Arc<Held>) = (queue.into(), Arc::default());
        let renewer = LockRenewer {
            acquirer: owner.0.clone(),
            acknowledger: acknowledger.clone(),
            queue: queue.clone(),
            number,
        };
        let renewing = tokio::spawn(renewer.run(held.clone()));
        Ok(Worker { owner, acknowledger, number, queue, held, renewing })
    }

    /// Acquires the next record. Cancel-safe: dropping the future loses no record.
    pub async fn acquire(&mut self) -> Result<Job> {
        poll_fn(|context| self.poll_next(context)).await.map(|acquired| self.hold(acquired))
    }

    /// An earlier name of [`Worker::acquire`].
    pub async fn next(&mut self) -> Result<Job> {
        self.acquire().await
    }

    /// Acquires the next record and all that arrived with it. Cancel-safe: dropping the future loses no
    /// record.
    pub async fn acquire_batch(&mut self) -> Result<Vec<Job>> {
        let first = self.acquire().await?;
        let others = self.owner.0.lock().engine.drain_ready();
        Ok([first].into_iter().chain(others.into_iter().map(|acquired| self.hold(acquired))).collect())
    }

    /// An earlier name of [`Worker::acquire_batch`].
    pub async fn next_all(&mut self) -> Result<Vec<Job>> {
        self.acquire_batch().await
    }

    fn hold(&self, AcquiredRecord { raft_group, record, deliveries }: AcquiredRecord) -> Job {
        let held = Arc::new(());
        self.lock().insert((raft_group, record.offset), Arc::downgrade(&held));
        Job { record, deliveries, raft_group, _held: held }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<(RaftGroupId, Offset), Weak<()>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<AcquiredRecord>> {
        let shared = &self.owner.0;
        if shared.lock().is_closed() {
            return Poll::Ready(Err(closed()));
        }
        shared.update(|engine, waiters, _| match engine.next() {
            Some(next) => Poll::Ready(next),
            None => {
                waiters.worker = Some(context.waker().clone());
                Poll::Pending
            }
        })
    }

    /// Acknowledges a record as processed. It is removed from the queue when this returns.
    ///
    /// # Errors
    /// [`Code::NotAcquired`] if the lock has expired and another worker has acquired the record.
    pub async fn accept(&self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Verdict::Accept).await
    }

    /// Like [`Worker::accept`] for many records, with one request per partition.
    ///
    /// # Errors
    /// See [`Worker::accept`]. No record of the failing partition is then accepted, and all of them are
    /// redelivered.
    pub async fn accept_all(&self, jobs: Vec<Job>) -> Result<()> {
        self.acknowledge(&jobs, Verdict::Accept).await
    }

    /// Releases a record for redelivery after the given delay, or after the queue's own delay.
    ///
    /// # Errors
    /// See [`Worker::accept`].
    pub async fn release(&self, job: Job, after: Option<Duration>) -> Result<()> {
        let after = after.map(|after| u32::try_from(after.as_millis()).unwrap_or(u32::MAX - 1));
        self.acknowledge(&[job], Verdict::Release(after)).await
    }

    /// Rejects a record that can never be processed. It is moved to the dead-letter topic, `dlq.` followed by
    /// the queue's name.
    ///
    /// # Errors
    /// See [`Worker::accept`].
    pub async fn reject(&self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Verdict::Reject).await
    }

    /// Returns a record that was not processed. It is available again at once, and this delivery does not
    /// count.
    ///
    /// # Errors
    /// See [`Worker::accept`].
    pub async fn put_back(&self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Verdict::Return).await
    }

    /// Closes the worker. Acquired records that the application has not fetched are returned immediately,
    /// without counting as a delivery.
    pub async fn close(self) {
        let unseen = self.owner.0.update(|engine, _, _| engine.drain_all());
        for (raft_group, acknowledgements) in coalesce_ranges(unseen, Verdict::Return) {
            // If this fails, closing the connection releases the records too.
            let _ = self
                .acknowledger
                .call(admin::acknowledge(&self.queue, raft_group, self.number, acknowledgements))
                .await;
        }
    }

    async fn acknowledge(&self, jobs: &[Job], verdict: Verdict) -> Result<()> {
        let (places, mut result) = (jobs.iter().map(|job| (job.raft_group, job.record.offset)), Ok(()));
        for (raft_group, acknowledgements) in coalesce_ranges(places.collect(), verdict) {
            let response = self
                .acknowledger
                .call(admin::acknowledge(&self.queue, raft_group, self.number, acknowledgements))
                .await;
            result = result.and(response.map(drop));
        }
        let mut held = self.lock();
        jobs.iter().for_each(|job| drop(held.remove(&(job.raft_group, job.record.offset))));
        result.map_err(|error| match error.code {
            Code::UnknownTopic => Error::new(
                error.code,
                format!("the queue {} was deleted while this worker held a record of it", self.queue),
            ),
            _ => error,
        })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

impl std::fmt::Debug for Worker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker").field("queue", &self.queue).finish_non_exhaustive()
    }
}

/// Renews the locks of a worker's records.
struct LockRenewer {
    acquirer: Arc<Shared<WorkerEngine>>,
    acknowledger: Arc<Admin>,
    queue: Arc<str>,
    number: u64,
}

impl LockRenewer {
    async fn run(self, held: Arc<Held>) {
        let lock_ms = AtomicU64::new(self.lock_ms().await.unwrap_or(LOCK_MS_DEFAULT));
        let refresh = async {
            loop {
                tokio::time::sleep(LOCK_REFRESH_INTERVAL).await;
                if let Some(current) = self.lock_ms().await {
                    lock_ms.store(current, Ordering::Relaxed);
                }
            }
        };
        tokio::join!(refresh, self.renew(&held, &lock_ms));
    }

    async fn lock_ms(&self) -> Option<u64> {
        lock_ms_of(&self.acknowledger.topic(&self.queue).await.ok()?.settings)
    }

    /// Renews the locks of all acquired records periodically.
    async fn renew(&self, held: &Held, lock_ms: &AtomicU64) {
        loop {
            let every = Duration::from_millis(lock_ms.load(Ordering::Relaxed)) / RENEWALS;
            tokio::time::sleep(every.min(LOCK_REFRESH_INTERVAL)).await;
            let mut all = self.acquirer.lock().engine.buffered();
            {
                let mut held = held.lock().unwrap_or_else(PoisonError::into_inner);
                held.retain(|_, job| job.strong_count() > 0);
                all.extend(held.keys().copied());
            }
            for (raft_group, acknowledgements) in coalesce_ranges(all, Verdict::Renew) {
                if self.acknowledge(raft_group, acknowledgements.clone()).await.is_err() {
                    // One expired lock must not fail the renewal of the others.
                    for one in acknowledgements {
                        let _ = self.acknowledge(raft_group, vec![one]).await;
                    }
                }
            }
        }
    }

    async fn acknowledge(&self, raft_group: RaftGroupId, acknowledgements: Vec<Settlement>) -> Result<()> {
        self.acknowledger
            .call(admin::acknowledge(&self.queue, raft_group, self.number, acknowledgements))
            .await
            .map(drop)
    }
}
