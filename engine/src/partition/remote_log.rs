//! A replica's view of its records in the object store, and a leader's commands about them. The log knows
//! nothing of tiering: its start offset is that of the local records.

use super::mirror_log::NO_PRODUCER;
use super::offset_gap::{after_gap, first_offset_in};
use super::{MirrorLog, Partition};
use crate::mirrored::MirrorCommand;
use crate::open_transactions::TransactionCommand;
use crate::tiered::{Extent, ManifestSummary, TierCommand, TieredState};
use flumen_io::IoBackend;
use flumen_model::node::transactions::{TransactionNumber, gap_marker};
use flumen_model::{Code, Offset, Result, UnixMillis, batch};
use flumen_replication::{Index, Term};
use std::ops::Range;

/// See [`Partition::remote`].
pub struct RemoteLog<'a, B: IoBackend>(pub(super) &'a Partition<B>);

impl<B: IoBackend> RemoteLog<'_, B> {
    /// Whether a read at this offset needs the store.
    #[inline]
    pub fn serves(&self, from: Offset) -> bool {
        self.0.tiered.borrow().is_some() && {
            let from = self.0.effective_start(from);
            from >= self.0.log_start() && (from < self.local_start() || self.replaces_loss(from))
        }
    }

    /// Whether the store has records from this offset on that a repair has discarded locally.
    pub(crate) fn replaces_loss(&self, from: Offset) -> bool {
        self.0.log.segments().is_some_and(|segments| segments.has_loss_in(from, self.end()))
    }

    /// The offsets at the end of an object that this replica has too.
    pub(crate) fn local_part(&self, object: &Extent) -> Range<Offset> {
        let from = self.local_start().clamp(object.base, object.end);
        let has_loss = self.0.log.segments().is_some_and(|segments| segments.has_loss_in(from, object.end));
        if has_loss { object.end..object.end } else { from..object.end }
    }

    /// The first offset of the acknowledged records that are not uploaded. Those before a loss do not count,
    /// because a forced recovery can commit records that no leader has acknowledged.
    pub(crate) fn own_start(&self) -> Offset {
        self.end().max(if self.awaits_adoption() {
            first_offset_in(self.0.leader_epoch())
        } else {
            Offset(0)
        })
    }

    /// Whether some records are only in the store.
    pub fn has_records(&self) -> bool {
        self.0.log_start() < self.local_start()
    }

    /// The offset of the first local record.
    pub fn local_start(&self) -> Offset {
        self.0.log.log_start()
    }

    /// The offset of the first record that is not uploaded.
    pub fn end(&self) -> Offset {
        self.manifest().map_or(Offset(0), |manifest| manifest.end).max(self.0.log_start())
    }

    pub(crate) fn state(&self) -> TieredState {
        self.0.tiered.borrow().as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn manifest(&self) -> Option<ManifestSummary> {
        self.0.tiered.borrow().as_ref()?.manifest
    }

    /// Whether the partition has lost data or was restored, and the store may have records that it does not
    /// know of.
    #[inline]
    pub(crate) fn awaits_adoption(&self) -> bool {
        let term = self.0.log.state().hard_state.term;
        term.0 >= Term::LOSS_STEP
            && self.0.settings.borrow().is_tiered()
            && self.0.corruption().is_none()
            && self.state().predates_loss(term)
    }

    /// Keeps a reader from skipping such records.
    #[inline]
    pub(crate) fn check_adopted(&self, from: Offset) -> Result<()> {
        if self.awaits_adoption() && from < first_offset_in(self.0.log.state().hard_state.term) {
            let message = "the leader is looking for records in the object store; retry, or see `flumen \
                tiering status`";
            return Err(self.0.error(Code::ReadFailed, message));
        }
        Ok(())
    }

    /// Fails unless the replica serves as the leader of `term`.
    pub(crate) fn check_leads(&self, term: Term) -> Result<()> {
        let leads =
            self.0.check_writable(None)? == term && self.0.leader_epoch() == term && !self.0.log.has_holes();
        if leads { Ok(()) } else { Err(self.0.not_leader()) }
    }

    /// Proposes a command, and returns its index.
    pub(crate) fn propose(&self, term: Term, command: &TierCommand) -> Result<Index> {
        self.check_leads(term)?;
        Ok(self.0.propose_command(command.encode())?.0)
    }

    /// Whether Raft has committed an entry, which this replica may not have applied yet.
    pub(crate) fn is_committed(&self, index: Index) -> bool {
        self.0.driver.borrow().as_ref().is_some_and(|driver| driver.commit() >= index)
    }

    /// Proposes what makes the log reach `end`, the end of the adopted records.
    pub(crate) fn extend_to(&self, term: Term, end: Offset, time: UnixMillis) -> Result<()> {
        self.check_leads(term)?;
        let partition = self.0;
        if partition.log_end() < end && partition.is_mirrored() {
            let log = MirrorLog::of(partition, term.0)?;
            let generation = partition.mirror.linked_generation.get().max(log.state().generation);
            log.command(MirrorCommand::Begin { generation, log_start: Offset(0), time })?;
            log.skip_to(end, time)?;
        }
        // Readers expect control batches only in a partition with transactions.
        partition.propose_command(
            TransactionCommand::Ended(NO_PRODUCER.id, TransactionNumber::MIRRORED_COMMIT).encode(),
        )?;
        if partition.log_end() < end {
            let resume = partition.next_base_offset(term).max(after_gap(end));
            let last = Offset(resume.0 - 1);
            let mut placeholder = gap_marker(time);
            batch::assign(&mut placeholder, last, term.0);
            let mut driver = partition.driver.borrow_mut();
            partition.propose_batch(
                driver.as_mut().ok_or_else(|| partition.not_leader())?,
                placeholder.freeze(),
                last..resume,
            )?;
        }
        Ok(())
    }
}
