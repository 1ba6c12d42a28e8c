//! Workers at the queues of a shard: each waits for records of its own.

use super::ShardService;
use super::fetch::Waiting;
use crate::queue::{Acknowledge, Acquire, AcquiredRecords, CountQueues, LeaveQueue, QueueStatus};
use crate::share::AcquireOutcome;
use flumen_engine::shares::{Holder, Share};
use flumen_engine::{AcquireLimits, AcquireResult, Partition, Watcher};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::Batches;
use flumen_model::{RaftGroupId, Result};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// So many partitions are looked at before others have a turn on this core.
const TURN_PARTITIONS: usize = 64;
/// A look at a partition's loans costs some microseconds.
const PAUSE_LEAST: Duration = Duration::from_millis(1);

/// How a worker takes.
pub(super) enum Manner {
    /// In the name of each queue's own group, of one partition at a time.
    Native,
    /// As a member of Kafka's share groups.
    Shared { share: Share, whole_batches: bool },
}

impl<B: IoBackend> ShardService<B> {
    /// From this call on it can be hurried.
    pub(crate) fn acquire(
        self: Rc<Self>,
        request: Acquire,
    ) -> impl Future<Output = Result<AcquiredRecords>> + 'static {
        let requested = request.raft_groups.len();
        let acquiring =
            self.acquire_as(Manner::Native, Acquire { records_max: request.records_max.max(1), ..request });
        async move {
            let AcquireOutcome { mut acquired, refused } = acquiring.await?;
            let is_refused = refused.len() == requested;
            let refusal = refused.into_iter().next().filter(|_| is_refused);
            refusal.map_or_else(|| Ok(acquired.pop().unwrap_or_default()), |(_, error)| Err(error))
        }
    }

    pub(super) fn acquire_as(
        self: Rc<Self>,
        manner: Manner,
        request: Acquire,
    ) -> impl Future<Output = Result<AcquireOutcome>> + 'static {
        let waiting = Rc::new(Waiting::default());
        self.fetches.borrow_mut().insert(request.ticket, waiting.clone());
        async move {
            let watcher: Rc<dyn Watcher> = waiting.clone();
            let partitions =
                request.raft_groups.iter().filter_map(|raft_group| self.partition(*raft_group, None).ok());
            let watched: Vec<_> =
                partitions.map(|partition| (partition.watch(watcher.clone(), 0), partition)).collect();
            if let Manner::Shared { share, .. } = &manner {
                self.open_all(share, watched.iter().map(|(_, partition)| partition)).await;
            }
            let acquired = self.acquire_within(&manner, &request, &waiting).await;
            watched.into_iter().for_each(|(watch, partition)| partition.unwatch(watch));
            self.fetches.borrow_mut().remove(&request.ticket);
            acquired
        }
    }

    async fn acquire_within(
        &self,
        manner: &Manner,
        request: &Acquire,
        waiting: &Waiting,
    ) -> Result<AcquireOutcome> {
        let backend = self.shard.backend();
        let until = backend.now().plus(request.wait);
        // Whoever is gone must get nothing: it would be lent to nobody.
        while !waiting.must_complete() {
            let (found, look_again) = self.look(manner, request).await;
            if waiting.must_complete() {
                for acquired in found.acquired.iter().filter(|acquired| !acquired.acquired.is_empty()) {
                    self.shard
                        .leave_queue(&self.partition(acquired.raft_group, None)?, request.holder.connection)
                        .await?;
                }
                break;
            }
            let is_refused = match manner {
                // Its answer has no place for one partition that is led elsewhere by now.
                Manner::Native => found.refused.len() == request.raft_groups.len(),
                Manner::Shared { .. } => !found.refused.is_empty(),
            };
            let now = backend.now();
            let left = until.since(now);
            if !found.acquired.is_empty() || is_refused || left.is_zero() {
                return Ok(found);
            }
            // What a worker keeps for too long, and what waits for its next delivery, comes back without any news.
            let pause = look_again.map_or(left, |again| again.since(now).max(PAUSE_LEAST).min(left));
            let _ = timeout(backend, pause, waiting.woken()).await;
        }
        Ok(AcquireOutcome::default())
    }

    /// Takes from one partition after the other until the worker has enough. Beside that, when there may be more.
    async fn look(&self, manner: &Manner, request: &Acquire) -> (AcquireOutcome, Option<Mono>) {
        let (mut found, mut look_again) = (AcquireOutcome::default(), None);
        let whole_batches = matches!(manner, Manner::Shared { whole_batches: true, .. });
        let mut appetite = AcquireLimits {
            records_max: request.records_max,
            bytes_max: request.bytes_max,
            whole_batches,
            has_records: false,
        };
        for (looked_at, &raft_group) in request.raft_groups.iter().enumerate() {
            if looked_at % TURN_PARTITIONS == TURN_PARTITIONS - 1 {
                self.shard.backend().yield_now().await;
            }
            match self.acquire_from(raft_group, manner, request.holder, appetite).await {
                Ok(AcquireResult::Nothing(again)) => {
                    look_again = [look_again, again].into_iter().flatten().min()
                }
                Ok(AcquireResult::Records(acquired, records)) => {
                    let left =
                        appetite.after(&acquired, &records).filter(|_| !matches!(manner, Manner::Native));
                    found.acquired.push(AcquiredRecords { raft_group, acquired, records });
                    let Some(left) = left else { break };
                    appetite = left;
                }
                Err(error) => found.refused.push((raft_group, error)),
            }
        }
        (found, look_again)
    }

    async fn acquire_from(
        &self,
        raft_group: RaftGroupId,
        manner: &Manner,
        holder: Holder,
        appetite: AcquireLimits,
    ) -> Result<AcquireResult> {
        let partition = self.partition(raft_group, None)?;
        let share = match manner {
            Manner::Native => &self.shard.owner_of(&partition)?,
            Manner::Shared { share, .. } => {
                partition.set_share_terms(share);
                share
            }
        };
        self.shard.acquire(&partition, share, holder, appetite).await
    }

    pub(crate) async fn acknowledge(self: Rc<Self>, request: Acknowledge) -> Result<()> {
        self.shard.wait_to_acknowledge().await;
        let partition = self.partition(request.raft_group, None)?;
        let owner = self.shard.owner_of(&partition)?;
        self.shard.acknowledge(&partition, &owner.name, request.member, &request.ranges()).await
    }

    pub(crate) async fn leave_queue(self: Rc<Self>, request: LeaveQueue) -> Result<()> {
        let partition = self.partition(request.raft_group, None)?;
        self.shard.leave_queue(&partition, request.connection).await
    }

    pub(crate) async fn count_queues(
        self: Rc<Self>,
        request: CountQueues,
    ) -> Result<Vec<Result<QueueStatus>>> {
        let mut statuses = Vec::with_capacity(request.0.len());
        for raft_group in request.0 {
            let status = match self.partition(raft_group, None) {
                Ok(partition) => self.count(&partition).await,
                Err(error) => Err(error),
            };
            statuses.push(status);
        }
        Ok(statuses)
    }

    async fn count(&self, partition: &Rc<Partition<B>>) -> Result<QueueStatus> {
        let end = partition.readable_end()?;
        let owner = self.shard.owner_of(partition)?;
        let (counts, first) = self.shard.share_counts(partition, &owner.name)?.unwrap_or_default();
        let oldest = if first < end { self.shard.read(partition, first, 1).await? } else { Vec::new() };
        let oldest = oldest.first().and_then(|run| Batches::new(run).next());
        let since = oldest
            .map(|batch| if batch.is_append_time() { batch.max_timestamp() } else { batch.base_timestamp() });
        Ok(QueueStatus { counts, first, end, since })
    }
}
