//! The async admin client: topics, offsets, subscriptions and node status. Requests may run concurrently.

use crate::core::admin::{self, AdminCall, AdminEngine, Subscription, TopicDescription};
use crate::core::calls::CallId;
use crate::core::session::Engine;
use crate::settings::Settings;
use crate::target::Target;
use crate::tokio_api::shared::{AsyncEngine, Owner, Shared, closed};
use bytes::Bytes;
use flumen_model::{Error, Offset, PartitionNumber, Result, ShardId, TopicId};
use flumen_wire::*;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The callers that await responses.
#[derive(Default)]
pub(crate) struct Waiters {
    calls: BTreeMap<CallId, oneshot::Sender<Result<Bytes>>>,
}

impl AsyncEngine for AdminEngine {
    type Waiters = Waiters;

    fn deliver(&mut self, waiters: &mut Waiters) {
        while let Some((call, result)) = self.next_response() {
            if let Some(caller) = waiters.calls.remove(&call) {
                // The caller may have stopped waiting.
                let _ = caller.send(result);
            }
        }
    }

    fn end(waiters: &mut Waiters, error: &Error) {
        for (_, caller) in std::mem::take(&mut waiters.calls) {
            let _ = caller.send(Err(error.clone()));
        }
    }
}

/// Manages topics, offsets and subscriptions. Created by [`Client::admin`](crate::Client::admin).
pub struct Admin {
    owner: Owner<AdminEngine>,
}

impl Admin {
    pub(crate) fn new(target: &Target, settings: Settings) -> Result<Admin> {
        Ok(Admin { owner: Owner(Shared::start(target, AdminEngine::new(settings)?)?) })
    }

    pub(crate) async fn call<R: Request + Send + 'static>(&self, request: AdminCall<R>) -> Result<R::Reply> {
        let (caller, response) = oneshot::channel();
        self.owner.0.update(|engine, waiters, now| {
            let call = engine.call(request, now);
            waiters.calls.insert(call, caller);
        });
        decode_reply::<R>(&response.await.unwrap_or_else(|_| Err(closed()))?)
    }

    /// Creates a topic. Settings use Kafka's names; the rest keep their defaults.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Result<TopicId> {
        Ok(self.call(admin::create_topic(name, partitions, settings)).await?.id)
    }

    /// Changes a topic's settings atomically. An empty value restores the default.
    pub async fn alter_topic(&self, name: &str, settings: &[(&str, &str)]) -> Result<()> {
        self.call(admin::alter_topic(name, settings)).await.map(drop)
    }

    /// Deletes a topic and its records.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        self.call(admin::delete_topic(name)).await.map(drop)
    }

    /// Lists all topics with their partitions and the shard of each.
    pub async fn list_topics(&self) -> Result<Vec<TopicMetadata>> {
        Ok(self.call(admin::metadata(&[])).await?.topics)
    }

    /// Returns one topic with its partitions and the shard of each.
    pub async fn topic(&self, name: &str) -> Result<TopicMetadata> {
        let topic = admin::one_topic(name, self.call(admin::metadata(&[name])).await?);
        topic.map_err(|error| self.owner.0.lock().engine.session().explain(error))
    }

    /// Returns one topic with the offsets and state of its partitions.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription> {
        let topic = self.topic(name).await?;
        let mut raft_groups = Vec::new();
        for (shard, of_shard) in admin::raft_groups_by_shard(&topic) {
            raft_groups.extend(self.call(admin::describe(shard, of_shard)).await?.groups);
        }
        admin::described(topic, raft_groups)
    }

    /// Returns the status of a queue's partitions, in order: how many records are waiting, acquired or being
    /// dead-lettered.
    pub async fn describe_queue(&self, name: &str) -> Result<Vec<QueueDescription>> {
        Ok(self.call(admin::describe_queues(&self.topic(name).await?)).await?.queues)
    }

    /// Deletes a partition's records below an offset. Returns the new log start offset. It refuses a topic
    /// whose `cleanup.policy` is only `compact`.
    pub async fn delete_records(&self, topic: &str, partition: u32, before: Offset) -> Result<Offset> {
        let trim = admin::trim(&self.topic(topic).await?, PartitionNumber(partition), before)?;
        Ok(self.call(trim).await?.log_start)
    }

    /// Looks up the offset for a timestamp, or a partition's start or end. `None` if no record is at or after
    /// the timestamp.
    pub async fn offset(&self, topic: &str, partition: u32, of: OffsetOf) -> Result<Option<Offset>> {
        let raft_group = admin::raft_group_of(&self.topic(topic).await?, PartitionNumber(partition))?;
        Ok(self.call(admin::list_offsets(topic, raft_group, of)).await?.offset)
    }

    /// Lists the names of all subscriptions and consumer groups.
    pub async fn list_subscriptions(&self) -> Result<Vec<String>> {
        Ok(self.call(admin::list_subscriptions()).await?.names)
    }

    /// Returns the committed offsets of a subscription or consumer group.
    pub async fn committed_offsets(&self, name: &str) -> Result<Subscription> {
        let positions = self.call(admin::fetch_offsets(name)).await?.positions;
        let topics = self.call(admin::metadata(&[])).await?;
        Ok(admin::named_offsets(name, &topics, positions))
    }

    /// Resets a subscription's committed offsets in all partitions of a topic to a timestamp, the start or
    /// the end. Subscribers resume there at their next start. A partition with no record at or after the
    /// timestamp is reset to its end.
    pub async fn reset_offsets(&self, name: &str, topic: &str, to: OffsetOf) -> Result<()> {
        let metadata = self.topic(topic).await?;
        let mut positions = Vec::new();
        for partition in &metadata.partitions {
            let mut found = self.call(admin::list_offsets(topic, partition.group, to)).await?.offset;
            if found.is_none() {
                found =
                    self.call(admin::list_offsets(topic, partition.group, OffsetOf::Latest)).await?.offset;
            }
            positions.extend(found.map(|offset| admin::reset_position(partition, offset)));
        }
        self.call(admin::commit_offsets(name, positions)).await.map(drop)
    }

    /// Deletes a subscription and its committed offsets.
    pub async fn delete_subscription(&self, name: &str) -> Result<()> {
        self.call(admin::delete_subscription(name)).await.map(drop)
    }

    /// Returns the status of each shard as a JSON object.
    pub async fn status(&self) -> Result<Vec<String>> {
        let first = self.call(admin::status(ShardId(0))).await?.json;
        let mut all = vec![first];
        // Not in the loop header, where the lock would be held across the awaits.
        let shards = self.owner.0.lock().engine.shards();
        for shard in 1..shards {
            all.push(self.call(admin::status(ShardId(shard))).await?.json);
        }
        Ok(all)
    }
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").field("servers", &self.owner.0.servers).finish_non_exhaustive()
    }
}
