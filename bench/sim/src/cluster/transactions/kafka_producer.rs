//! The requests of a transactional Kafka producer. It retries the errors that real clients retry.

use super::{PARTITIONS, TransactionalTopic, name_of};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::Invariant;
use crate::transport::Dialect;
use bytes::Bytes;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use std::rc::Rc;

/// The index of the coordinator's connection, after those of the partitions.
const COORDINATOR: usize = PARTITIONS as usize;
/// `INVALID_PRODUCER_EPOCH` and `PRODUCER_FENCED`.
const FENCED: [i16; 2] = [47, codes::PRODUCER_FENCED];
/// Kafka's errors for an unknown partition, a missing leader or coordinator, a timeout, too few replicas, a
/// concurrent transaction and a full disk.
const RETRIABLE: [i16; 11] = [3, 5, 6, 7, 14, 15, 16, 19, 20, 56, 100];
const CONCURRENT_TRANSACTIONS: i16 = 51;

/// The producer must be initialized again.
pub(super) struct Fenced;

pub(super) struct KafkaProducer {
    topic: Rc<TransactionalTopic>,
    writer: usize,
    pub(super) dialect: Dialect,
    pub(super) clients: Vec<PartitionClient>,
    pub(super) id: ProducerId,
    pub(super) epoch: i16,
    pub(super) sequences: [i32; PARTITIONS as usize],
    /// A request without a response may still arrive.
    pub(super) has_lost_request: bool,
}

impl KafkaProducer {
    pub(super) fn new(topic: &Rc<TransactionalTopic>, writer: usize, dialect: Dialect) -> KafkaProducer {
        let timeout = topic.context.plan.request_timeout(writer as u32);
        let client =
            |index| topic.client(index % PARTITIONS).with_dialect(dialect).with_request_timeout(timeout);
        let clients = (0..=PARTITIONS).map(client).collect();
        KafkaProducer {
            topic: topic.clone(),
            writer,
            dialect,
            clients,
            id: ProducerId(-1),
            epoch: -1,
            sequences: Default::default(),
            has_lost_request: false,
        }
    }

    /// Whether it uses the second protocol (KIP-890).
    pub(super) fn bumps_epochs(&self) -> bool {
        self.dialect == Dialect::Java
    }

    fn name<T: From<StrBytes>>(&self) -> T {
        StrBytes::from(name_of(self.writer)).into()
    }

    async fn call<A: Decodable>(
        &mut self,
        to: usize,
        api: Api,
        request: &impl Encodable,
        code: fn(&A) -> i16,
    ) -> Result<A, Fenced> {
        let topic = &self.topic;
        let client = &mut self.clients[to];
        while !topic.context.observed.has_violation() {
            let response: Option<A> = client.request(api, request).await;
            let code = response.as_ref().map(code);
            let event = format!(
                "{} with epoch {}: {api:?} on connection {to} to node {} returns {code:?}",
                name_of(self.writer),
                self.epoch,
                client.node() + 1
            );
            topic.context.log_verbose(|| event.clone());
            match code {
                Some(codes::NONE) => return response.ok_or(Fenced),
                Some(code) if FENCED.contains(&code) => break,
                Some(CONCURRENT_TRANSACTIONS) if api != Api::Produce => {}
                Some(code) if !RETRIABLE.contains(&code) => topic.report(Invariant::NodeServes, &event),
                _ => self.has_lost_request |= code.is_none(),
            }
            topic.progress[self.writer].refusal.replace(event);
            match to {
                COORDINATOR => {
                    topic.pause(20).await;
                    client.connect_to((client.node() + 1) % topic.context.plan.nodes);
                }
                _ => client.find_leader().await,
            }
        }
        Err(Fenced)
    }

    /// Starts a new instance, or requests a new epoch for this one.
    pub(super) async fn init(&mut self, is_new_instance: bool) -> Result<(), Fenced> {
        let (id, epoch) = if is_new_instance { (ProducerId(-1), -1) } else { (self.id, self.epoch) };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name()))
            .with_transaction_timeout_ms(self.topic.plan.timeout_ms as i32)
            .with_producer_id(id)
            .with_producer_epoch(epoch);
        let response = self
            .call::<InitProducerIdResponse>(COORDINATOR, Api::InitProducerId, &request, |response| {
                response.error_code
            })
            .await?;
        self.id = response.producer_id;
        self.epoch = response.producer_epoch;
        (self.sequences, self.has_lost_request) = Default::default();
        Ok(())
    }

    pub(super) async fn add_partition(&mut self, partition: usize) -> Result<(), Fenced> {
        if self.bumps_epochs() {
            return Ok(());
        }
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(self.clients[0].topic())
            .with_partitions(vec![partition as i32]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let code = |response: &AddPartitionsToTxnResponse| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        self.call(COORDINATOR, Api::AddPartitionsToTxn, &request, code).await.map(drop)
    }

    pub(super) fn produce_request(&self, partition: usize, batch: Bytes) -> ProduceRequest {
        let data = PartitionProduceData::default().with_index(partition as i32).with_records(Some(batch));
        let data = TopicProduceData::default().with_partition_data(vec![data]);
        let data = if self.bumps_epochs() {
            data.with_topic_id(self.topic.id.0)
        } else {
            data.with_name(self.clients[0].topic())
        };
        ProduceRequest::default()
            .with_transactional_id(Some(self.name()))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![data])
    }

    /// Returns the base offset, if the leader still knows it.
    pub(super) async fn produce(
        &mut self,
        partition: usize,
        request: &ProduceRequest,
    ) -> Result<Option<u64>, Fenced> {
        let code = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
        let response = self.call(partition, Api::Produce, request, code).await?;
        Ok(response.responses[0].partition_responses[0].base_offset.try_into().ok())
    }

    pub(super) async fn commit_offset(&mut self, offset: usize) -> Result<(), Fenced> {
        if !self.bumps_epochs() {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.name())
                .with_producer_id(self.id)
                .with_producer_epoch(self.epoch)
                .with_group_id(self.name());
            self.call::<AddOffsetsToTxnResponse>(COORDINATOR, Api::AddOffsetsToTxn, &request, |response| {
                response.error_code
            })
            .await?;
        }
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset as i64);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(self.clients[0].topic())
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(self.name())
            .with_topics(vec![topic]);
        let code = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        self.call(COORDINATOR, Api::TxnOffsetCommit, &request, code).await.map(drop)
    }

    pub(super) fn end_request(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }

    pub(super) async fn end(&mut self, request: &EndTxnRequest) -> Result<(), Fenced> {
        let response = self
            .call::<EndTxnResponse>(COORDINATOR, Api::EndTxn, request, |response| response.error_code)
            .await?;
        if self.bumps_epochs() {
            self.id = response.producer_id;
            self.epoch = response.producer_epoch;
            (self.sequences, self.has_lost_request) = Default::default();
        }
        Ok(())
    }
}
