//! Kafka's share groups (KIP-932) as their coordinator knows them. Durable are a group's settings and the topics that it reads;
//! what it has settled lies with each partition ([`crate::shares`]), and its `members` are in memory alone.

mod members;
mod partition_counts;
mod settings;
#[cfg(test)]
mod tests;

pub use members::ShareMembers;
pub use settings::{SHARE_SETTINGS, ShareSetting};

use super::ConsumerGroupDescription;
use crate::offsets::Generation;
use flumen_model::node::topic::Change;
use flumen_model::{Code, Error, Result, TopicId, UnixMillis};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeSet;

/// The type of such a group, and of its members' protocol.
pub const SHARE: &str = "share";
/// The key of a topic among what is stored.
const TOPIC: &str = "topic";

/// What a member of a share group says of itself.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ShareHeartbeat {
    /// The group's id.
    pub group: String,
    /// The id that the member has made for itself.
    pub member: String,
    /// The epoch that it was told last. With 0 it joins, with −1 it leaves.
    pub epoch: i32,
    /// What the client calls itself.
    pub client_id: String,
    /// Where the client is, for people.
    pub client_host: String,
    /// The topics that it reads; `None` when they are the same.
    pub topics: Option<Vec<String>>,
}

/// Asks about share groups. Answered in the order of the question; of any other with
/// [`Code::UnknownSubscription`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DescribeShareGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// A share group as it stands.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupDescription {
    /// What is durable.
    pub stored: ShareGroup,
    /// Who is there.
    pub live: ConsumerGroupDescription,
    /// The coordinator is so new that some may not have told it yet.
    pub is_partial: bool,
}

impl ShareGroupDescription {
    /// What is durable, of a group that admins may move and delete.
    ///
    /// # Errors
    /// [`Code::GroupNotEmpty`], or [`Code::NotReady`] while it may not be.
    pub fn without_members(self) -> Result<ShareGroup> {
        match self.live.members.len() {
            0 if self.is_partial => Err(Error::new(
                Code::NotReady,
                "the group's coordinator is new, and does not know yet who is in it: ask again in some seconds",
            )),
            0 => Ok(self.stored),
            count => Err(Error::new(
                Code::GroupNotEmpty,
                format!("the group has members ({count}): stop them first"),
            )),
        }
    }
}

/// Changes what is durable of a share group, which is made if it is not there. Answered with all of that.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct AlterShareGroup {
    /// The group's id.
    pub group: String,
    /// What shall be otherwise.
    pub change: ShareChange,
}

/// A change of a share group; twice is the same as once.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum ShareChange {
    /// Partitions of these topics will know of it.
    AddTopics(Vec<TopicId>),
    /// They have forgotten it.
    RemoveTopics(Vec<TopicId>),
    /// Its settings, all or none.
    Settings(Vec<(String, Change)>),
}

/// What is durable of a share group at its coordinator.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareGroup {
    /// What was set, by key.
    pub settings: Vec<(String, String)>,
    /// Topics whose partitions may know of it, by id.
    pub topics: Vec<TopicId>,
}

impl ShareGroup {
    /// The group that a generation stands for, if it does; see `FORMAT.md` beside the crate.
    pub fn of(generation: &Generation) -> Option<ShareGroup> {
        let mut group = generation.is_share_group().then(ShareGroup::default)?;
        for (key, value) in generation.protocol.lines().filter_map(|line| line.split_once('=')) {
            match key {
                TOPIC => group.topics.extend(value.parse().map(TopicId)),
                _ => group.settings.push((key.to_owned(), value.to_owned())),
            }
        }
        Some(group)
    }

    /// As it is stored.
    pub fn generation(&self, since: UnixMillis) -> Generation {
        let settings = self.settings.iter().map(|(key, value)| format!("{key}={value}\n"));
        let topics = self.topics.iter().map(|topic| format!("{TOPIC}={}\n", topic.0));
        let protocol = settings.chain(topics).collect();
        Generation {
            protocol_type: SHARE.into(),
            leader: SHARE.into(),
            protocol,
            ..Generation::without_members(since)
        }
    }

    /// The group after a change.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] says what a setting may be.
    pub fn altered(mut self, change: &ShareChange) -> Result<ShareGroup> {
        match change {
            ShareChange::AddTopics(topics) => self.topics.extend(topics),
            ShareChange::RemoveTopics(topics) => {
                let gone = BTreeSet::from_iter(topics);
                self.topics.retain(|topic| !gone.contains(topic));
            }
            ShareChange::Settings(changes) => {
                changes.iter().try_for_each(|(key, change)| self.set(key, change))?;
            }
        }
        self.settings.sort_unstable();
        self.topics.sort_unstable();
        self.topics.dedup();
        Ok(self)
    }
}
