//! The requests of a transactional Kafka producer. They name partition 0.

use crate::common::kafka::{name, produce_of, text};
use flumen_kafka::messages::*;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone)]
pub struct Producer {
    pub name: TransactionalId,
    pub id: i64,
    pub epoch: i16,
    pub sequences: RefCell<BTreeMap<String, i32>>,
}

impl Producer {
    pub fn named(name: &str) -> Producer {
        Producer { name: text(name).into(), id: -1, epoch: -1, sequences: RefCell::default() }
    }

    pub fn init(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name.clone()))
            .with_transaction_timeout_ms(super::TIMEOUT_SECONDS as i32 * 1000)
    }

    pub fn add(&self, topic: &str) -> AddPartitionsToTxnRequest {
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![0]);
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic])
    }

    pub fn produce(&self, topic: &str, key: &str, value: &str) -> ProduceRequest {
        let base_sequence =
            *self.sequences.borrow_mut().entry(topic.to_owned()).and_modify(|last| *last += 1).or_default();
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        builder.set_sequence(Sequence {
            producer_id: flumen_model::ProducerId(self.id),
            producer_epoch: self.epoch,
            base_sequence,
        });
        builder.set_transactional(true);
        builder.append(UnixMillis(1_000), Some(key.as_bytes()), Some(value.as_bytes()), &[]).unwrap();
        produce_of(topic, 0, -1, builder.finish())
            .with_timeout_ms(10_000)
            .with_transactional_id(Some(self.name.clone()))
    }

    pub fn add_group(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group).into())
    }

    pub fn commit_offset(&self, group: &str, topic: &str, offset: i64) -> TxnOffsetCommitRequest {
        use txn_offset_commit_request::*;
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group).into())
            .with_topics(vec![topic])
    }

    pub fn end(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }

    pub fn describe(&self) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest::default().with_transactional_ids(vec![self.name.clone()])
    }

    pub fn abort_as_operator(&self, topic: &str) -> WriteTxnMarkersRequest {
        use write_txn_markers_request::*;
        let topic = WritableTxnMarkerTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        WriteTxnMarkersRequest::default().with_markers(vec![
            WritableTxnMarker::default()
                .with_producer_id(self.id.into())
                .with_producer_epoch(self.epoch)
                .with_topics(vec![topic]),
        ])
    }
}
