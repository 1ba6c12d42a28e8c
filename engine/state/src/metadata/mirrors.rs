//! Mirrors in the metadata: their sources, and the link from each mirrored topic to its source topic.

mod codec;

use super::{CreateTopic, MetadataView, Topic};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, TopicId, UnixMillis};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// The most mirrors in a cluster.
pub const MIRRORS_MAX: usize = 16;

/// A mirror's id. A recreated mirror has a different one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MirrorId(pub u64);

/// What a mirror copies, and from where.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSource {
    /// The bootstrap servers, as `host:port`.
    pub servers: Vec<String>,
    /// The name of the credentials that each node has; empty for plaintext without a login.
    pub credentials: String,
    /// Regular expressions for whole topic names.
    pub topics: Vec<String>,
    /// Regular expressions for whole group names.
    pub groups: Vec<String>,
}

/// The part of a mirror's definition that needs `Feature::MirrorOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorOptions {
    /// Regular expressions for the topics that are left out.
    pub excluded_topics: Vec<String>,
    /// Regular expressions for the groups that are left out.
    pub excluded_groups: Vec<String>,
    /// The addresses of the brokers that the source has had, for when its bootstrap servers are gone.
    pub brokers: Vec<String>,
    /// When the mirror was created; 0 if that was not stored.
    pub created: UnixMillis,
    /// It removes the copied offsets that the source has deleted.
    pub drops_deleted_groups: bool,
    /// It keeps adding the source's ACLs, and removes its own when the source has.
    pub follows_acls: bool,
    /// The mirror keeps adding the source's users and quotas, and removes its own when the source has.
    pub follows_users: bool,
    /// The operator accepts copies with one replica. It needs `Feature::TermIds`.
    pub accepts_one_replica: bool,
}

/// The state of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorPhase {
    /// It copies.
    Running,
    /// It does not contact its source until it is resumed.
    Paused,
    /// It was promoted as a whole, and never contacts its source again.
    Promoted,
}

/// A mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// Its id.
    pub id: MirrorId,
    /// Its name.
    pub name: String,
    /// Its source.
    pub source: MirrorSource,
    /// The cluster id that the source had when the mirror was created.
    pub source_cluster: String,
    /// The mirror's state.
    pub phase: MirrorPhase,
    /// Its options.
    pub options: MirrorOptions,
    /// The digests of the ACLs, users and quotas that it has created. It changes no others.
    pub created_entries: Arc<BTreeSet<u64>>,
}

/// The state of a mirrored topic. It only advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkPhase {
    /// Its leaders copy from the source.
    Mirroring,
    /// Its leaders end the copy, which is complete.
    Promoting,
    /// Its leaders end the copy, and skip the offsets that the source may have used.
    PromotingWithLoss,
    /// All partitions accept producers.
    Promoted,
}

/// The relation of a topic to its source. It outlasts the promotion and the mirror, because a failback needs
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorLink {
    /// The mirror.
    pub mirror: MirrorId,
    /// It is higher each time that the topic becomes mirrored again.
    pub generation: u64,
    /// The topic's id at the source; nil if the source has no topic ids.
    pub source_topic: Uuid,
    /// The settings that were last read from the source. Only their changes are applied, so local changes
    /// stay.
    pub source_settings: TopicSettings,
    /// The link's state.
    pub phase: LinkPhase,
    /// When it entered that state. A failback starts with the time at which its source was promoted.
    pub since: UnixMillis,
    /// By partition, where the copy has ended, or before the promotion where it begins. Missing ones are 0.
    pub ends: Vec<Offset>,
}

impl MirrorLink {
    /// A partition's entry in `ends`.
    pub fn end_of(&self, partition: PartitionNumber) -> Offset {
        self.ends.get(partition.0 as usize).copied().unwrap_or_default()
    }
}

/// A change of the mirrors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates a mirror.
    Create(Mirror),
    /// Sets a mirror's state. Idempotent.
    SetPhase(MirrorId, MirrorPhase),
    /// Deletes a mirror whose topics are promoted.
    Delete(MirrorId),
    /// Creates a mirrored topic.
    CreateTopic(CreateTopic, MirrorLink),
    /// Sets a topic's link, and these of its settings.
    Link(TopicId, MirrorLink, TopicSettings),
    /// Replaces a mirror's definition.
    Alter(MirrorId, MirrorSource, MirrorOptions),
    /// Adds the first list to a mirror's `created_entries`, and removes the second.
    Entries(MirrorId, Vec<u64>, Vec<u64>),
}

impl Topic {
    /// Its link, unless it is promoted.
    pub fn active_link(&self) -> Option<&MirrorLink> {
        self.link.as_deref().filter(|link| link.phase != LinkPhase::Promoted)
    }

    /// Rejects a change that must wait for the promotion.
    ///
    /// # Errors
    /// `code`, if the topic is mirrored.
    pub fn check_not_mirrored(&self, code: Code, change: &str) -> Result<()> {
        let Some(_) = self.active_link() else { return Ok(()) };
        let message = format!(
            "topic {} is mirrored; {change} at its source, or promote it first; see `flumen mirror list`",
            self.name
        );
        Err(Error::new(code, message))
    }
}

impl MetadataView {
    /// All mirrors, by name.
    pub fn mirrors(&self) -> &[Mirror] {
        &self.tables.mirrors
    }

    /// Looks up a mirror by id.
    pub fn mirror(&self, id: MirrorId) -> Option<&Mirror> {
        self.mirrors().iter().find(|mirror| mirror.id == id)
    }

    /// A mirror's topics by name, including the promoted ones. It scans all topics.
    pub fn topics_of_mirror(&self, id: MirrorId) -> impl Iterator<Item = (&Arc<Topic>, &MirrorLink)> {
        self.topics()
            .filter_map(move |topic| Some((topic, topic.link.as_deref().filter(|link| link.mirror == id)?)))
    }
}
