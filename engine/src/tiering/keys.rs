//! The layout of the store. `engine/state/FORMAT-objects.md` specifies it.

use crate::tiered::{Extent, ObjectName};
use flumen_model::{NodeId, Offset, TopicId};
use uuid::Uuid;

/// The ending of a note that the object with the same name is corrupt. The two are deleted together.
pub(super) const CORRUPT: &str = ".corrupt";

pub(super) fn claims(cluster: Uuid) -> String {
    format!("{cluster}/claims")
}

pub(super) fn heartbeats(cluster: Uuid, node: NodeId) -> String {
    format!("{cluster}/heartbeats/{node}")
}

pub(super) fn topics(cluster: Uuid) -> String {
    format!("{cluster}/topics")
}

/// The folder with a cluster's topics of one name.
pub(super) fn topics_named(cluster: Uuid, name: &str) -> String {
    format!("{}/{name}", topics(cluster))
}

pub(super) fn topic(cluster: Uuid, name: &str, id: TopicId) -> String {
    format!("{}/{id}", topics_named(cluster, name))
}

/// The two folders of a partition.
pub(super) struct PartitionKeys {
    pub(super) manifests: String,
    pub(super) data: String,
}

impl PartitionKeys {
    pub(super) fn new(topic: &str, partition: u32) -> PartitionKeys {
        PartitionKeys {
            manifests: format!("{topic}/{partition}/manifests"),
            data: format!("{topic}/{partition}/data"),
        }
    }

    pub(super) fn manifest(&self, name: ObjectName) -> String {
        format!("{}/{name}", self.manifests)
    }

    /// The key of a data object or a page.
    pub(super) fn extent(&self, extent: &Extent) -> String {
        format!("{}/{}", self.data, extent_name(extent))
    }
}

/// The name in the data folder.
pub(super) fn extent_name(extent: &Extent) -> String {
    format!("{:020}-{}", extent.base.0, extent.name)
}

/// Parses a name in the manifests' folder, like [`parse_extent`].
pub(super) fn parse_manifest(name: &str) -> Option<ObjectName> {
    ObjectName::parse(name.split('#').next()?)
}

/// Parses a name in the data folder. A directory store appends `#` and a number while it writes a file.
pub(super) fn parse_extent(name: &str) -> Option<(Offset, ObjectName)> {
    let (base, name) = name.split('#').next()?.trim_end_matches(CORRUPT).split_once('-')?;
    Some((Offset(base.parse().ok()?), ObjectName::parse(name)?))
}
