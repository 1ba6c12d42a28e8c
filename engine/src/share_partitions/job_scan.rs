//! An operator's scan over the unfinished jobs of a queue's partition, which lists or cancels them. It reads
//! the log, because the index has only hashes of keys, and only the jobs near the workers.

use super::SharePartitions;
use super::job_reader::JobReader;
use crate::partition::{Partition, unknown_share_group};
use crate::shares::{Acquisitions, JobInfo, JobOrder, JobState, PartitionBounds, Rules, Share};
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::Isolation;
use flumen_model::{Offset, Result, UnixMillis};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A page ends after this many reads, or with the time slice in which it reaches this many jobs.
const READS_PER_PAGE: usize = 64;
const JOBS_PER_PAGE: usize = 1_000;
const READ_BYTES: usize = 64 << 10;
const KEY_BYTES_SHOWN: usize = 256;

/// The jobs that a scan selects.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct JobQuery {
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// The key of the selected jobs.
    pub key: Option<Vec<u8>>,
    /// Whether ready jobs are selected too.
    pub includes_ready: bool,
    /// Whether to cancel those that are [cancellable](JobState::is_cancellable).
    pub cancels: bool,
}

/// A job as it was before any cancellation.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct JobRow {
    /// Its offset.
    pub offset: Offset,
    /// The job's state.
    pub state: JobState,
    /// Its deliveries so far.
    pub deliveries: u8,
    /// Its due time, or 0.
    pub due: UnixMillis,
    /// The start of its key.
    pub key: Option<Vec<u8>>,
}

/// The first of the selected jobs.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct JobPage {
    /// The jobs, in offset order.
    pub jobs: Vec<JobRow>,
    /// Where to continue; `None` at the end.
    pub next: Option<Offset>,
}

/// The scan of one page.
pub struct JobScan<'a, B: IoBackend> {
    shares: &'a SharePartitions<B>,
    partition: &'a Rc<Partition<B>>,
    owner: Share,
    query: JobQuery,
    found: Vec<(JobInfo, Option<Vec<u8>>)>,
}

impl<'a, B: IoBackend> JobScan<'a, B> {
    /// Runs a query. Cancellations are durable when this returns.
    ///
    /// # Errors
    /// As [`SharePartitions::owner_of`] and [`SharePartitions::acknowledge`].
    pub async fn run(
        shares: &'a Rc<SharePartitions<B>>,
        partition: &'a Rc<Partition<B>>,
        query: JobQuery,
    ) -> Result<JobPage> {
        let owner = shares.owner_of(partition)?;
        shares.open_share(partition, &owner).await?;
        if let Some(indexer) = shares.start_indexer(partition) {
            indexer.wait(&shares.shard.backend, || false).await?;
        }
        let mut scan = JobScan { shares, partition, owner, query, found: Vec::new() };
        for _ in 0..READS_PER_PAGE {
            if scan.found.len() >= JOBS_PER_PAGE || !scan.skip_finished()? {
                break;
            }
            scan.read().await?;
        }
        let next = scan.skip_finished()?.then_some(scan.query.from);
        Ok(JobPage { jobs: scan.finish().await?, next })
    }

    fn with_state<T>(
        &self,
        access: impl FnOnce(&mut Acquisitions, &PartitionBounds, &Rules) -> T,
    ) -> Result<T> {
        let name = &self.owner.name;
        self.partition
            .with_acquisitions(name, self.shares.delivery_time(), access)?
            .ok_or_else(|| unknown_share_group(name))
    }

    /// Returns whether any offsets remain.
    fn skip_finished(&mut self) -> Result<bool> {
        let remaining = self.with_state(|acquisitions, bounds, rules| {
            let is_rest_ready = rules.order == JobOrder::NONE && !self.query.includes_ready;
            let end = if is_rest_ready { acquisitions.acquired_to() } else { bounds.end };
            acquisitions.first_unfinished(self.query.from.max(bounds.log_start).min(end))
                ..end.min(self.query.end)
        })?;
        self.query.from = remaining.start;
        Ok(!remaining.is_empty())
    }

    async fn read(&mut self) -> Result<()> {
        let from = self.query.from;
        let runs = match self
            .shares
            .shard
            .read_stable(self.partition, from, Isolation::Filtered, READ_BYTES)
            .await
        {
            _ if from < self.partition.log_start() => return Ok(()),
            read => read?.runs,
        };
        if runs.is_empty() {
            self.query.from = self.partition.gap_end(from).max(from.plus(1));
        }
        let order = JobOrder::of(&self.partition.settings());
        let mut reader = JobReader::new(runs.iter().flat_map(|run| Batches::new(run)), order);
        let mut jobs = Vec::new();
        let mut has_more = true;
        while has_more && self.found.len() < JOBS_PER_PAGE {
            let wanted = self.query.key.as_deref();
            let mut keys = BTreeMap::new();
            has_more = reader.read_slice(&mut jobs, |record| {
                if let Some(key) = record.key.filter(|key| wanted.is_none_or(|wanted| wanted == *key)) {
                    keys.insert(record.offset, key[..key.len().min(KEY_BYTES_SHOWN)].to_vec());
                }
            });
            jobs.retain(|job| {
                (from..self.query.end).contains(&job.offset)
                    && (wanted.is_none() || keys.contains_key(&job.offset))
            });
            self.with_state(|acquisitions, bounds, _| {
                jobs.retain(|job| self.selected(acquisitions, bounds, *job).is_some())
            })?;
            self.found.extend(jobs.iter().map(|job| (*job, keys.remove(&job.offset))));
            self.query.from = self.query.from.max(reader.end);
            self.shares.shard.backend.yield_now().await;
        }
        Ok(())
    }

    fn selected(
        &self,
        acquisitions: &Acquisitions,
        bounds: &PartitionBounds,
        job: JobInfo,
    ) -> Option<(JobState, u8)> {
        let found = acquisitions.state_of(job, bounds.now.wall).filter(|_| job.offset >= bounds.log_start);
        found.filter(|(state, _)| self.query.includes_ready || *state != JobState::Ready)
    }

    /// Takes the states again, because workers have gone on during the reads. There is no await from there to
    /// the proposal.
    async fn finish(self) -> Result<Vec<JobRow>> {
        self.shares.wait_to_acknowledge().await;
        let mut rows = Vec::new();
        let states = self.with_state(|acquisitions, bounds, rules| {
            let mut cancelled = Vec::new();
            for (job, key) in &self.found {
                let Some((state, deliveries)) = self.selected(acquisitions, bounds, *job) else { continue };
                rows.push(JobRow { offset: job.offset, state, deliveries, due: job.due, key: key.clone() });
                cancelled.extend((self.query.cancels && state.is_cancellable()).then_some(*job));
            }
            acquisitions.resolve_cancelled(&cancelled, bounds, rules)
        })?;
        let states = states.map_err(|error| self.partition.named(error))?;
        if let Some(commit) = self.shares.acknowledge_gaps(self.partition, &self.owner.name, states)? {
            self.shares.await_commit(self.partition, commit).await?;
        }
        Ok(rows)
    }
}
