//! A Kafka share consumer of one partition. As a queue's worker, it copies each job to the output topic
//! before it accepts the job, so that every job is in one of the two at any moment.

use super::reader::records;
use super::{OUTPUT, TOPIC, TransactionalTopic, record_id};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::transactions::RecordId;
use crate::rng;
use flumen_io::IoBackend;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use flumen_kafka::messages::share_fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::batch::Batches;
use std::rc::Rc;

/// The share group that does not own the topic.
pub(super) const AUDITORS: &str = "auditors";
/// Kafka's resource type for groups.
const OF_GROUP: i8 = 32;
/// Kafka's acknowledgement type.
const ACCEPT: i8 = 1;
const FORGET_EVERY: u32 = 4;

pub(super) struct ShareConsumer {
    topic: Rc<TransactionalTopic>,
    group: &'static str,
    partition: u32,
    /// It reads a restored backup instead of the cluster.
    is_restored: bool,
    client: PartitionClient,
    output: PartitionClient,
    /// The member id, and the share session epoch of the next request.
    session: Option<(StrBytes, i32)>,
    /// The fetches that acquired records.
    fetches: u32,
}

impl ShareConsumer {
    pub(super) fn new(
        topic: &Rc<TransactionalTopic>,
        group: &'static str,
        partition: u32,
        restored: Option<usize>,
    ) -> ShareConsumer {
        let client = topic.client(partition).pinned_to(restored);
        let output = topic.client(0).of_topic(OUTPUT).pinned_to(restored);
        let is_restored = restored.is_some();
        ShareConsumer {
            topic: topic.clone(),
            group,
            partition,
            is_restored,
            client,
            output,
            session: None,
            fetches: 0,
        }
    }

    /// Makes the group read all committed records.
    pub(super) async fn configure(&mut self) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.isolation.level", "read_committed"),
            ("share.delivery.count.limit", "25"),
            ("share.record.lock.duration.ms", "2000"),
        ];
        let config = |(key, value): (&'static str, &'static str)| {
            AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(OF_GROUP)
            .with_resource_name(self.group.into())
            .with_configs(settings.map(config).into());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        loop {
            let response: Option<IncrementalAlterConfigsResponse> =
                self.client.request(Api::IncrementalAlterConfigs, &request).await;
            self.topic.context.log_verbose(|| format!("configuring {} returns {response:?}", self.group));
            if response.is_some_and(|response| response.responses[0].error_code == codes::NONE) {
                return;
            }
            self.client.find_leader().await;
        }
    }

    pub(super) async fn run(mut self) {
        let mut rng = rng::stream(self.topic.context.plan.seed, 0xa050 + u64::from(self.partition));
        while !self.topic.context.is_over() {
            self.poll(rng.skewed(4, 60) as i32).await;
            self.topic.pause(rng.skewed(10, 500)).await;
        }
    }

    /// Acquires, processes and accepts records once. After a failure, it closes its session, which releases
    /// them.
    pub(super) async fn poll(&mut self, records_max: i32) {
        if self.try_poll(records_max).await.is_none() {
            self.session = None;
            self.client.disconnect();
            self.client.find_leader().await;
        }
    }

    async fn try_poll(&mut self, records_max: i32) -> Option<()> {
        let partition = FetchPartition::default().with_partition_index(self.partition as i32);
        let topic = FetchTopic::default().with_topic_id(self.topic.id.0).with_partitions(vec![partition]);
        let mut request = ShareFetchRequest::default()
            .with_max_wait_ms(200)
            .with_max_records(records_max)
            .with_topics(vec![topic]);
        (request.group_id, request.member_id, request.share_session_epoch) = self.next_in_session();
        let mut response: ShareFetchResponse = self.client.request(Api::ShareFetch, &request).await?;
        let fetched =
            response.responses.pop()?.partitions.pop().filter(|one| one.error_code == codes::NONE)?;
        if fetched.acquired_records.is_empty() {
            return Some(());
        }
        self.process(acquired(&fetched)).await;
        if self.forgets_jobs() {
            return Some(());
        }
        if self.group == TOPIC && !self.is_restored {
            self.note_accepted(&fetched.acquired_records);
        }
        self.accept(&fetched.acquired_records).await
    }

    /// Whether the worker leaves the jobs of this fetch to their lock. The cleaner then removes finished jobs
    /// behind them, and a standby differs from its source.
    fn forgets_jobs(&mut self) -> bool {
        let context = &self.topic.context;
        self.fetches += 1;
        self.fetches.is_multiple_of(FORGET_EVERY)
            && self.group == TOPIC
            && self.topic.plan.is_ordered_queue()
            && context.plan.has_standby
            && !context.are_faults_over()
    }

    /// Runs before the request, which can take effect although its response is lost.
    fn note_accepted(&self, ranges: &[AcquiredRecords]) {
        let now = self.topic.context.backend.now();
        let mut accepted_at = self.topic.accepted_at.borrow_mut();
        for offset in ranges.iter().flat_map(|range| range.first_offset..=range.last_offset) {
            accepted_at.entry((self.partition, offset as u64)).or_insert(now);
        }
    }

    async fn process(&mut self, records: Vec<RecordId>) {
        let topic = &self.topic;
        let consumer = if self.group == TOPIC { "a worker" } else { "the share group" };
        topic.context.log_verbose(|| format!("{consumer} of partition {} gets {records:?}", self.partition));
        for record in &records {
            topic.check(consumer, topic.history.borrow_mut().observe(record.0));
            topic.count(&format!("records read by {consumer}"));
        }
        if self.group != TOPIC {
            return topic.audited.borrow_mut().extend(records);
        }
        let copies: Vec<_> =
            records.iter().map(|(index, record)| (Vec::new(), format!("{index} {record}").into())).collect();
        while !copies.is_empty() && topic.append(&mut self.output, &copies).await.is_none() {
            self.output.find_leader().await;
        }
    }

    async fn accept(&mut self, ranges: &[AcquiredRecords]) -> Option<()> {
        let batches = ranges.iter().map(|range| {
            AcknowledgementBatch::default()
                .with_first_offset(range.first_offset)
                .with_last_offset(range.last_offset)
                .with_acknowledge_types(vec![ACCEPT])
        });
        let partition = AcknowledgePartition::default()
            .with_partition_index(self.partition as i32)
            .with_acknowledgement_batches(batches.collect());
        let topic =
            AcknowledgeTopic::default().with_topic_id(self.topic.id.0).with_partitions(vec![partition]);
        let mut request = ShareAcknowledgeRequest::default().with_topics(vec![topic]);
        (request.group_id, request.member_id, request.share_session_epoch) = self.next_in_session();
        let mut response: ShareAcknowledgeResponse =
            self.client.request(Api::ShareAcknowledge, &request).await?;
        (response.responses.pop()?.partitions.pop()?.error_code == codes::NONE).then_some(())
    }

    fn next_in_session(&mut self) -> (Option<GroupId>, Option<StrBytes>, i32) {
        let sessions = &self.topic.share_sessions;
        let (member, epoch) = self
            .session
            .get_or_insert_with(|| (format!("member-{}", sessions.replace(sessions.get() + 1)).into(), 0));
        *epoch += 1;
        (Some(GroupId(self.group.into())), Some(member.clone()), *epoch - 1)
    }
}

/// The records that a client passes to its application. It leaves aborted ones to the broker.
fn acquired(fetched: &PartitionData) -> Vec<RecordId> {
    let is_acquired = |offset| {
        fetched
            .acquired_records
            .iter()
            .any(|range| (range.first_offset..=range.last_offset).contains(&offset))
    };
    let mut found = Vec::new();
    for batch in
        Batches::new(fetched.records.as_deref().unwrap_or_default()).filter(|batch| !batch.is_control())
    {
        let records = records(&batch).filter(|record| is_acquired(record.offset.0 as i64));
        found.extend(records.map(|record| record_id(record.value)));
    }
    found
}
