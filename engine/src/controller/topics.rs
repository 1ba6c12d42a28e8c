//! Topics: created, altered, grown, deleted. Each is answered when every shard has followed.

use crate::metadata::{AlterTopic, Command, CreateTopic, Metadata, Outcome, Topic, topic_exists};
use crate::offsets;
use crate::raft_replica::is_sole_replica;
use crate::shard::Shard;
use flumen_io::IoBackend;
use flumen_model::node::topic::{Change, DEAD_LETTERS_BEFORE, TopicName, TopicSettings, check_not_reserved};
use flumen_model::{Code, Error, Result, TopicId, UnixMillis};
use std::sync::Arc;

impl<B: IoBackend> Shard<B> {
    /// What the node's configuration says for topics that say nothing.
    pub fn topic_defaults(&self) -> &TopicSettings {
        &self.topic_defaults
    }

    /// What is set for a topic, by itself or else by the node's configuration.
    pub fn settings_of(&self, topic: &Topic) -> TopicSettings {
        topic.settings.over(&self.topic_defaults)
    }

    /// Creates a topic with Kafka's number of replicas, where −1 follows the cluster; its partitions are led when this returns.
    ///
    /// # Errors
    /// A name, number or setting that is not allowed, a topic of that name, or a limit reached.
    pub async fn create_topic<'a>(
        &self,
        name: &str,
        partitions: u32,
        replicas: i16,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Arc<Topic>> {
        self.check_new(name)?;
        match self.commit_and_wait(&self.create_command(name, partitions, replicas, pairs)?).await? {
            Outcome::Topic(topic) => Ok(topic),
            other => unreachable!("a creation is answered with the topic, not {other:?}"),
        }
    }

    /// Says what [`Shard::create_topic`] would refuse, and creates nothing.
    ///
    /// # Errors
    /// As [`Shard::create_topic`].
    pub fn validate_new_topic<'a>(
        &self,
        name: &str,
        partitions: u32,
        replicas: i16,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<()> {
        self.check_new(name)?;
        let command = self.create_command(name, partitions, replicas, pairs)?;
        self.require_controller()?.metadata.with(|metadata| metadata.validate(&command)).map(|_| ())
    }

    /// Looks at the name before anything else that a creation says, as Kafka does: whoever creates a topic that is there
    /// is told so, whatever settings it would have had.
    fn check_new(&self, name: &str) -> Result<()> {
        match self.current_topic(name) {
            Ok(_) => Err(topic_exists(name)),
            Err(error) if error.code == Code::UnknownTopic => check_not_reserved(name),
            Err(error) => Err(error),
        }
    }

    fn create_command<'a>(
        &self,
        name: &str,
        partitions: u32,
        replicas: i16,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Command> {
        let name = TopicName::new(name)?;
        let replicas = if (replicas, self.limits.default_replicas) == (-1, 1) { 1 } else { replicas };
        let settings = normalize(&name, TopicSettings::default().altered(pairs)?)?;
        Ok(Command::CreateTopic(CreateTopic {
            name,
            id_bits: (u128::from(self.backend.entropy()) << 64) | u128::from(self.backend.entropy()),
            time: UnixMillis(self.backend.wall_ms()),
            partitions,
            partitions_per_shard_max: self.partitions_per_shard_max(),
            settings,
            replication: self
                .require_controller()?
                .metadata
                .with(Metadata::view)
                .replication_factor(replicas)?,
        }))
    }

    /// Gives a topic more partitions, `partitions` in all; they are led when this returns. With `rehearse` it only
    /// says what it would refuse.
    ///
    /// # Errors
    /// An unknown topic, a number that is not above what it has, or a limit reached.
    pub async fn add_partitions(&self, name: &str, partitions: u32, validate_only: bool) -> Result<()> {
        let command = Command::AddPartitions {
            topic: self.current_topic(name)?.id,
            partitions,
            partitions_per_shard_max: self.partitions_per_shard_max(),
        };
        match validate_only {
            true => {
                self.require_controller()?.metadata.with(|metadata| metadata.validate(&command)).map(|_| ())
            }
            false => self.commit_and_wait(&command).await.map(|_| ()),
        }
    }

    fn partitions_per_shard_max(&self) -> u32 {
        u32::try_from(self.limits.partitions_per_shard_max).unwrap_or(u32::MAX)
    }

    /// The topic of a name, as group 0 knows it.
    ///
    /// # Errors
    /// [`Code::UnknownTopic`].
    pub fn topic(&self, name: &str) -> Result<Arc<Topic>> {
        let view = self.require_controller()?.metadata.with(|metadata| metadata.view());
        view.topic(name).cloned().ok_or_else(|| {
            Error::new(
                Code::UnknownTopic,
                format!("there is no topic {name}: create it first, or look at the list"),
            )
        })
    }

    /// As [`Shard::topic`], for a change. Only the leader may say that a topic is there or is not: another node may not have
    /// heard yet of what was acked.
    fn current_topic(&self, name: &str) -> Result<Arc<Topic>> {
        self.require_controller()?.metadata.check_serving()?;
        self.topic(name)
    }

    /// Changes a topic's settings; an empty value is the default again.
    ///
    /// # Errors
    /// An unknown topic, key or value.
    pub async fn alter_topic<'a>(
        &self,
        name: &str,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Arc<Topic>> {
        let topic = self.current_topic(name)?;
        let new = normalize(&topic.name, topic.settings.altered(pairs)?)?;
        let command = Command::AlterTopic(AlterTopic::between(topic.id, &topic.settings, &new));
        match self.commit_and_wait(&command).await? {
            Outcome::Topic(topic) => Ok(topic),
            _ => Ok(topic),
        }
    }

    /// Changes a topic's settings as Kafka's clients say it; with `replace`, what they do not name is the node's to say
    /// again. With `rehearse` it only says what it would refuse.
    ///
    /// # Errors
    /// An unknown topic, key or value, or a list that is none.
    pub async fn change_topic(
        &self,
        name: &str,
        changes: &[(String, Change)],
        replace: bool,
        validate_only: bool,
    ) -> Result<()> {
        let topic = self.current_topic(name)?;
        let old = if replace { &TopicSettings::default() } else { &topic.settings };
        let new = normalize(&topic.name, old.changed(&self.topic_defaults, changes)?)?;
        if !validate_only {
            let alter = AlterTopic::between(topic.id, &topic.settings, &new);
            self.commit_and_wait(&Command::AlterTopic(alter)).await?;
        }
        Ok(())
    }

    /// Deletes a topic: it is gone for everybody when this returns; its files go in the background.
    ///
    /// # Errors
    /// An unknown topic.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        self.delete_topic_by_id(self.current_topic(name)?.id).await
    }

    /// As [`Shard::delete_topic`], but never deletes a newer topic of the same name.
    ///
    /// # Errors
    /// An unknown topic.
    pub async fn delete_topic_by_id(&self, topic: TopicId) -> Result<()> {
        self.commit_and_wait(&Command::DeleteTopic { topic }).await?;
        // Positions that are damaged are told to nobody; what they say of a topic that is gone harms nothing. Where several nodes
        // are, the one that coordinates the groups sees by itself what is deleted.
        let positions = &self.require_controller()?.offsets;
        if is_sole_replica(&positions.log) && !positions.is_corrupt() {
            self.commit_offsets_command(&offsets::Command::DeleteTopic { topic }).await?;
        }
        Ok(())
    }
}

/// A topic's settings as they are kept. A queue's name leaves room for that of its dead letters.
fn normalize(name: &TopicName, settings: TopicSettings) -> Result<TopicSettings> {
    let settings = settings.with_queue_presets();
    if settings.is_queue() {
        TopicName::new(&format!("{DEAD_LETTERS_BEFORE}{}", name.as_str()))?;
    }
    Ok(settings)
}
