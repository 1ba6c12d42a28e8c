//! The transaction coordinator's command in the offsets log. The crate's `FORMAT.md` has the layout.

use super::check_id;
use crate::metadata::flat::{Reader, put_list, put_option, put_producer, put_string};
use crate::offsets::Commit;
use bytes::{BufMut, BytesMut};
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber};
use flumen_model::{ProducerId, RaftGroupId, Result, UnixMillis};
use std::rc::Rc;

/// A change of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionChange {
    /// The transactional id.
    pub id: Rc<str>,
    /// The coordinator's Raft term.
    pub term: u32,
    /// When it is proposed.
    pub time: UnixMillis,
    /// The coordinator's limits.
    pub bounds: TransactionBounds,
    /// An unused producer id, if the id is new or its epochs are exhausted.
    pub spare: Option<ProducerId>,
    /// The id's decided transactions whose markers are all written. They need no log entry of their own.
    pub finished: Vec<TransactionNumber>,
    /// What changes.
    pub action: Action,
}

/// The coordinator's limits on the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionBounds {
    /// `Limits::transactional_ids_max`.
    pub ids_max: u32,
    /// The size in a snapshot from which transactions may not grow.
    pub state_bytes_max: u64,
}

impl TransactionBounds {
    /// New ids leave a quarter of the space to the transactions of existing ones.
    pub fn id_bytes_max(self) -> u64 {
        self.state_bytes_max / 4 * 3
    }
}

/// A state transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Creates the id, or gives it a new epoch and aborts its transaction.
    Init {
        /// The timeout of the producer's transactions.
        timeout_ms: u32,
        /// The producer that requests a new epoch for itself; `None` for a new instance.
        current: Option<ProducerEpoch>,
    },
    /// Adds partitions to the transaction, and begins it if needed.
    Add {
        /// The producer.
        producer: ProducerEpoch,
        /// The partitions.
        partitions: Vec<RaftGroupId>,
    },
    /// Adds offsets that are committed with the transaction.
    StageOffsets {
        /// The producer.
        producer: ProducerEpoch,
        /// Whether this may begin the transaction.
        begins: bool,
        /// The offsets.
        commit: Commit,
    },
    /// Commits or aborts the transaction for its producer.
    End {
        /// The producer.
        producer: ProducerEpoch,
        /// The outcome.
        decision: Decision,
        /// The next transaction has a new epoch (KIP-890).
        bumps_epoch: bool,
        /// Offsets to stage first.
        commit: Option<Commit>,
    },
    /// Aborts a transaction after its timeout, or for an operator.
    Abort(TransactionNumber),
    /// Only records the finished transactions.
    Finish,
    /// Deletes the id, unless it has changed since this time.
    Expire(UnixMillis),
}

impl TransactionChange {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_string(out, &self.id);
        out.put_u32_le(self.term);
        out.put_i64_le(self.time.0);
        out.put_u32_le(self.bounds.ids_max);
        out.put_u64_le(self.bounds.state_bytes_max);
        put_option(out, self.spare, |out, spare| out.put_i64_le(spare.0));
        put_list(out, &self.finished, |out, number| out.put_u64_le(number.0));
        self.action.put(out);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<TransactionChange> {
        Ok(TransactionChange {
            id: read_id(reader)?,
            term: reader.u32()?,
            time: UnixMillis(reader.i64()?),
            bounds: TransactionBounds { ids_max: reader.u32()?, state_bytes_max: reader.u64()? },
            spare: reader.option(|reader| reader.i64().map(ProducerId))?,
            finished: reader.list(|reader| reader.u64().map(TransactionNumber))?,
            action: Action::read(reader)?,
        })
    }
}

impl Action {
    fn put(&self, out: &mut BytesMut) {
        match self {
            Action::Init { timeout_ms, current } => {
                out.put_u8(1);
                out.put_u32_le(*timeout_ms);
                put_option(out, *current, put_producer);
            }
            Action::Add { producer, partitions } => {
                out.put_u8(2);
                put_producer(out, *producer);
                put_list(out, partitions, |out, partition| out.put_u64_le(partition.0));
            }
            Action::StageOffsets { producer, begins, commit } => {
                out.put_u8(3);
                put_producer(out, *producer);
                out.put_u8((*begins).into());
                commit.put(out);
            }
            Action::End { producer, decision, bumps_epoch, commit } => {
                out.put_u8(4);
                put_producer(out, *producer);
                put_decision(out, *decision);
                out.put_u8((*bumps_epoch).into());
                put_option(out, commit.as_ref(), |out, commit| commit.put(out));
            }
            Action::Abort(number) => {
                out.put_u8(5);
                out.put_u64_le(number.0);
            }
            Action::Finish => out.put_u8(6),
            Action::Expire(updated) => {
                out.put_u8(7);
                out.put_i64_le(updated.0);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Action> {
        Ok(match reader.u8()? {
            1 => Action::Init { timeout_ms: reader.u32()?, current: reader.option(Reader::producer)? },
            2 => Action::Add {
                producer: reader.producer()?,
                partitions: reader.list(|reader| reader.u64().map(RaftGroupId))?,
            },
            3 => Action::StageOffsets {
                producer: reader.producer()?,
                begins: reader.flag()?,
                commit: Commit::read(reader)?,
            },
            4 => Action::End {
                producer: reader.producer()?,
                decision: read_decision(reader)?,
                bumps_epoch: reader.flag()?,
                commit: reader.option(Commit::read)?,
            },
            5 => Action::Abort(TransactionNumber(reader.u64()?)),
            6 => Action::Finish,
            7 => Action::Expire(UnixMillis(reader.i64()?)),
            _ => return Err(reader.malformed("its action is unknown")),
        })
    }
}

pub(super) fn read_id(reader: &mut Reader<'_>) -> Result<Rc<str>> {
    let id = reader.string()?;
    check_id(id).map(|()| id.into()).map_err(|error| reader.malformed(&error.message))
}

pub(super) fn put_decision(out: &mut BytesMut, decision: Decision) {
    out.put_u8((decision == Decision::Commit).into());
}

pub(super) fn read_decision(reader: &mut Reader<'_>) -> Result<Decision> {
    Ok(if reader.flag()? { Decision::Commit } else { Decision::Abort })
}
