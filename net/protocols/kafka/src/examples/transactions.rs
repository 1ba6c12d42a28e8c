//! Examples of the requests of transactions.

use super::{body, text, topic};
use crate::messages::*;

fn id() -> TransactionalId {
    text("t").into()
}

pub(super) fn add_partitions(version: i16) -> Vec<u8> {
    let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
        .with_name(topic())
        .with_partitions(vec![0, 1]);
    body(
        &AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id())
            .with_v3_and_below_topics(vec![topic]),
        version,
    )
}

pub(super) fn add_offsets(version: i16) -> Vec<u8> {
    body(
        &AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(text("billing").into()),
        version,
    )
}

pub(super) fn end(version: i16) -> Vec<u8> {
    body(&EndTxnRequest::default().with_transactional_id(id()).with_committed(true), version)
}

pub(super) fn write_markers(version: i16) -> Vec<u8> {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let topic = WritableTxnMarkerTopic::default().with_name(topic()).with_partition_indexes(vec![0, 1]);
    body(
        &WriteTxnMarkersRequest::default()
            .with_markers(vec![WritableTxnMarker::default().with_topics(vec![topic])]),
        version,
    )
}

pub(super) fn commit_offsets(version: i16) -> Vec<u8> {
    let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
        .with_name(topic())
        .with_partitions(vec![Default::default()]);
    body(
        &TxnOffsetCommitRequest::default()
            .with_transactional_id(id())
            .with_group_id(text("billing").into())
            .with_topics(vec![topic]),
        version,
    )
}

pub(super) fn describe(version: i16) -> Vec<u8> {
    body(&DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]), version)
}

pub(super) fn list(version: i16) -> Vec<u8> {
    let request = ListTransactionsRequest::default()
        .with_state_filters(vec![text("Ongoing")])
        .with_producer_id_filters(vec![ProducerId(1)]);
    body(&request.with_transactional_id_pattern((version >= 2).then(|| text("t.*"))), version)
}
