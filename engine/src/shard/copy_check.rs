//! The checks that a replica really has its records. A copy counts only if it is there: a shard compares the
//! lists of segments with the files, and a leader reads its whole copy before it gives up the others.

use super::Shard;
use super::event_summary::summarize;
use crate::metadata::{self, MetadataView, NodeState};
use crate::partition::{Partition, PartitionCommand};
use crate::partition_name::log_partition;
use flumen_io::local::ScanPacer;
use flumen_io::{IoBackend, Mono};
use flumen_log::segment::ReadBudget;
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Offset, RaftGroupId};
use flumen_replication::Conf;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// A comparison of the files costs one `stat` per segment, so its interval grows with their number.
const FILE_CHECK_INTERVAL_PER_SEGMENT: Duration = Duration::from_millis(50);
const FILE_CHECK_INTERVAL_MIN: Duration = Duration::from_secs(5);
const FILE_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// A write that finds a file gone causes a comparison within this time.
const FILE_CHECK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one shard's checks.
#[derive(Default)]
pub(super) struct CopyChecks {
    is_checking_files: Cell<bool>,
    /// Only one verification runs at a time, so that the rate limit holds.
    is_verifying: Cell<bool>,
    verifications: RefCell<BTreeMap<RaftGroupId, Verification>>,
}

/// The progress of reading one replica for one reassignment.
#[derive(Clone, Copy)]
struct Verification {
    ticket: u64,
    /// The records below it are intact.
    next: Offset,
    /// Later records were written while the verification ran.
    end: Offset,
}

/// The ticket of a reassignment that deletes copies and makes none. A new copy needs no verification, because
/// its source checks every batch that it sends.
fn ticket_of_shrink(view: &MetadataView, placed: &metadata::Partition) -> Option<u64> {
    let reassignment = placed.reassignment.as_ref()?;
    let (target, outgoing) = placed.replicas.split_at(reassignment.target_len);
    // So neither a cancellation nor an accepted loss waits.
    let is_copy = |replica: &metadata::Replica| {
        !placed.is_adding(replica) && view.node(replica.node).is_some_and(|one| one.state != NodeState::Lost)
    };
    let makes_copy = target.iter().any(|replica| placed.is_adding(replica));
    (!makes_copy && outgoing.iter().any(is_copy)).then_some(reassignment.ticket)
}

impl<B: IoBackend> Shard<B> {
    /// Whether no other replica can supply a partition's records: there is none, or all are still copying them.
    pub(super) fn has_only_copy(&self, partition: &Partition<B>) -> bool {
        let state = partition.log.state();
        let conf = &state.start.conf;
        let is_only_listed = || {
            let view = self.view.borrow();
            let only = view.partition(partition.raft_group()).and_then(|(_, placed)| view.only_copy(placed));
            only.is_some_and(|only| only.id == state.replica)
        };
        conf.is_sole_voter(state.replica) && (conf.learners.is_empty() || is_only_listed())
    }

    /// Lets a corrupt replica serve its intact records again after a cancelled reassignment. It has no driver
    /// that could remove the deleted learners.
    pub(super) fn drop_deleted_learners(&self, partition: &Partition<B>, placed: &metadata::Partition) {
        let own = partition.log.state().replica;
        let is_sole_voter = partition.log.state().start.conf.is_sole_voter(own);
        let is_alone = matches!(placed.replicas[..], [only] if only.id == own);
        if partition.driver.borrow().is_none() && is_sole_voter && is_alone {
            partition.log.set_conf(Conf::of_voters([own]));
            self.refresh_role(partition, false);
        }
    }

    /// Starts to compare each replica's list of segments with its files, now and at intervals.
    pub(super) fn start_file_check(self: &Rc<Self>) {
        self.copy_checks.is_checking_files.set(true);
        let this = self.clone();
        drop(self.backend.spawn(async move {
            let mut due = this.check_files_of(this.partitions()).await;
            this.copy_checks.is_checking_files.set(false);
            this.progress.notify_all();
            let (backend, shard) = (this.backend.clone(), Rc::downgrade(&this));
            drop(this);
            loop {
                backend.sleep(FILE_CHECK_POLL_INTERVAL).await;
                let Some(this) = shard.upgrade().filter(|shard| !shard.closing.get()) else { return };
                if this.log.take_file_check_request() || backend.now() >= due {
                    // The files of an incomplete replica are still being written.
                    let complete = this.partitions().into_iter().filter(|one| one.log.is_complete());
                    due = this.check_files_of(complete).await;
                }
            }
        }));
    }

    /// Returns the time of the next comparison.
    async fn check_files_of(self: &Rc<Self>, partitions: impl IntoIterator<Item = Rc<Partition<B>>>) -> Mono {
        let mut pacer = ScanPacer::new(&self.backend);
        let mut interval = Duration::ZERO;
        for partition in partitions {
            self.check_files(&partition).await;
            let segments = partition.log.segments().map_or(0, |segments| segments.segments());
            interval += FILE_CHECK_INTERVAL_PER_SEGMENT * segments.max(1) as u32;
            pacer.pause().await;
        }
        self.backend.now().plus(interval.clamp(FILE_CHECK_INTERVAL_MIN, FILE_CHECK_INTERVAL_MAX))
    }

    /// Returns once the replicas' reports include the result of the file check.
    pub(super) async fn wait_for_file_check(&self) {
        while self.copy_checks.is_checking_files.get() && !self.closing.get() {
            self.progress.notified().await;
        }
    }

    async fn check_files(self: &Rc<Self>, partition: &Rc<Partition<B>>) {
        let is_listed = self.view.borrow().partition(partition.raft_group()).is_some();
        let is_wanted = || !self.closing.get() && !partition.closed.get() && partition.corruption().is_none();
        let Some(segments) = partition.log.segments().filter(|_| is_listed && is_wanted()) else { return };
        if segments.repairer().has_suspects() {
            self.locate_corruption(partition).await;
        }
        let missing = segments.repairer().missing_files(&self.backend, newest_log_start(partition)).await;
        let Some(first) = missing.first().filter(|_| is_wanted()) else { return };
        if let Some(index) = segments.repairer().last_reference_into(&missing) {
            // A start would end the log at the first batch that it cannot read back, before all later records.
            let (log, raft_group) = (self.log.clone(), partition.log.clone());
            drop(self.backend.spawn(async move { log.checkpointed_up_to(&raft_group, index).await }));
        }
        if self.has_only_copy(partition) {
            // It stays writable until a read needs those records, as with any corruption that is not found yet.
            if segments.repairer().note_missing_file(missing.last().unwrap_or(first)) {
                log_partition!(error, partition.name(), files = missing.len(), from = first.from.0,
                    first = %first.corruption.file.display(),
                    "segment files are missing or too short, and there is no other replica; stop the node, and \
                     put them back or run `flumen repair`");
            }
        } else {
            missing.iter().for_each(|one| segments.repairer().mark_for_rewrite(one));
            self.fail_over_corrupt_replica(partition, first);
        }
    }

    /// Whether a leader that stays may go on with a reassignment. If that needs a verification, this starts it.
    pub(super) fn may_give_up_copies(self: &Rc<Self>, raft_group: RaftGroupId) -> bool {
        let view = self.view.borrow();
        let ticket = view.partition(raft_group).and_then(|(_, placed)| ticket_of_shrink(&view, placed));
        let (Some(ticket), Ok(partition)) = (ticket, self.partition(raft_group)) else { return true };
        let mut all = self.copy_checks.verifications.borrow_mut();
        let fresh = Verification { ticket, next: partition.log.log_start(), end: partition.high_watermark() };
        let known = all.entry(raft_group).or_insert(fresh);
        if known.ticket != ticket {
            *known = fresh;
        }
        if !partition.log.is_complete() || partition.corruption().is_some() {
            return false;
        }
        let is_verified = known.next >= known.end;
        if !is_verified && !self.copy_checks.is_verifying.replace(true) {
            drop(self.backend.spawn(self.clone().verify(partition, *known)));
        }
        is_verified
    }

    /// Drops the verifications of reassignments that have ended.
    pub(super) fn forget_verifications(&self) {
        self.copy_checks.verifications.borrow_mut().retain(|id, known| self.is_needed(*id, known));
    }

    fn is_needed(&self, raft_group: RaftGroupId, verification: &Verification) -> bool {
        let view = self.view.borrow();
        let ticket = view.partition(raft_group).and_then(|(_, placed)| ticket_of_shrink(&view, placed));
        ticket == Some(verification.ticket) && !self.closing.get()
    }

    /// Reads segments until the end or the first corruption. After its repair, the next call continues there.
    async fn verify(self: Rc<Self>, partition: Rc<Partition<B>>, mut progress: Verification) {
        // The caller still has the driver.
        self.backend.yield_now().await;
        let raft_group = partition.raft_group();
        summarize!(self.events, Info, partition.name(), "verifying a replica before the others are deleted");
        let repairer = partition.log.segments().expect("a partition has segments").repairer();
        let budget = ReadBudget::idle(BACKFILL_CHUNK_BYTES);
        while progress.next < progress.end && self.is_needed(raft_group, &progress) {
            let from = progress.next.max(partition.log.log_start());
            let pace = |bytes| match self.is_needed(raft_group, &progress) {
                true => Duration::from_micros(bytes as u64 * 1_000_000 / self.verification_rate()),
                false => Duration::ZERO,
            };
            let end = repairer.verify_segment(&self.backend, &budget, from, pace).await;
            self.locate_corruption(&partition).await;
            if !partition.log.is_complete() || partition.corruption().is_some() {
                break;
            }
            progress.next = end.unwrap_or(progress.end);
        }
        if self.is_needed(raft_group, &progress) {
            self.copy_checks.verifications.borrow_mut().insert(raft_group, progress);
        }
        self.copy_checks.is_verifying.set(false);
    }

    /// The bytes per second at which this shard would copy a replica.
    fn verification_rate(&self) -> u64 {
        let view = self.view.borrow();
        let throttle = view.node(self.node).and_then(|own| {
            let lowest = own.throttles.into_iter().filter(|rate| *rate > 0).min();
            lowest.map(|rate| rate / u64::from(own.shards))
        });
        throttle.unwrap_or(u64::MAX).min(self.live().limits.catch_up_bytes_per_second).max(1)
    }
}

/// The log start offset after all entries of a replica's log. Before a crash, it may have deleted files for an
/// entry whose commit it had not stored.
fn newest_log_start<B: IoBackend>(partition: &Partition<B>) -> Offset {
    let open = partition.driver.borrow().as_ref().map(|driver| driver.open_entries()).unwrap_or_default();
    let commands =
        open.iter().filter_map(|entry| PartitionCommand::of(partition.raft_group(), entry).ok()?);
    commands.filter_map(|command| command.log_start()).fold(partition.log.log_start(), Offset::max)
}
