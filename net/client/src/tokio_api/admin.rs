//! The tokio admin: topics, offsets, subscriptions and the node's state. Questions may be asked side by side.

use crate::core::admin::{self, AdminCall, AdminEngine, Subscription, TopicDescription};
use crate::core::calls::CallId;
use crate::servers::Servers;
use crate::settings::Settings;
use crate::tokio_api::shared::{AsyncEngine, Owner, Shared, closed};
use bytes::Bytes;
use flumen_model::{Error, Offset, PartitionNumber, Result, ShardId, TopicId};
use flumen_wire::*;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Who waits for answers.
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

/// An operator's hand. Get one from [`Client::admin`](crate::Client::admin).
pub struct Admin {
    owner: Owner<AdminEngine>,
}

impl Admin {
    pub(crate) fn new(servers: &Servers, settings: Settings) -> Result<Admin> {
        Ok(Admin { owner: Owner(Shared::start(servers, AdminEngine::new(settings)?)?) })
    }

    pub(crate) async fn call<R: Request + Send + 'static>(&self, request: AdminCall<R>) -> Result<R::Reply> {
        let (caller, response) = oneshot::channel();
        self.owner.0.update(|engine, waiters, now| {
            let call = engine.call(request, now);
            waiters.calls.insert(call, caller);
        });
        decode_reply::<R>(&response.await.unwrap_or_else(|_| Err(closed()))?)
    }

    /// Creates a topic. Settings are Kafka's; all others have their defaults.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Result<TopicId> {
        Ok(self.call(admin::create_topic(name, partitions, settings)).await?.id)
    }

    /// Changes settings of a topic, all or none. An empty value goes back to the default.
    pub async fn alter_topic(&self, name: &str, settings: &[(&str, &str)]) -> Result<()> {
        self.call(admin::alter_topic(name, settings)).await.map(drop)
    }

    /// Deletes a topic and its records.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        self.call(admin::delete_topic(name)).await.map(drop)
    }

    /// All topics with their partitions and who owns each.
    pub async fn list_topics(&self) -> Result<Vec<TopicMetadata>> {
        Ok(self.call(admin::metadata(&[])).await?.topics)
    }

    /// One topic with its partitions and who owns each.
    pub async fn topic(&self, name: &str) -> Result<TopicMetadata> {
        admin::one_topic(name, self.call(admin::metadata(&[name])).await?)
    }

    /// One topic with the state of its partitions.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription> {
        let topic = self.topic(name).await?;
        let mut raft_groups = Vec::new();
        for (shard, of_shard) in admin::raft_groups_by_shard(&topic) {
            raft_groups.extend(self.call(admin::describe(shard, of_shard)).await?.groups);
        }
        admin::described(topic, raft_groups)
    }

    /// How a queue's partitions stand, by number: how many records wait, are worked on, or are given up.
    pub async fn describe_queue(&self, name: &str) -> Result<Vec<QueueDescription>> {
        Ok(self.call(admin::describe_queues(&self.topic(name).await?)).await?.queues)
    }

    /// Deletes a partition's records below an offset. Returns the first that is left.
    pub async fn trim(&self, topic: &str, partition: u32, before: Offset) -> Result<Offset> {
        let raft_group = admin::raft_group_of(&self.topic(topic).await?, PartitionNumber(partition))?;
        Ok(self.call(admin::trim(topic, raft_group, before)).await?.log_start)
    }

    /// The offset of a time, or of an end of a partition; none when no record is that late.
    pub async fn offset(&self, topic: &str, partition: u32, of: OffsetOf) -> Result<Option<Offset>> {
        let raft_group = admin::raft_group_of(&self.topic(topic).await?, PartitionNumber(partition))?;
        Ok(self.call(admin::list_offsets(topic, raft_group, of)).await?.offset)
    }

    /// The names of all subscriptions.
    pub async fn list_subscriptions(&self) -> Result<Vec<String>> {
        Ok(self.call(admin::list_subscriptions()).await?.names)
    }

    /// A subscription's positions.
    pub async fn describe_subscription(&self, name: &str) -> Result<Subscription> {
        let positions = self.call(admin::fetch_offsets(name)).await?.positions;
        let topics = self.call(admin::metadata(&[])).await?;
        Ok(admin::named_offsets(name, &topics, positions))
    }

    /// Moves a subscription in all partitions of a topic to a time or an end. It goes on from there when it starts
    /// anew. Where no record is that late, it moves to the end.
    pub async fn reset_subscription(&self, name: &str, topic: &str, to: OffsetOf) -> Result<()> {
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

    /// Forgets a subscription and its positions.
    pub async fn delete_subscription(&self, name: &str) -> Result<()> {
        self.call(admin::delete_subscription(name)).await.map(drop)
    }

    /// The state of each shard, as JSON objects.
    pub async fn status(&self) -> Result<Vec<String>> {
        let first = self.call(admin::status(ShardId(0))).await?.json;
        let mut all = vec![first];
        // Not in the loop's head, where the lock would be held across the waits.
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
