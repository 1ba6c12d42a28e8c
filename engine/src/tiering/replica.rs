//! The decisions for one tiered replica: when its leader uploads, deletes local records, and deletes objects.

use super::api::{TierReport, TierTotals};
use super::backlog::Backlog;
use super::publication::{Publication, describe};
use super::{Context, collector};
use crate::Partition;
use crate::retention::AppendTimes;
use crate::shard::event_summary::summarize;
use crate::tiered::{Stamp, TierCommand};
use flumen_io::IoBackend;
use flumen_log::segment::{DeletedPrefix, Segments};
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Error, Mono, Offset, Result, UnixMillis};
use flumen_replication::Term;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// On average, all objects are searched for orphans after this many upload intervals: daily by default.
const SWEEP_INTERVALS: u64 = 24;

/// A leader's next change of the store.
#[derive(Clone, Copy)]
enum Work {
    Refuse,
    Disable,
    Adopt,
    DeleteReplaced,
    Publish(Option<usize>),
    Sweep,
}

/// What a leader has done in its term.
#[derive(Default)]
struct Leadership {
    term: Term,
    has_adopted: bool,
    is_disabling: bool,
    proposed_local_start: Offset,
    /// The stamp and the first offset of the state whose replaced objects are deleted.
    collected: (Stamp, Offset),
    /// The end of offsets that had no batch to upload.
    empty_to: Offset,
    sweep_at: Mono,
    sweep_cursor: String,
    problem: Option<Error>,
}

pub(super) struct TieredReplica<B: IoBackend> {
    context: Rc<Context<B>>,
    pub(super) partition: Rc<Partition<B>>,
    backlog: RefCell<Backlog>,
    appends: RefCell<AppendTimes>,
    /// The end of the uploaded records, and its place in the segments.
    uploaded: Cell<(Offset, DeletedPrefix)>,
    /// The bytes after that.
    pending_bytes: Cell<u64>,
    leadership: RefCell<Leadership>,
    has_task: Cell<bool>,
}

impl<B: IoBackend> TieredReplica<B> {
    pub(super) fn new(context: &Rc<Context<B>>, partition: &Rc<Partition<B>>) -> Self {
        let (backlog, appends, uploaded, pending_bytes, leadership, has_task) = Default::default();
        TieredReplica {
            context: context.clone(),
            partition: partition.clone(),
            backlog,
            appends,
            uploaded,
            pending_bytes,
            leadership,
            has_task,
        }
    }

    fn segments(&self) -> &Segments<B> {
        self.partition.log.segments().expect("a partition has segments")
    }

    fn now(&self) -> Mono {
        self.context.shard.backend.now()
    }

    /// The bytes that are not uploaded. It is never too high.
    pub(super) fn pending_bytes(&self) -> u64 {
        if self.uploaded.get().0 == self.partition.remote().end() { self.pending_bytes.get() } else { 0 }
    }

    pub(super) fn report(&self) -> TierReport {
        let (remote, upload) = (self.partition.remote(), self.leadership.borrow().problem.clone());
        let read = self.context.cache.failure(self.partition.raft_group());
        let totals = TierTotals {
            local_bytes: self.partition.bytes(),
            remote_bytes: remote.manifest().map_or(0, |manifest| manifest.bytes()),
            upload_lag_bytes: self.pending_bytes.get(),
            upload_lag_ms: self.backlog.borrow().age(self.now(), remote.end()).as_millis() as u64,
            partitions_failing_uploads: upload.is_some().into(),
            partitions_failing_reads: read.is_some().into(),
        };
        TierReport {
            local_start: remote.local_start().0,
            remote_end: remote.end().0,
            totals,
            problem: upload.or(read).map(|error| error.message),
        }
    }

    /// The replica's part of a pass. It never waits for the store.
    pub(super) async fn visit(self: &Rc<Self>) {
        let (partition, term) = (&self.partition, self.partition.leader_epoch());
        // Followers sample too, so that a failover resets no age.
        self.backlog.borrow_mut().record(self.now(), partition.remote().end(), partition.high_watermark());
        let window = Duration::from_millis(partition.settings().local_retention_ms().unwrap_or(0));
        self.appends.borrow_mut().record(self.now(), partition.high_watermark(), window);
        if !partition.is_serving() {
            return;
        }
        self.measure().await;
        if self.leadership.borrow().term != term && !self.has_task.get() {
            *self.leadership.borrow_mut() =
                Leadership { term, sweep_at: self.next_sweep(), ..Leadership::default() };
        }
        self.delete_local_records();
        if !self.has_task.get() && self.next_work().is_some() {
            self.has_task.set(true);
            self.context.shard.spawn(self.clone().work());
        }
    }

    async fn measure(&self) {
        let (segments, end, shard) = (self.segments(), self.partition.remote().end(), &self.context.shard);
        let prefix =
            segments.deleted_prefix(&shard.backend, shard.log.budget(), end, self.uploaded.get().1).await;
        let bytes = segments.retained_bytes(end, prefix.unwrap_or_default());
        self.pending_bytes.set(if prefix.is_some() { bytes } else { bytes.min(segments.unflushed_bytes()) });
        self.uploaded.set((end, prefix.unwrap_or_default()));
    }

    fn next_sweep(&self) -> Mono {
        let shard = &self.context.shard;
        self.now().plus(Duration::from_millis(
            shard.backend.entropy() % (2 * SWEEP_INTERVALS * shard.limits.tiering_upload_ms),
        ))
    }

    /// The offset below which the local retention keeps nothing.
    fn wanted_local_start(&self) -> Offset {
        let (segments, settings, shard) = (self.segments(), self.partition.settings(), &self.context.shard);
        let is_low = shard.is_disk_low()
            || shard.with_view(|view| {
                self.partition.other_replicas().into_iter().any(|place| view.is_low_on_space(place))
            });
        let by_size = if is_low { Some(0) } else { settings.local_retention_bytes() }
            .and_then(|bytes| segments.expired_by_size(bytes));
        let by_age = settings.local_retention_ms().map(|ms| {
            let cutoff = UnixMillis(shard.time.corrected_time().0.saturating_sub_unsigned(ms));
            // Records with old timestamps must not make each pass start a new object and segment.
            let sealed_end = segments.expired_by_size(0).unwrap_or_default();
            let appended = self.appends.borrow().older_than(self.now(), Duration::from_millis(ms));
            segments.expired_by_age(cutoff, sealed_end).unwrap_or_default().max(appended)
        });
        // Active segments alone can fill a drive.
        let is_full = shard.log.is_full().then(|| self.partition.high_watermark());
        by_size.max(by_age).max(is_full).unwrap_or_default()
    }

    fn frees_space(&self, from: Offset, to: Offset) -> bool {
        to > from && self.segments().bytes_below(to) > self.segments().bytes_below(from)
    }

    fn delete_local_records(&self) {
        let (remote, mut leadership) = (self.partition.remote(), self.leadership.borrow_mut());
        if !self.partition.settings().uploads() || leadership.is_disabling || remote.awaits_adoption() {
            return;
        }
        let from = remote.local_start().max(leadership.proposed_local_start);
        let has_loss = remote.replaces_loss(from);
        let to = if has_loss { remote.end() } else { self.wanted_local_start().min(remote.end()) }
            .min(self.partition.high_watermark());
        let command = TierCommand::MoveLocalStart { log_start: self.partition.log_start(), local_start: to };
        if (has_loss || self.frees_space(from, to)) && remote.propose(leadership.term, &command).is_ok() {
            leadership.proposed_local_start = to;
            self.context.shard.mark_dirty(&*self.partition);
            self.context.shard.flush();
        }
    }

    fn next_work(&self) -> Option<Work> {
        let (partition, view, leadership) =
            (&self.partition, self.context.shard.view(), self.leadership.borrow());
        partition.remote().check_leads(leadership.term).ok().filter(|()| !self.context.shard.is_closing())?;
        let (topic, state) = (view.topic_by_id(partition.topic())?, partition.remote().state());
        let is_used = topic.settings.is_tiered() || state.manifest.is_some();
        let is_current = || {
            state.manifest.is_some_and(|old| {
                (old.log_start, old.topic_digest)
                    == (partition.log_start(), describe(&self.context, partition, topic).topic_digest())
            })
        };
        Some(
            if is_used && topic.settings.deletes_remote_records() && view.version() > state.metadata_version {
                Work::Disable
            } else if is_used && (!leadership.has_adopted || partition.remote().awaits_adoption()) {
                Work::Adopt
            } else if is_used && partition.compaction_order().is_some() {
                Work::Refuse
            // Uploads come first while deletions fail.
            } else if leadership.collected.0 != state.stamp && leadership.problem.is_none() {
                Work::DeleteReplaced
            } else if let Some(bytes) =
                self.due_upload(leadership.empty_to).filter(|_| topic.settings.uploads())
            {
                Work::Publish(Some(bytes))
            } else if is_used && !is_current() {
                Work::Publish(None)
            } else if leadership.collected.0 != state.stamp || leadership.problem.is_some() {
                Work::DeleteReplaced
            } else {
                return (self.now() >= leadership.sweep_at).then_some(Work::Sweep);
            },
        )
    }

    /// The size of the object to upload now.
    fn due_upload(&self, empty_to: Offset) -> Option<usize> {
        let (limits, end, stable) =
            (&self.context.shard.limits, self.partition.remote().end(), self.partition.last_stable_offset());
        let (pending, age) = (self.pending_bytes() as usize, self.backlog.borrow().age(self.now(), end));
        let is_due = || {
            pending >= limits.tiering_object_bytes
                || age >= Duration::from_millis(limits.tiering_upload_ms)
                || self.frees_space(end, self.wanted_local_start())
        };
        (stable > end.max(empty_to) && is_due())
            .then(|| (pending + BACKFILL_CHUNK_BYTES).min(limits.tiering_object_bytes))
    }

    async fn work(self: Rc<Self>) {
        let shard = &self.context.shard;
        loop {
            let permit = self.context.workers.acquire().await;
            self.measure().await;
            let Some(work) = self.next_work() else { break };
            let problem = Box::pin(self.carry_out(work)).await.err();
            drop(permit);
            self.leadership.borrow_mut().problem = problem.clone();
            match problem {
                None => self.delete_local_records(),
                Some(error) if self.next_work().is_some() => {
                    summarize!(
                        shard.events,
                        Warn,
                        self.partition.name(),
                        "failed to update the object store; retrying",
                        error = error
                    );
                    shard.backend.sleep(RETRY_INTERVAL).await;
                }
                Some(_) => break,
            }
        }
        self.has_task.set(false);
    }

    async fn carry_out(&self, work: Work) -> Result<()> {
        let (context, partition, leadership) = (&self.context, &self.partition, &self.leadership);
        let term = leadership.borrow().term;
        match work {
            Work::Refuse => {
                return Err(partition.error(
                    Code::InvalidSetting,
                    "it was compacted earlier, so it cannot be tiered; copy its records to a new topic",
                ));
            }
            Work::Disable => {
                leadership.borrow_mut().is_disabling = true;
                let result = async { Publication::begin(context, partition, term)?.disable().await }.await;
                leadership.borrow_mut().is_disabling = false;
                result?;
            }
            Work::Adopt => {
                Publication::begin(context, partition, term)?.adopt().await?;
                leadership.borrow_mut().has_adopted = true;
            }
            Work::Publish(bytes) => {
                let (end, stable) = (partition.remote().end(), partition.last_stable_offset());
                Publication::begin(context, partition, term)?.extend(bytes).await?;
                if bytes.is_some() && partition.remote().end() == end {
                    leadership.borrow_mut().empty_to = stable;
                }
            }
            Work::DeleteReplaced => {
                let state = partition.remote().state();
                let first = state
                    .manifest
                    .and_then(|manifest| manifest.oldest)
                    .map_or(Offset(u64::MAX), |oldest| oldest.base);
                collector::delete_old_manifests(context, partition).await?;
                let is_swept = leadership.borrow().collected.1 == first;
                let rest =
                    if is_swept { None } else { collector::sweep(context, partition, "", first).await? };
                let mut leadership = leadership.borrow_mut();
                leadership.collected = (state.stamp, first);
                // A long deletion continues between uploads.
                if let Some(cursor) = rest {
                    (leadership.sweep_at, leadership.sweep_cursor) = (self.now(), cursor);
                }
            }
            Work::Sweep => {
                collector::delete_old_manifests(context, partition).await?;
                let cursor = leadership.borrow().sweep_cursor.clone();
                let next = collector::sweep(context, partition, &cursor, Offset(u64::MAX)).await?;
                let mut leadership = leadership.borrow_mut();
                leadership.sweep_at =
                    if next.is_some() { self.now().plus(RETRY_INTERVAL) } else { self.next_sweep() };
                leadership.sweep_cursor = next.unwrap_or_default();
            }
        }
        Ok(())
    }
}
