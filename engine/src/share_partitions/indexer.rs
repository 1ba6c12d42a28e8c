//! The task that fills a queue partition's job index from its log, and expires its jobs. It runs while there
//! is work.

use super::SharePartitions;
use super::acquire::RECORD_BYTES_ESTIMATE;
use super::finished_jobs::awaits_owner;
use super::job_reader::JobReader;
use crate::partition::Partition;
use crate::shard::event_summary::summarize;
use crate::shares::{IndexedJobs, JobInfo, JobOrder, Scan, Share};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::batch::Batches;
use flumen_model::{Code, Mono, Offset, RaftGroupId, Result, UnixMillis};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const READ_BYTES_MAX: usize = 256 << 10;
/// The longest that a request waits for one partition's indexer.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// A new leader needs about this long for its first commit and its lease.
const ELECTION_PAUSE: Duration = Duration::from_millis(10);
const ELECTION_PAUSES_MAX: u32 = 50;

pub(super) type Indexers = RefCell<BTreeMap<RaftGroupId, Rc<Indexer>>>;

/// A running task.
#[derive(Default)]
pub(super) struct Indexer {
    expiry: Cell<Option<Expiry>>,
    progress: Notify,
    /// When it started, or last saw a ready job.
    searching_since: Cell<Mono>,
    result: RefCell<Option<Result<()>>>,
}

/// The jobs below `to` have expired, unless they were due after `cutoff` or the metadata has changed.
#[derive(Clone, Copy)]
struct Expiry {
    to: Offset,
    cutoff: UnixMillis,
    metadata_version: u64,
}

impl Indexer {
    /// Whether it is in a long run of scheduled or blocked jobs. A worker must not wait for that, because
    /// other partitions may have jobs.
    pub(super) fn is_far_behind(&self, now: Mono) -> bool {
        now.since(self.searching_since.get()) >= WAIT_MAX
    }

    /// Waits briefly until `is_enough` or the task's end, and returns the task's error.
    pub(super) async fn wait(&self, backend: &impl IoBackend, is_enough: impl Fn() -> bool) -> Result<()> {
        let wait = async {
            while !is_enough() {
                if let Some(result) = self.result.borrow().clone() {
                    return result;
                }
                self.progress.notified().await;
            }
            Ok(())
        };
        timeout(backend, WAIT_MAX, wait).await.unwrap_or(Ok(()))
    }
}

impl<B: IoBackend> SharePartitions<B> {
    /// Accesses a share group's job index; `None` if it has none.
    pub(super) fn with_index<T>(
        &self,
        partition: &Partition<B>,
        share: &str,
        access: impl FnOnce(&mut IndexedJobs<'_>) -> T,
    ) -> Result<Option<T>> {
        let result =
            partition.with_acquisitions(share, self.delivery_time(), |acquisitions, bounds, rules| {
                acquisitions.indexed(bounds, rules).as_mut().map(access)
            });
        result.map(Option::flatten)
    }

    /// Starts a partition's indexer unless it is running; `None` if the partition needs no index.
    pub(super) fn start_indexer(self: &Rc<Self>, partition: &Rc<Partition<B>>) -> Option<Rc<Indexer>> {
        // The task also opens the share group.
        if (JobOrder::of(&partition.settings()) == JobOrder::NONE && !awaits_owner(partition))
            || !partition.is_serving()
            || partition.is_mirrored()
        {
            return None;
        }
        partition.charge_index_to(&self.index_budget);
        let mut indexers = self.indexers.borrow_mut();
        if let Some(running) = indexers.get(&partition.raft_group()) {
            return Some(running.clone());
        }
        let indexer = indexers.entry(partition.raft_group()).or_default().clone();
        drop(indexers);
        indexer.searching_since.set(self.shard.backend.now());
        let this = self.clone();
        let partition = partition.clone();
        let task = indexer.clone();
        self.shard.spawn(async move {
            let result = this.index(&partition, &task).await;
            this.indexers.borrow_mut().remove(&partition.raft_group());
            task.result.replace(Some(result));
            task.progress.notify_all();
        });
        Some(indexer)
    }

    /// Starts the indexer as soon as a new leader serves, so that it reads while the workers find that
    /// leader.
    pub(crate) fn index_after_election(self: &Rc<Self>, raft_group: RaftGroupId) {
        let this = self.clone();
        self.shard.spawn(async move {
            for _ in 0..ELECTION_PAUSES_MAX {
                this.shard.backend.sleep(ELECTION_PAUSE).await;
                if this.shard.is_closing() {
                    return;
                }
                let Ok(partition) = this.shard.partition(raft_group) else { return };
                if partition.readable_end().is_ok() {
                    this.start_indexer(&partition);
                    return;
                }
            }
        });
    }

    /// Discards the jobs below `to` that were due before `cutoff`. Moving the log start would delete
    /// scheduled and running jobs too.
    pub(crate) fn expire_jobs(self: &Rc<Self>, partition: &Rc<Partition<B>>, to: Offset, cutoff: UnixMillis) {
        if let Some(indexer) = self.start_indexer(partition) {
            indexer.expiry.set(Some(Expiry { to, cutoff, metadata_version: self.shard.view().version() }));
        }
    }

    async fn index(&self, partition: &Rc<Partition<B>>, task: &Indexer) -> Result<()> {
        let share = self.owner_of(partition)?;
        self.open_share(partition, &share).await?;
        while !self.shard.is_closing() {
            while self.with_index(partition, &share.name, |jobs| jobs.is_behind_clock())? == Some(true) {
                self.shard.backend.yield_now().await;
            }
            self.wait_to_acknowledge().await;
            let next = self.with_index(partition, &share.name, |jobs| {
                let scan = jobs.next_scan();
                let mut states = jobs.resolve_gaps();
                let expiry = task.expiry.get().filter(|expiry| {
                    scan.is_none() && expiry.metadata_version == self.shard.view().version()
                });
                let expired =
                    expiry.map_or_else(Vec::new, |expiry| jobs.resolve_expired(expiry.to, expiry.cutoff));
                if let count @ 1.. = expired.iter().map(|(range, _)| range.end.0 - range.start.0).sum::<u64>()
                {
                    summarize!(
                        self.shard.events,
                        Info,
                        partition.name(),
                        "discarding jobs that are older than retention.ms",
                        jobs = count
                    );
                }
                states.extend(expired);
                (scan, states)
            })?;
            let (scan, states) = next.unwrap_or_default();
            match (scan, self.acknowledge_gaps(partition, &share.name, states)?) {
                (Some(scan), _) => {
                    if !self.scan(partition, &share, scan, task).await? {
                        break;
                    }
                }
                (None, Some(commit)) if task.expiry.get().is_some() => {
                    self.await_commit(partition, commit).await?
                }
                (None, _) => break,
            }
        }
        Ok(())
    }

    /// Reads some batches into the index. Returns false if the log had nothing.
    async fn scan(
        &self,
        partition: &Rc<Partition<B>>,
        share: &Share,
        mut scan: Scan,
        task: &Indexer,
    ) -> Result<bool> {
        let from = scan.offsets.start;
        let isolation = share.terms.isolation();
        let bytes_max = ((scan.offsets.end.0 - from.0) as usize)
            .saturating_mul(RECORD_BYTES_ESTIMATE)
            .min(READ_BYTES_MAX);
        let runs = match self.shard.read_stable(partition, from, isolation, bytes_max).await {
            Err(error) if error.code == Code::OffsetOutOfRange && from < partition.log_start() => {
                return Ok(true);
            }
            read => read?.runs,
        };
        let gap_end =
            if runs.is_empty() { partition.visible_end(isolation, partition.gap_end(from)) } else { from };
        if !scan.only_counts {
            self.note_times(partition, &share.name, &runs)?;
        }
        let mut reader = JobReader::new(runs.iter().flat_map(|run| Batches::new(run)), scan.order);
        let mut jobs = Vec::new();
        loop {
            let has_more = reader.read_slice(&mut jobs, |_| ());
            self.sample_keys(partition, &jobs);
            scan.offsets.end = reader.end.max(gap_end);
            let added = self.with_index(partition, &share.name, |index| {
                let before = index.next_delivery_time();
                let may_continue = index.add(&scan, &jobs);
                let after = index.next_delivery_time();
                if after == Some(UnixMillis(0)) {
                    task.searching_since.set(self.shard.backend.now());
                }
                (may_continue, after != before || index.has_inherited_locks())
            })?;
            let (may_continue, concerns_workers) = added.unwrap_or_default();
            scan.offsets.start = scan.offsets.end;
            if concerns_workers {
                // A waiting worker must learn of a ready job, an earlier due time, and a job that it can
                // resume.
                partition.wake_watchers();
            }
            task.progress.notify_all();
            self.shard.backend.yield_now().await;
            if !(has_more && may_continue) {
                return Ok(!runs.is_empty() || gap_end > from);
            }
        }
    }

    fn sample_keys(&self, partition: &Partition<B>, jobs: &[JobInfo]) {
        self.shard.with_view(|view| {
            if let Some(queue) = view.topic_by_id(partition.topic())
                && queue.settings.orders_by_key()
                && queue.partitions.len() > 1
            {
                self.key_samples.borrow_mut().add(queue, partition.number(), jobs, self.shard.backend.now());
            }
        });
    }

    fn note_times(&self, partition: &Partition<B>, share: &str, runs: &[bytes::Bytes]) -> Result<()> {
        let noted =
            partition.with_acquisitions(share, self.delivery_time(), |acquisitions, bounds, rules| {
                acquisitions.note_times(super::acquire::batch_times(runs), bounds, rules);
            });
        noted.map(drop)
    }
}
