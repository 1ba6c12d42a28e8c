//! A leader's appends for a mirror. Batches keep their offsets, and their transactions are opened and ended
//! here as they were at the source. Every prefix of the proposals is a valid state, from which the next
//! leader continues.

use super::offset_gap::after_gap;
use super::{Partition, move_log_start_command};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_model::batch::{self, BatchView};
use flumen_model::node::limits::OPEN_TRANSACTIONS_PER_PARTITION_MAX;
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber, gap_marker, marker};
use flumen_model::{Code, Error, Offset, ProducerId, Result, UnixMillis};
use flumen_replication::Term;
use flumen_state::mirrored::{MirrorCommand, MirroredState, SourceState};
use flumen_state::open_transactions::{OpenTransaction, OpenTransactions, TransactionCommand};
use std::cell::{Cell, RefCell, RefMut};

pub(super) const READ_ONLY: &str =
    "the topic is a read-only mirror; produce to its source, or promote it; see `flumen mirror list`";

pub(super) const NO_PRODUCER: ProducerEpoch = ProducerEpoch { id: ProducerId(-1), epoch: -1 };

/// A replica's part in a mirror. It allocates nothing unless the partition was mirrored.
pub(crate) struct MirrorState {
    /// The generation of the topic's link in the metadata; 0 if there is none, or it is promoted.
    pub(crate) linked_generation: Cell<u64>,
    pub(crate) committed: RefCell<Option<Box<MirroredState>>>,
    /// The state after this replica's proposals in a term.
    proposed: RefCell<Option<Box<(Term, MirroredState)>>>,
}

impl MirrorState {
    pub(super) fn new(committed: Option<Box<MirroredState>>) -> MirrorState {
        MirrorState {
            linked_generation: Cell::new(0),
            committed: RefCell::new(committed),
            proposed: RefCell::default(),
        }
    }
}

/// The log of a partition that this replica leads. Its methods fail as a produce does, and may have proposed
/// a part.
pub struct MirrorLog<'a, B: IoBackend> {
    partition: &'a Partition<B>,
    term: Term,
}

impl<'a, B: IoBackend> MirrorLog<'a, B> {
    /// Fails unless the replica still leads in `epoch`.
    pub(crate) fn of(partition: &'a Partition<B>, epoch: u32) -> Result<Self> {
        let term = partition.check_writable(None)?;
        match term.0 == epoch && partition.leader_epoch() == term {
            true => Ok(MirrorLog { partition, term }),
            false => Err(partition.not_leader()),
        }
    }

    fn state_mut(&self) -> RefMut<'_, MirroredState> {
        let mirror = &self.partition.mirror;
        let committed =
            || Box::new((self.term, mirror.committed.borrow().as_deref().copied().unwrap_or_default()));
        RefMut::map(mirror.proposed.borrow_mut(), |proposed| {
            proposed.take_if(|proposed| proposed.0 != self.term);
            &mut proposed.get_or_insert_with(committed).1
        })
    }

    fn transactions(&self) -> RefMut<'_, OpenTransactions> {
        RefMut::map(self.partition.transactions.borrow_mut(), |state| state.proposed())
    }

    /// The state after all proposals.
    pub fn state(&self) -> MirroredState {
        *self.state_mut()
    }

    /// The number of open transactions after all proposals.
    pub fn open_transactions(&self) -> usize {
        self.transactions().iter().len()
    }

    /// Proposes a command.
    pub fn command(&self, command: MirrorCommand) -> Result<()> {
        self.partition.propose_command(command.encode())?;
        self.state_mut().apply(command);
        self.transactions().apply_mirrored(command);
        Ok(())
    }

    /// Stores the source's leader epoch of the batch that is appended next.
    pub fn note_source_epoch(&self, leader_epoch: i32, epoch_start: Offset) -> Result<()> {
        match (self.state().source.unwrap_or(SourceState::UNKNOWN), leader_epoch.into()) {
            (known, leader_epoch) if known.leader_epoch == leader_epoch => Ok(()),
            (known, leader_epoch) => {
                self.command(MirrorCommand::Source(SourceState { leader_epoch, epoch_start, ..known }))
            }
        }
    }

    /// Stores the source's end, if a forced promotion could otherwise reuse its offsets.
    pub fn note_source_end(&self, end: Offset) -> Result<()> {
        let known = self.state().source.unwrap_or(SourceState::UNKNOWN);
        match after_gap(end) > after_gap(known.end.max(self.partition.log_end())) {
            true => self.command(MirrorCommand::Source(SourceState { end, ..known })),
            false => Ok(()),
        }
    }

    /// Proposes a new log start offset, which is at most the log end offset.
    pub fn move_log_start(&self, to: Offset) -> Result<()> {
        self.partition.propose_command(move_log_start_command(to.min(self.partition.log_end()))).map(drop)
    }

    /// Ends the open transactions that the source has committed, without their markers.
    pub fn release_committed(&self) -> Result<()> {
        let has_any =
            self.transactions().iter().any(|open| open.number == TransactionNumber::MIRRORED_COMMIT);
        if has_any { self.command(MirrorCommand::ReleaseCommitted) } else { Ok(()) }
    }

    /// Appends a marker or a batch with records, whose CRC is verified. `is_aborted` is the source's decision
    /// on records.
    pub(crate) fn copy(
        &self,
        bytes: BytesMut,
        is_aborted: bool,
        freeze: impl FnOnce(BytesMut) -> Bytes,
    ) -> Result<()> {
        let batch = BatchView::parse(&bytes)?;
        let offset = batch.base_offset();
        if offset > self.partition.log_end() {
            self.release_committed()?;
        }
        if let Some(producer) = ProducerEpoch::of_transactional(&bytes) {
            self.join_transaction(producer, is_aborted, offset)?;
        } else if let Some((decision, id)) = Decision::of_marker(&batch).zip(batch.producer_id()) {
            let open = self.transactions().of(id);
            if let Some(open) = open.filter(|open| open.number == TransactionNumber::MIRRORED_ABORT) {
                if decision == Decision::Commit {
                    return Err(missing_marker(open));
                }
                // Kafka's marker lacks the first offset, without which the records would read as committed.
                let producer = ProducerEpoch { id, epoch: batch.producer_epoch() };
                return self.append(
                    marker(producer, decision, open.first_offset, batch.max_timestamp()),
                    offset,
                    freeze,
                );
            }
        }
        self.append(bytes, offset, freeze)
    }

    fn join_transaction(
        &self,
        producer: ProducerEpoch,
        is_aborted: bool,
        first_offset: Offset,
    ) -> Result<()> {
        let number =
            if is_aborted { TransactionNumber::MIRRORED_ABORT } else { TransactionNumber::MIRRORED_COMMIT };
        let open = self.transactions().of(producer.id);
        match open {
            Some(open) if open.number == number => return Ok(()),
            // Committed records that joined an aborted transaction would be hidden from consumers.
            Some(open) if !is_aborted => return Err(missing_marker(open)),
            None if self.open_transactions() < OPEN_TRANSACTIONS_PER_PARTITION_MAX => {}
            // The committed transactions need no marker. Ending them frees this producer, or capacity for it.
            _ => self.release_committed()?,
        }

        if self.open_transactions() >= OPEN_TRANSACTIONS_PER_PARTITION_MAX {
            let message = format!(
                "more than {OPEN_TRANSACTIONS_PER_PARTITION_MAX} aborted transactions overlap at offset \
                 {first_offset}"
            );
            return Err(Error::new(Code::InvalidBatch, message));
        }

        let command = TransactionCommand::Open(OpenTransaction { producer, number, first_offset });
        self.partition.propose_command(command.encode())?;
        self.transactions().apply(command);
        Ok(())
    }

    /// Moves the log end offset up to `end` with a placeholder, which every client skips. Without a time it
    /// would stop retention.
    pub fn skip_to(&self, end: Offset, time: UnixMillis) -> Result<()> {
        if end <= self.partition.log_end() {
            return Ok(());
        }
        self.release_committed()?;
        let last = Offset(end.0 - 1);
        self.append(gap_marker(time), last, BytesMut::freeze)
    }

    /// Aborts the open transactions. Each marker takes an offset.
    pub fn abort_open(&self, now: UnixMillis) -> Result<()> {
        let all = Vec::from_iter(self.transactions().iter());
        all.into_iter().try_for_each(|open| {
            self.append(
                marker(open.producer, Decision::Abort, open.first_offset, now),
                self.partition.log_end(),
                BytesMut::freeze,
            )
        })
    }

    /// Ends the copy, and makes the partition writable. Idempotent.
    pub fn promote(&self, generation: u64, has_loss: bool, now: UnixMillis) -> Result<()> {
        let end = self.partition.log_end();
        if self.state().generation < generation {
            if self.open_transactions() > 0 {
                return Err(self.partition.error(Code::Busy, "a local transaction is still open; retry"));
            }
            self.command(MirrorCommand::Begin { generation, log_start: Offset(0), time: now })?;
        }

        if self.state().is_promoted {
            return Ok(());
        }

        // The end of the copy is stored before any marker takes an offset, so that a retry finds the same
        // end.
        self.command(MirrorCommand::EndCopy(end))?;
        self.abort_open(now)?;

        // The source may have other records at the offsets after the copy. New records start after a gap, so
        // that no offset has two meanings.
        let copy_end = self.state().copy_end.unwrap_or(end);
        if has_loss || self.partition.log_end() > copy_end {
            let resume = after_gap(copy_end.max(self.state().source.unwrap_or(SourceState::UNKNOWN).end));
            self.skip_to(resume, now)?;
            if self.partition.log_start() >= copy_end {
                self.move_log_start(resume)?;
            }
        }

        // This comes last, since a promoted partition accepts none of the appends above.
        self.command(MirrorCommand::Promote)
    }

    fn append(
        &self,
        mut bytes: BytesMut,
        offset: Offset,
        freeze: impl FnOnce(BytesMut) -> Bytes,
    ) -> Result<()> {
        let partition = self.partition;
        if offset < partition.log_end() || self.state().is_promoted {
            return Err(partition.error(Code::Busy, "the log has changed since the batch was requested"));
        }
        batch::assign(&mut bytes, offset, self.term.0);
        let bytes = freeze(bytes);
        let batch = BatchView::parse(&bytes)?;
        if batch.is_control() && !partition.has_transactions() && batch.next_offset() > self.state().log_start
        {
            // Readers expect control batches only in a partition with transactions.
            partition.propose_command(
                TransactionCommand::Ended(NO_PRODUCER.id, TransactionNumber::MIRRORED_COMMIT).encode(),
            )?;
        }
        let mut driver = partition.driver.borrow_mut();
        partition.propose_batch(
            driver.as_mut().ok_or_else(|| partition.not_leader())?,
            bytes.clone(),
            offset..batch.next_offset(),
        )?;
        self.state_mut().add(&batch);
        if let Some(producer) = batch.producer_id().filter(|_| batch.is_control()) {
            self.transactions().close(producer);
        }
        Ok(())
    }
}

fn missing_marker(open: OpenTransaction) -> Error {
    let message = format!(
        "the source no longer has the abort marker of the transaction at offset {}",
        open.first_offset
    );
    Error::new(Code::InvalidBatch, message)
}
