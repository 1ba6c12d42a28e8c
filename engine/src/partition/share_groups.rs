//! A partition's share groups. Their acknowledgements are replicated.
//! The leader also tracks which worker has acquired which records.

use super::Partition;
use super::index_budget::{IndexAccount, IndexBudget};
use super::queue_size::Measurements;
use super::schedule_limit::ScheduleLimit;
use super::waiters::Requirement;
use crate::ack::{Ack, AckSink, Appended};
use crate::groups::Now;
use crate::oneshot::{Receiver, Sender, oneshot};
use crate::raft_replica::Role;
use crate::shares::{
    Acknowledge, Acquired, Acquisitions, Command, Holder, Ledger, Member, PartitionBounds, RecordState,
    Rules, Share, Shares, Terms,
};
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::SHARE_GROUPS_PER_PARTITION_MAX;
use flumen_model::{Code, Error, Offset, Result};
use flumen_replication::{Index, Term};
use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

/// The share groups of a partition.
#[derive(Default)]
pub(super) struct ShareState {
    pub(super) ledgers: RefCell<Shares>,
    /// The acquired records of each share group, in the current leader term.
    acquisitions: RefCell<BTreeMap<Box<str>, Acquisitions>>,
    /// Each group's non-default settings, as sent by the member that acquired last.
    terms: RefCell<BTreeMap<Box<str>, Terms>>,
    /// Groups with an uncommitted open or close command.
    changing: RefCell<BTreeSet<Box<str>>>,
    pub(super) size: Measurements,
    pub(super) scheduled: ScheduleLimit,
    /// Set once this leader has begun to index jobs.
    account: RefCell<Option<IndexAccount>>,
}

impl ShareState {
    pub(super) fn new(shares: Shares) -> ShareState {
        ShareState { ledgers: RefCell::new(shares), ..ShareState::default() }
    }

    /// Replaces the state with that of a snapshot.
    pub(super) fn install_prepared(&self, shares: Shares) {
        *self.ledgers.borrow_mut() = shares;
        self.drop_acquisitions();
    }

    /// Whether a share group has been active under this leader.
    pub(super) fn has_workers(&self) -> bool {
        !self.acquisitions.borrow().is_empty()
    }

    /// Drops the leader-only state, after a leader change or a snapshot.
    pub(super) fn drop_acquisitions(&self) {
        drop((self.acquisitions.take(), self.terms.take(), self.changing.take()));
        self.size.reset();
        self.scheduled.reset();
        self.account.take();
    }
}

/// Notifies the task that waits for a command's commit.
struct CommitNotifier(RefCell<Option<Sender<Result<()>>>>);

impl AckSink for CommitNotifier {
    fn appended(&self, _: u64, result: Result<Appended>) {
        if let Some(sender) = self.0.take() {
            sender.send(result.map(|_| ()));
        }
    }
}

impl<B: IoBackend> Partition<B> {
    /// Updates the leader's acquisitions for a committed command, before the replicated state gets it.
    pub(super) fn share_command_committed(&self, command: &Command) {
        let mut by_group = self.shares.acquisitions.borrow_mut();
        match command {
            // The in-memory state belongs to the group as it was before a reset.
            Command::Acknowledge(acknowledge)
                if by_group
                    .get(&acknowledge.name)
                    .is_some_and(|now| now.acquired_to() < acknowledge.acquired_to) =>
            {
                by_group.remove(&acknowledge.name);
            }
            Command::Acknowledge(acknowledge) => {
                by_group
                    .get_mut(&acknowledge.name)
                    .into_iter()
                    .for_each(|acquisitions| acquisitions.apply_committed(acknowledge));
            }
            Command::Open { name, deletes_acknowledged, .. }
                if self.has_share(name, *deletes_acknowledged) => {}
            Command::Open { name, .. } => drop(by_group.remove(name)),
            Command::Close { name } => {
                drop((by_group.remove(name), self.shares.terms.borrow_mut().remove(name)))
            }
        }
        if let Command::Open { name, .. } | Command::Close { name } = command {
            self.shares.changing.borrow_mut().remove(name);
        }
    }

    /// Proposes to open or close a share group.
    ///
    /// # Errors
    /// [`Code::LimitReached`] if there are too many share groups, or the errors of a produce.
    pub(crate) fn propose_share(&self, name: &str, command: &Command) -> Result<Receiver<Result<()>>> {
        let shares = self.shares.ledgers.borrow();
        let mut changing = self.shares.changing.borrow_mut();
        let readers =
            shares.iter().filter(|(_, ledger)| !ledger.deletes_acknowledged()).map(|(name, _)| name);
        let others = readers.chain(changing.iter().map(|name| &**name)).filter(|other| *other != name);
        if matches!(command, Command::Open { deletes_acknowledged: false, .. })
            && BTreeSet::from_iter(others).len() >= SHARE_GROUPS_PER_PARTITION_MAX
        {
            let message = format!(
                "{SHARE_GROUPS_PER_PARTITION_MAX} share groups read this topic, which is the limit; \
                 delete unused ones"
            );
            return Err(self.error(Code::LimitReached, &message));
        }
        self.propose_awaited(command.encode()).inspect(|_| _ = changing.insert(name.into()))
    }

    /// Whether the share group exists, and deletes acknowledged records if that is required.
    pub(crate) fn has_share(&self, name: &str, deletes_acknowledged: bool) -> bool {
        self.shares.ledgers.borrow().has(name, deletes_acknowledged)
    }

    /// Sets a share group's settings.
    pub fn set_share_terms(&self, share: &Share) {
        let mut terms = self.shares.terms.borrow_mut();
        if terms.get(&share.name).copied().unwrap_or_default() != share.terms
            && self.has_share(&share.name, false)
        {
            terms.insert(share.name.clone(), share.terms);
        }
    }

    /// The names of the partition's share groups.
    pub(crate) fn share_names(&self) -> Vec<Box<str>> {
        self.shares.ledgers.borrow().iter().map(|(name, _)| name.into()).collect()
    }

    /// The offset below which the queue's owner has acknowledged everything: the target for the log start
    /// offset.
    pub(crate) fn acknowledged_to(&self) -> Offset {
        let shares = self.shares.ledgers.borrow();
        let owners =
            shares.iter().filter(|(_, ledger)| ledger.deletes_acknowledged() && self.settings().is_queue());
        owners.map(|(_, ledger)| ledger.start()).min().unwrap_or_default()
    }

    /// Limits a new log start offset. A queue keeps an open transaction whole, or only some of its jobs would
    /// run.
    pub(crate) fn deletable_to(&self, to: Offset) -> Offset {
        if self.is_queue() { to.min(self.last_stable_offset()) } else { to }
    }

    /// Whether this is a queue that may have a marker or an aborted batch at its log start offset.
    pub(crate) fn may_start_without_job(&self) -> bool {
        self.has_transactions()
            && self.is_queue()
            && self.log_start() < self.last_stable_offset()
            && self.scans.first_record.get().is_none_or(|(offset, _)| offset != self.log_start())
    }

    /// After a read at `from` returned nothing: the end of the offsets that a repair has left without
    /// records, or `from`.
    pub(crate) fn gap_end(&self, from: Offset) -> Offset {
        let Some(segments) = self.log.segments() else { return from };
        let next = segments.after_loss(from);
        // Records that the journal lost are after the last stored batch.
        if next >= segments.end_offset() { self.high_watermark() } else { next }
    }

    /// Accesses the ledger that says which jobs are finished, if there is one.
    pub(crate) fn finished_jobs<T>(&self, access: impl FnOnce(&Ledger) -> T) -> Option<T> {
        let shares = self.shares.ledgers.borrow();
        let mut owners = shares.iter().filter(|(_, ledger)| ledger.deletes_acknowledged() && self.is_queue());
        shares.mirrored().or_else(|| Some(owners.next()?.1)).map(access)
    }

    pub(crate) fn ledgers(&self) -> Ref<'_, Shares> {
        self.shares.ledgers.borrow()
    }

    /// Makes the job index count towards a budget, for as long as this replica leads.
    pub(crate) fn charge_index_to(&self, budget: &Rc<IndexBudget>) {
        self.shares.account.borrow_mut().get_or_insert_with(|| IndexAccount::new(budget));
    }

    /// Accesses a share group's acquired records; `None` if the group was never opened.
    ///
    /// # Errors
    /// As [`Partition::readable_end`].
    pub(crate) fn with_acquisitions<T>(
        &self,
        share: &str,
        now: Now,
        access: impl FnOnce(&mut Acquisitions, &PartitionBounds, &Rules) -> T,
    ) -> Result<Option<T>> {
        self.check_open()?;
        let end = self.readable_end()?;
        if !matches!(self.role.get(), Role::Leader(_)) {
            return Err(self.not_leader());
        }
        let shares = self.shares.ledgers.borrow();
        let Some(ledger) = shares.get(share) else { return Ok(None) };
        let terms = self.shares.terms.borrow().get(share).copied().unwrap_or_default();
        let end = self.visible_end(terms.isolation(), end);
        let bounds = PartitionBounds { log_start: self.log_start(), end, start: ledger.start(), now };
        let settings = self.settings();
        // This applies even if the topic is no longer a queue: it may become one again, and would then delete
        // the discarded records.
        let rules = Rules::of(&terms, ledger.deletes_acknowledged().then_some(&settings));
        let mut by_group = self.shares.acquisitions.borrow_mut();
        if !by_group.contains_key(share) {
            by_group.insert(share.into(), Acquisitions::new(ledger, &rules, now.mono));
        }
        let acquisitions = by_group.get_mut(share).expect("it was just inserted");
        let mut account = self.shares.account.borrow_mut();
        let account = account.as_mut().filter(|_| ledger.deletes_acknowledged());
        if let Some(account) = &account {
            acquisitions.allow(account.allowance());
        }
        acquisitions.refresh(&bounds, &rules);
        let result = access(acquisitions, &bounds, &rules);
        if let Some(account) = account {
            account.set(acquisitions.index_bytes());
        }
        if rules.order.by_due_time
            && let Some(jobs) = acquisitions.indexed(&bounds, &rules)
        {
            self.shares.scheduled.update(&jobs);
        }
        Ok(Some(result))
    }

    /// Proposes new record states. The receiver resolves when this entry and all earlier ones are committed.
    pub(crate) fn propose_states(
        &self,
        share: &str,
        states: Vec<(Range<Offset>, RecordState)>,
    ) -> Result<Receiver<Result<()>>> {
        // The states were computed for the current group, but would be applied to the one that replaces it.
        if self.shares.changing.borrow().contains(share) {
            return Err(self.error(
                Code::NotAcquired,
                &format!("share group {share} is being reset; its records will be redelivered"),
            ));
        }
        let mut by_group = self.shares.acquisitions.borrow_mut();
        let acquisitions = by_group.get_mut(share).ok_or_else(|| self.named(unknown_share_group(share)))?;
        let acquired_to = acquisitions.acquired_to();
        let log_start = acquisitions.forgettable_to(self.log_start());
        let acknowledge = Acknowledge { name: share.into(), acquired_to, log_start, states };
        let command = Command::Acknowledge(acknowledge);
        let receiver = self.propose_awaited(command.encode())?;
        if let Command::Acknowledge(acknowledge) = &command {
            acquisitions.mark_committing(&acknowledge.states);
        }
        Ok(receiver)
    }

    /// Proposes a partition command. The receiver resolves when it is committed.
    pub(crate) fn propose_awaited(&self, command: Bytes) -> Result<Receiver<Result<()>>> {
        self.propose_command(command).map(|place| self.await_entry(place))
    }

    /// The receiver resolves when the entry that was just proposed is committed.
    pub(super) fn await_entry(&self, place: (Index, Term)) -> Receiver<Result<()>> {
        let (sender, receiver) = oneshot();
        let ack = Ack::new(Rc::new(CommitNotifier(RefCell::new(Some(sender)))), 0);
        let nothing = Appended { base_offset: Offset(0), append_time: None, log_start: Offset(0) };
        self.waiters.append(place, nothing, (Requirement::Commit, ack));
        receiver
    }
}

/// Takes back jobs whose locks were not proposed. It needs no lease.
pub(crate) fn withdraw_jobs<B: IoBackend>(
    partition: &Partition<B>,
    share: &str,
    holder: Holder,
    acquired: &[Acquired],
) {
    let shares = &partition.shares;
    if let Some(ledger) = shares.ledgers.borrow().get(share)
        && let Some(acquisitions) = shares.acquisitions.borrow_mut().get_mut(share)
    {
        acquisitions.withdraw(holder, acquired, ledger);
    }
}

/// Renews the expired locks that are still being written.
pub(crate) fn renew_uncommitted_locks<B: IoBackend>(partition: &Partition<B>, share: &str, now: Mono) {
    let shares = &partition.shares;
    if let Some(ledger) = shares.ledgers.borrow().get(share)
        && let Some(acquisitions) = shares.acquisitions.borrow_mut().get_mut(share)
    {
        acquisitions.renew_uncommitted_locks(ledger, now);
    }
}

/// Lets a Kafka worker get jobs again whose acknowledgement was refused. It needs no lease.
pub(crate) fn offer_jobs_again<B: IoBackend>(
    partition: &Partition<B>,
    share: &str,
    member: Member,
    jobs: &Range<Offset>,
) {
    if let Some(acquisitions) = partition.shares.acquisitions.borrow_mut().get_mut(share) {
        acquisitions.offer_again(member, jobs);
    }
}

/// The error for an unknown share group.
pub(crate) fn unknown_share_group(name: &str) -> Error {
    Error::new(Code::UnknownGroup, format!("share group {name} has not acquired any records yet"))
}
