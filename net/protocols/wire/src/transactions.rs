//! The messages of transactions. A node that knows them has the feature bit
//! [`crate::node::FEATURE_TRANSACTIONS`].

use crate::CommitAsMemberRequest;
use crate::fields::{Field, Reader, malformed, number};
use crate::message::message;
use bytes::BytesMut;
use flumen_model::node::transaction_report::{TransactionStatus, TransactionSummary};
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{PartitionNumber, RaftGroupId, Result};

number! {
    TransactionStatus = u8, |own: &Self| *own as u8,
        |wire: u8| {
            let status = Self::ALL.get(usize::from(wire));
            status.copied().ok_or_else(|| malformed("the transaction state is unknown"))
        };
}

crate::cluster::in_order! {
    ProducerEpoch, at least 10 { id, epoch }
    TransactionSummary, at least 35 { id, status, producer, timeout_ms, started, age_ms }
}

message! {
    /// Fences the earlier producers of a transactional id, and aborts their transaction.
    struct InitTransactionsRequest {
        /// The transactional id.
        id: String,
        /// The timeout of the producer's transactions.
        timeout_ms: u32,
    }

    /// The producer id and epoch for the next transaction. Its sequences start at 0.
    struct ProducerEpochReply {
        /// The producer.
        producer: ProducerEpoch,
    }

    /// Adds partitions to a producer's transaction, which begins with the first. It precedes their batches.
    struct AddToTransactionRequest {
        /// The transactional id.
        id: String,
        /// The producer.
        producer: ProducerEpoch,
        /// The partitions.
        partitions: Vec<RaftGroupId>,
    }

    /// Commits or aborts a producer's transaction.
    struct EndTransactionRequest {
        /// The transactional id.
        id: String,
        /// The producer.
        producer: ProducerEpoch,
        /// False aborts.
        commits: bool,
        /// The offsets to commit with it. It has no effect without positions.
        offsets: CommitAsMemberRequest,
    }

    /// Requests a page of transactional ids.
    struct ListTransactionsRequest {
        /// The page starts after this id.
        after: String,
    }

    /// A page of transactional ids, in order.
    struct ListTransactionsReply {
        /// Empty after the last page.
        transactions: Vec<TransactionSummary>,
    }

    /// Requests the state of a transactional id.
    struct DescribeTransactionRequest {
        /// The transactional id.
        id: String,
    }

    /// The state of a transactional id.
    struct DescribeTransactionReply {
        /// The summary.
        summary: TransactionSummary,
        /// The partitions of the ongoing transaction.
        partitions: Vec<(String, PartitionNumber)>,
        /// The consumer groups in which it has offsets.
        groups: Vec<String>,
        /// The partitions that still lack the marker of an ended transaction.
        unmarked: Vec<(String, PartitionNumber)>,
    }

    /// Aborts the ongoing transaction of a transactional id.
    struct AbortTransactionRequest {
        /// The transactional id.
        id: String,
    }
}
