//! The decisions for one tiered replica: when its leader uploads, deletes local records, and deletes objects.

use super::api::{TierReport, TierTotals};
use super::audit::Depth;
use super::auditor::Auditor;
use super::backlog::Backlog;
use super::gap_finder::GapFinder;
use super::history::claim_problem;
use super::local_retention::LocalRetention;
use super::publication::{Leftover, Publication, describe};
use super::retries::{Retries, Work};
use super::{Context, collector, shared_store};
use crate::Partition;
use crate::offset_gaps::OffsetGaps;
use crate::shard::event_summary::summarize;
use crate::tiered::{ClaimState, Stamp};
use flumen_io::IoBackend;
use flumen_log::segment::{DeletedPrefix, Segments};
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Mono, Offset, Result};
use flumen_replication::Term;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The pause between two listings of a sweep.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
/// A claim that takes longer is a problem.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);
/// A store that has refused a manifest for this long may be full.
const FULL_AFTER: Duration = Duration::from_secs(5);

/// What a leader's work depends on. After a change, the leader starts again.
#[derive(Clone, Default, PartialEq)]
struct Conditions {
    term: Term,
    tag: Option<u32>,
    state: ClaimState,
    url: String,
}

/// What a leader has done under some conditions.
#[derive(Default)]
struct Leadership {
    conditions: Conditions,
    since: Mono,
    has_adopted: bool,
    /// The stamp and the first offset of the state whose replaced objects are deleted.
    collected: (Stamp, Offset),
    /// The end of offsets that had no batch to upload.
    empty_to: Offset,
    sweep_at: Mono,
    sweep_cursor: String,
    left: Rc<Leftover>,
    retries: Retries,
}

pub(super) struct TieredReplica<B: IoBackend> {
    context: Rc<Context<B>>,
    pub(super) partition: Rc<Partition<B>>,
    pub(super) auditor: Rc<Auditor<B>>,
    gaps: Rc<GapFinder<B>>,
    local: LocalRetention<B>,
    backlog: RefCell<Backlog>,
    /// The end of the uploaded records, and its place in the segments.
    uploaded: Cell<(Offset, DeletedPrefix)>,
    /// The bytes after the end of the uploaded records.
    pending_bytes: Cell<u64>,
    /// An operator waits for the upload of the records before this offset.
    flush_to: Cell<Offset>,
    leadership: RefCell<Leadership>,
    has_task: Cell<bool>,
}

impl<B: IoBackend> TieredReplica<B> {
    pub(super) fn new(context: &Rc<Context<B>>, partition: &Rc<Partition<B>>) -> Self {
        let (backlog, uploaded, pending_bytes, flush_to, has_task) = Default::default();
        TieredReplica {
            context: context.clone(),
            partition: partition.clone(),
            auditor: Auditor::new(context, partition),
            gaps: GapFinder::new(context, partition),
            local: LocalRetention::new(context, partition),
            backlog,
            uploaded,
            pending_bytes,
            flush_to,
            leadership: RefCell::new(Leadership {
                since: context.shard.backend.now(),
                ..Leadership::default()
            }),
            has_task,
        }
    }

    fn segments(&self) -> &Segments<B> {
        self.partition.log.segments().expect("a partition has segments")
    }

    fn is_alone(&self) -> bool {
        self.context.node.borrow().sharing.is_alone()
    }

    fn now(&self) -> Mono {
        self.context.shard.backend.now()
    }

    /// The bytes that are not uploaded. It is never too high.
    pub(super) fn pending_bytes(&self) -> u64 {
        if self.uploaded.get().0 == self.partition.remote().end() { self.pending_bytes.get() } else { 0 }
    }

    /// Why some kinds of work fail, or cannot start.
    pub(super) fn problem(&self, kinds: impl Fn(Work) -> bool) -> Option<String> {
        if self.partition.corruption().is_some() {
            return Some(
                "its replica is corrupt, so it uploads nothing; run `flumen check`, then `flumen repair`"
                    .to_owned(),
            );
        }
        let leadership = self.leadership.borrow();
        let state = self.context.claim().state;
        let is_overdue = state.is_copy() || self.now().since(leadership.since) > CLAIM_TIMEOUT;
        leadership
            .retries
            .problem(kinds)
            .map(|error| error.message)
            .or(claim_problem(state).filter(|_| is_overdue))
    }

    /// Whether acknowledged records are known to be unreadable because of the store.
    pub(super) fn is_unreadable(&self) -> bool {
        let remote = self.partition.remote();
        let reachability = &self.context.node.borrow().reachability;
        !self.auditor.findings().lost(&self.partition).is_empty()
            || (remote.has_records() && reachability.is_cut_off())
            || (remote.awaits_adoption() && self.problem(|_| true).is_some())
    }

    /// Repeats failed work at once, because an operator waits for it.
    pub(super) fn retry_now(&self) {
        self.leadership.borrow_mut().retries.retry_now();
    }

    /// Makes the upload of the records before an offset due. Returns whether it is done.
    pub(super) fn flush(&self, to: Offset) -> bool {
        self.flush_to.update(|old| old.max(to));
        self.partition.remote().manifest().is_some()
            && self.partition.corruption().is_none()
            && self.partition.remote().end().max(self.leadership.borrow().empty_to) >= to
    }

    pub(super) fn report(&self) -> TierReport {
        let alone = self.is_alone().then(|| shared_store::PROBLEM.to_owned());
        let is_detached = self.context.claim().state == ClaimState::Detached;
        let remote = self.partition.remote();
        let upload = if is_detached { None } else { self.problem(|_| true).or(alone) };
        let loss = self.auditor.loss().map(|error| error.message);
        let cut_off = || self.is_unreadable().then(|| "its leader cannot use the object store".to_owned());
        let read = self
            .context
            .cache
            .failure(self.partition.raft_group())
            .map(|(_, error)| error.message)
            .or_else(cut_off);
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
            problem: loss.or(upload).or(read),
        }
    }

    /// The replica's part of a pass. It never waits for the store.
    pub(super) async fn visit(self: &Rc<Self>) {
        let partition = &self.partition;
        // Followers sample too, so that a failover resets no age.
        self.backlog.borrow_mut().record(self.now(), partition.remote().end(), partition.high_watermark());
        self.local.sample();
        partition.lacks_remote_records.set(partition.is_serving() && self.is_unreadable());
        if !partition.is_serving() {
            return;
        }
        self.measure().await;
        let conditions = self.conditions();
        if self.leadership.borrow().conditions != conditions && !self.has_task.get() {
            // An earlier leader may have left an orphan.
            let shard = &self.context.shard;
            let sweep_at = self
                .now()
                .plus(Duration::from_millis(shard.backend.entropy() % shard.limits.tiering_upload_ms));
            self.leadership.replace(Leadership {
                conditions,
                since: self.now(),
                sweep_at,
                ..Leadership::default()
            });
            self.auditor.request();
        }
        if partition.remote().manifest().is_some() && !partition.remote().awaits_adoption() {
            self.auditor.visit();
            self.gaps.visit();
        }
        if !self.has_task.get() && self.next_work().is_some() {
            self.has_task.set(true);
            self.context.shard.spawn(self.clone().work());
        }
    }

    async fn measure(&self) {
        let segments = self.segments();
        let end = self.partition.remote().end();
        let shard = &self.context.shard;
        let prefix = segments
            .retention()
            .deleted_prefix(&shard.backend, shard.log.budget(), end, self.uploaded.get().1)
            .await;
        let bytes = segments.retention().retained_bytes(end, prefix.unwrap_or_default());
        self.pending_bytes.set(if prefix.is_some() { bytes } else { bytes.min(segments.unflushed_bytes()) });
        self.uploaded.set((end, prefix.unwrap_or_default()));
    }

    fn conditions(&self) -> Conditions {
        let url = self
            .context
            .shard
            .with_view(|view| view.tiering().map(|tiering| tiering.url.clone()))
            .unwrap_or_default();
        let claim = self.context.claim();
        Conditions { term: self.partition.leader_epoch(), tag: claim.tag(), state: claim.state, url }
    }

    fn next_work(&self) -> Option<Work> {
        let due = self.due_work()?;
        self.leadership.borrow_mut().retries.choose(
            &due,
            self.auditor.is_busy().then_some(Work::Repair),
            self.now(),
        )
    }

    /// `None` once the conditions have changed.
    fn due_work(&self) -> Option<Vec<Work>> {
        let partition = &self.partition;
        let view = self.context.shard.view();
        let leadership = self.leadership.borrow();
        let remote = partition.remote();
        let Conditions { term, state: claim_state, .. } = &leadership.conditions;
        if remote.check_leads(*term).is_err()
            || leadership.conditions != self.conditions()
            || self.context.shard.is_closing()
        {
            return None;
        }
        let topic = view.topic_by_id(partition.topic())?;
        let state = remote.state();
        let is_used = topic.settings.is_tiered() || state.manifest.is_some();
        if is_used && topic.settings.deletes_remote_records() && view.version() > state.metadata_version {
            return Some(vec![Work::Disable]);
        } else if !claim_state.writes() {
            let must_adopt = *claim_state == ClaimState::Outranked && remote.awaits_adoption();
            return Some(if must_adopt { vec![Work::Adopt] } else { Vec::new() });
        } else if is_used && (!leadership.has_adopted || remote.awaits_adoption()) {
            return Some(vec![Work::Adopt]);
        } else if is_used && partition.compaction_order().is_some() {
            return Some(vec![Work::Refuse]);
        }
        let is_current = state.manifest.is_some_and(|old| {
            (old.log_start, old.topic_digest)
                == (partition.log_start(), describe(&self.context, partition, topic).topic_digest())
                && !view.store_claim().is_some_and(|claim| claim.lineage.is_superseded(old.name))
        });
        let all = [
            (Work::Repair, self.auditor.needs_repair()),
            (Work::DeleteReplaced, leadership.collected.0 != state.stamp),
            (
                Work::DeleteLocal,
                topic.settings.uploads()
                    && shared_store::is_trusted(&self.context)
                    && self.local.due(&self.auditor).is_some(),
            ),
            (Work::Upload, topic.settings.uploads() && self.is_upload_due(leadership.empty_to)),
            (Work::Describe, is_used && !is_current),
            (Work::Sweep, self.now() >= leadership.sweep_at),
        ];
        Some(all.into_iter().filter_map(|(work, is_due)| is_due.then_some(work)).collect())
    }

    fn is_upload_due(&self, empty_to: Offset) -> bool {
        let limits = &self.context.shard.limits;
        let end = self.partition.remote().end();
        self.partition.last_stable_offset() > end.max(empty_to)
            && (self.pending_bytes() as usize >= limits.tiering_object_bytes
                || self.backlog.borrow().age(self.now(), end)
                    >= Duration::from_millis(limits.tiering_upload_ms)
                || end < self.flush_to.get()
                // A restore must know of a gap, or it could reuse the offsets after it.
                || OffsetGaps::may_be_in(end..self.partition.last_stable_offset())
                || self.local.needs_upload())
    }

    async fn work(self: Rc<Self>) {
        loop {
            let _permit = self.context.workers.acquire().await;
            self.measure().await;
            let Some(work) = self.next_work() else { break };
            let error = Box::pin(self.carry_out(work)).await.err();
            if self.due_work().is_none() {
                break;
            }
            if let Some(error) = &error {
                let events = &self.context.shard.events;
                summarize!(
                    events,
                    Warn,
                    self.partition.name(),
                    "failed to update the object store; retrying",
                    error = error
                );
            }
            let mut leadership = self.leadership.borrow_mut();
            let has_succeeded = error.is_none();
            // Failed attempts leave garbage at any offset.
            if leadership.retries.record(work, error, self.now()) && has_succeeded && work != Work::Sweep {
                leadership.sweep_at = self.now();
            }
        }
        self.has_task.set(false);
    }

    fn begin(&self) -> Result<Publication<'_, B>> {
        assert!(self.has_task.get(), "only the one task of a replica publishes");
        let leadership = self.leadership.borrow();
        Publication::begin(
            &self.context,
            &self.partition,
            leadership.conditions.term,
            leadership.left.clone(),
        )
    }

    async fn carry_out(&self, work: Work) -> Result<()> {
        let context = &self.context;
        let partition = &self.partition;
        let leadership = &self.leadership;
        match work {
            Work::Refuse => {
                let message =
                    "it was compacted earlier, so it cannot be tiered; copy its records to a new topic";
                return Err(partition.error(Code::InvalidSetting, message));
            }
            Work::Disable => self.begin()?.disable().await?,
            Work::Adopt => {
                let before = partition.remote().state().stamp;
                Box::pin(self.begin()?.adopt()).await?;
                leadership.borrow_mut().has_adopted = true;
                if partition.remote().state().stamp != before {
                    self.auditor.request();
                }
            }
            Work::Repair => Box::pin(self.repair()).await?,
            Work::DeleteLocal => {
                let to = self.local.confirm(&self.auditor).await?;
                self.begin()?.move_local_start(to).await?;
            }
            Work::Upload => self.upload().await?,
            Work::Describe => {
                let result = Box::pin(self.begin()?.extend(None)).await;
                if result.is_err() && leadership.borrow().retries.failing_for(work, self.now()) >= FULL_AFTER
                {
                    collector::delete_expired(context, partition).await?;
                }
                result?;
            }
            Work::DeleteReplaced | Work::Sweep => Box::pin(self.collect(work)).await?,
        }
        Ok(())
    }

    async fn upload(&self) -> Result<()> {
        let end = self.partition.remote().end();
        let stable = self.partition.last_stable_offset();
        let bytes = (self.pending_bytes() as usize + BACKFILL_CHUNK_BYTES)
            .min(self.context.shard.limits.tiering_object_bytes);
        Box::pin(self.begin()?.extend(Some(bytes))).await?;
        if self.partition.remote().end() == end {
            // These offsets have no batch, and must not make another upload due.
            self.leadership.borrow_mut().empty_to = stable;
        }
        Ok(())
    }

    async fn repair(&self) -> Result<()> {
        let _turn = self.auditor.exclude().await;
        let mut findings = self.auditor.findings();
        if self.partition.remote().manifest().is_none_or(|current| current.name != findings.audited) {
            findings = self.auditor.refresh(Depth::Name).await?;
        }
        if self.auditor.needs_repair() {
            self.begin()?.repair(&findings).await?;
            self.leadership.borrow_mut().sweep_at = self.now();
            let after = self.auditor.refresh(Depth::Name).await?;
            if after.intact <= findings.intact && self.auditor.needs_repair() {
                return Err(self.partition.error(
                    Code::ReadFailed,
                    "its objects are still missing or corrupt after a repair; check the store",
                ));
            }
        }
        Ok(())
    }

    async fn collect(&self, work: Work) -> Result<()> {
        let context = &self.context;
        let partition = &self.partition;
        let leadership = &self.leadership;
        let state = partition.remote().state();
        if collector::delete_old_manifests(context, partition).await? {
            leadership.borrow_mut().has_adopted = false;
            return Err(
                partition.error(Code::ReadFailed, "the object store has a later manifest than this leader")
            );
        }
        let first = state
            .manifest
            .and_then(|manifest| manifest.oldest)
            .map_or(Offset(u64::MAX), |oldest| oldest.base);
        let cursor = leadership.borrow().sweep_cursor.clone();
        let is_swept = leadership.borrow().collected.1 == first;
        let rest = match work {
            Work::Sweep => collector::sweep(context, partition, &cursor, Offset(u64::MAX)).await,
            _ if is_swept => Ok(None),
            _ => collector::sweep(context, partition, "", first).await,
        };
        // The cause may be a lost manifest.
        let rest = rest.inspect_err(|_| {
            if let Some(manifest) = state.manifest {
                self.auditor.suspect(manifest.name);
            }
        })?;
        let mut leadership = leadership.borrow_mut();
        match work {
            Work::Sweep => {
                leadership.sweep_at = context.next_sweep();
                leadership.sweep_cursor = String::new();
            }
            _ => leadership.collected = (state.stamp, first),
        }
        // A long deletion continues between uploads.
        if let Some(cursor) = rest {
            leadership.sweep_at = self.now().plus(SWEEP_PAUSE);
            leadership.sweep_cursor = cursor;
        }
        Ok(())
    }
}
