//! The transaction coordinator's part of the offsets snapshot. The crate's `FORMAT.md` has the layout.

use super::command::{put_decision, read_decision, read_id};
use super::{DecidedTransaction, Transaction, TransactionalId, Transactions};
use crate::metadata::flat::{Reader, put_count, put_list, put_option, put_producer, put_string};
use crate::offsets::SubscriptionName;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::transactions::TransactionNumber;
use flumen_model::{RaftGroupId, Result, UnixMillis};
use std::rc::Rc;

const COUNT_BYTES: usize = 4;
const PRODUCER_BYTES: usize = 10;
/// The term, the next number and a count.
const HEAD_BYTES: usize = 4 + 8 + COUNT_BYTES;
/// Two counts, the producer, the timeout, a time and three flags.
const ID_BYTES: usize = 2 * COUNT_BYTES + PRODUCER_BYTES + 4 + 8 + 3;
/// The number, a time and two counts.
const TRANSACTION_BYTES: usize = 8 + 8 + 2 * COUNT_BYTES;

impl Transactions {
    pub(crate) fn snapshot_bytes(&self) -> usize {
        HEAD_BYTES + self.bytes as usize
    }

    /// Encodes the current state lazily, unaffected by later changes.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = Bytes> + use<> {
        let mut head = BytesMut::with_capacity(HEAD_BYTES);
        head.put_u32_le(self.term);
        head.put_u64_le(self.next_number);
        put_count(&mut head, self.ids.len());
        let blocks = self.ids.clone().into_blocks().map(|block| {
            let mut out = BytesMut::new();
            block.iter().for_each(|(id, state)| state.put(id, &mut out));
            out
        });
        std::iter::once(head).chain(blocks).map(BytesMut::freeze)
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Transactions> {
        let mut all =
            Transactions { term: reader.u32()?, next_number: reader.u64()?, ..Transactions::default() };
        for (id, state) in reader.sorted(TransactionalId::read, |(id, _)| id)? {
            all.store(id, Some(state));
        }
        Ok(all)
    }
}

impl TransactionalId {
    /// Its size in a snapshot.
    pub(super) fn bytes(&self, id: &str) -> u64 {
        let optional =
            self.previous.map_or(0, |_| PRODUCER_BYTES) + usize::from(self.last_decision.is_some());
        let transactions: usize = self.transactions().map(Transaction::bytes).sum();
        (ID_BYTES + id.len() + optional + transactions + self.decided.len() * (PRODUCER_BYTES + 1)) as u64
    }

    fn put(&self, id: &str, out: &mut BytesMut) {
        put_string(out, id);
        put_producer(out, self.producer);
        put_option(out, self.previous, put_producer);
        out.put_u32_le(self.timeout_ms);
        out.put_i64_le(self.updated.0);
        put_option(out, self.last_decision, put_decision);
        put_option(out, self.ongoing.as_ref(), |out, ongoing| ongoing.put(out));
        put_list(out, &self.decided, |out, decided| {
            decided.transaction.put(out);
            put_producer(out, decided.producer);
            put_decision(out, decided.decision);
        });
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Rc<str>, TransactionalId)> {
        let id = read_id(reader)?;
        let state = TransactionalId {
            producer: reader.producer()?,
            previous: reader.option(Reader::producer)?,
            timeout_ms: reader.u32()?,
            updated: UnixMillis(reader.i64()?),
            last_decision: reader.option(read_decision)?,
            ongoing: reader.option(Transaction::read)?,
            decided: reader.list(|reader| {
                Ok(DecidedTransaction {
                    transaction: Transaction::read(reader)?,
                    producer: reader.producer()?,
                    decision: read_decision(reader)?,
                })
            })?,
        };
        Ok((id, state))
    }
}

impl Transaction {
    fn bytes(&self) -> usize {
        let groups: usize = self.groups.iter().map(|group| COUNT_BYTES + group.as_str().len()).sum();
        TRANSACTION_BYTES + self.partitions.len() * size_of::<RaftGroupId>() + groups
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.number.0);
        out.put_i64_le(self.started.0);
        put_count(out, self.partitions.len());
        self.partitions.iter().for_each(|partition| out.put_u64_le(partition.0));
        put_count(out, self.groups.len());
        self.groups.iter().for_each(|group| put_string(out, group.as_str()));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Transaction> {
        let number = TransactionNumber(reader.u64()?);
        let started = UnixMillis(reader.i64()?);
        let partitions = reader.sorted(|reader| reader.u64().map(RaftGroupId), |partition| partition)?;
        let groups = reader.sorted(SubscriptionName::read, |group| group)?;
        Ok(Transaction {
            number,
            started,
            partitions: Rc::new(partitions.into_iter().collect()),
            groups: groups.into_iter().collect(),
        })
    }
}
