//! The blocking admin client: topics, offsets, subscriptions and node status, one request at a time.

use crate::blocking::driver::Driver;
use crate::core::admin::{self, AdminCall, AdminEngine, Subscription, TopicDescription};
use crate::core::session::Engine;
use crate::settings::Settings;
use crate::target::Target;
use flumen_model::{Offset, PartitionNumber, Result, ShardId, TopicId};
use flumen_wire::*;

/// Manages topics, offsets and subscriptions. Created by [`Client::admin`](crate::blocking::Client::admin).
#[derive(Debug)]
pub struct Admin {
    driver: Driver<AdminEngine>,
}

impl Admin {
    pub(crate) fn new(target: &Target, settings: Settings) -> Result<Admin> {
        Ok(Admin { driver: Driver::new(target, AdminEngine::new(settings)?)? })
    }

    fn call<R: Request + Send + 'static>(&mut self, request: AdminCall<R>) -> Result<R::Reply> {
        let now = self.driver.now();
        let call = self.driver.engine().call(request, now);
        let response = self.driver.run(None, |engine, _| {
            std::iter::from_fn(|| engine.next_response()).find(|(completed, _)| *completed == call)
        });
        let (_, body) = response.expect("every call completes by its deadline");
        decode_reply::<R>(&body?)
    }

    /// Creates a topic. Settings use Kafka's names; the rest keep their defaults.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Result<TopicId> {
        Ok(self.call(admin::create_topic(name, partitions, settings))?.id)
    }

    /// Changes a topic's settings atomically. An empty value restores the default.
    pub fn alter_topic(&mut self, name: &str, settings: &[(&str, &str)]) -> Result<()> {
        self.call(admin::alter_topic(name, settings)).map(drop)
    }

    /// Deletes a topic and its records.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        self.call(admin::delete_topic(name)).map(drop)
    }

    /// Lists all topics with their partitions and the shard of each.
    pub fn list_topics(&mut self) -> Result<Vec<TopicMetadata>> {
        Ok(self.call(admin::metadata(&[]))?.topics)
    }

    /// Returns one topic with its partitions and the shard of each.
    pub fn topic(&mut self, name: &str) -> Result<TopicMetadata> {
        let topic = admin::one_topic(name, self.call(admin::metadata(&[name]))?);
        topic.map_err(|error| self.driver.engine().session().explain(error))
    }

    /// Returns one topic with the offsets and state of its partitions.
    pub fn describe_topic(&mut self, name: &str) -> Result<TopicDescription> {
        let topic = self.topic(name)?;
        let mut raft_groups = Vec::new();
        for (shard, of_shard) in admin::raft_groups_by_shard(&topic) {
            raft_groups.extend(self.call(admin::describe(shard, of_shard))?.groups);
        }
        admin::described(topic, raft_groups)
    }

    /// Returns the status of a queue's partitions, in order: how many records are waiting, acquired or being
    /// dead-lettered.
    pub fn describe_queue(&mut self, name: &str) -> Result<Vec<QueueDescription>> {
        let topic = self.topic(name)?;
        Ok(self.call(admin::describe_queues(&topic))?.queues)
    }

    /// Deletes a partition's records below an offset. Returns the new log start offset. It refuses a topic
    /// whose `cleanup.policy` is only `compact`.
    pub fn delete_records(&mut self, topic: &str, partition: u32, before: Offset) -> Result<Offset> {
        let trim = admin::trim(&self.topic(topic)?, PartitionNumber(partition), before)?;
        Ok(self.call(trim)?.log_start)
    }

    /// Looks up the offset for a timestamp, or a partition's start or end. `None` if no record is at or after
    /// the timestamp.
    pub fn offset(&mut self, topic: &str, partition: u32, of: OffsetOf) -> Result<Option<Offset>> {
        let raft_group = admin::raft_group_of(&self.topic(topic)?, PartitionNumber(partition))?;
        Ok(self.call(admin::list_offsets(topic, raft_group, of))?.offset)
    }

    /// Lists the names of all subscriptions and consumer groups.
    pub fn list_subscriptions(&mut self) -> Result<Vec<String>> {
        Ok(self.call(admin::list_subscriptions())?.names)
    }

    /// Returns the committed offsets of a subscription or consumer group.
    pub fn committed_offsets(&mut self, name: &str) -> Result<Subscription> {
        let positions = self.call(admin::fetch_offsets(name))?.positions;
        let topics = self.call(admin::metadata(&[]))?;
        Ok(admin::named_offsets(name, &topics, positions))
    }

    /// Resets a subscription's committed offsets in all partitions of a topic to a timestamp, the start or
    /// the end. Subscribers resume there at their next start. A partition with no record at or after the
    /// timestamp is reset to its end.
    pub fn reset_offsets(&mut self, name: &str, topic: &str, to: OffsetOf) -> Result<()> {
        let metadata = self.topic(topic)?;
        let mut positions = Vec::new();
        for partition in &metadata.partitions {
            let mut found = self.call(admin::list_offsets(topic, partition.group, to))?.offset;
            if found.is_none() {
                found = self.call(admin::list_offsets(topic, partition.group, OffsetOf::Latest))?.offset;
            }
            positions.extend(found.map(|offset| admin::reset_position(partition, offset)));
        }
        self.call(admin::commit_offsets(name, positions)).map(drop)
    }

    /// Deletes a subscription and its committed offsets.
    pub fn delete_subscription(&mut self, name: &str) -> Result<()> {
        self.call(admin::delete_subscription(name)).map(drop)
    }

    /// Returns the status of each shard as a JSON object.
    pub fn status(&mut self) -> Result<Vec<String>> {
        let first = self.call(admin::status(ShardId(0)))?.json;
        let mut all = vec![first];
        for shard in 1..self.driver.engine().shards() {
            all.push(self.call(admin::status(ShardId(shard)))?.json);
        }
        Ok(all)
    }
}
