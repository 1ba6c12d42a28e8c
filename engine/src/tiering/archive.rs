//! The topics of any cluster, as a store alone describes them.

use super::StoreClient;
use super::api::StoredTopic;
use super::history::History;
use super::inventory::Inventory;
use super::keys::{self, PartitionKeys};
use crate::tiered::{Manifest, ObjectName, Stamp};
use flumen_io::IoBackend;
use flumen_model::{Result, TopicId};
use uuid::Uuid;

pub(super) fn uuids(names: Vec<String>) -> impl Iterator<Item = Uuid> {
    names.into_iter().filter_map(|name| Uuid::parse_str(&name).ok())
}

pub(super) async fn list<B: IoBackend>(client: &StoreClient<B>) -> Result<Vec<StoredTopic>> {
    let mut all = Vec::new();
    for cluster in uuids(client.folders("").await?) {
        for name in client.folders(&keys::topics(cluster)).await? {
            all.extend(ArchivedTopic::find(client, cluster, &name).await?.iter().map(|topic| StoredTopic {
                name: name.clone(),
                id: topic.id.to_string(),
                cluster: cluster.to_string(),
                partitions: topic.partitions.len() as u32,
            }));
        }
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

/// A topic's folder.
pub(super) struct ArchivedTopic {
    pub(super) cluster: Uuid,
    pub(super) id: TopicId,
    pub(super) folder: String,
    /// The partitions that have a folder.
    pub(super) partitions: Vec<u32>,
    /// The tag of the start whose history counts, instead of the owner's.
    pub(super) history: Option<u32>,
}

/// A partition's objects.
pub(super) struct ArchivedPartition {
    /// The manifest of the objects, without pages.
    pub(super) manifest: Manifest,
    /// The stamp of its manifest in the store, unless that is lost.
    pub(super) written: Option<Stamp>,
}

impl ArchivedTopic {
    /// A cluster's topics of one name.
    pub(super) async fn find<B: IoBackend>(
        client: &StoreClient<B>,
        cluster: Uuid,
        name: &str,
    ) -> Result<Vec<ArchivedTopic>> {
        let mut all = Vec::new();
        for id in uuids(client.folders(&keys::topics_named(cluster, name)).await?).map(TopicId) {
            let folder = keys::topic(cluster, name, id);
            let partitions =
                Vec::from_iter(client.folders(&folder).await?.iter().filter_map(|name| name.parse().ok()));
            if !partitions.is_empty() {
                all.push(ArchivedTopic { cluster, id, folder, partitions, history: None });
            }
        }
        Ok(all)
    }

    /// The newest manifest of its history, if it is intact.
    pub(super) async fn manifest<B: IoBackend>(
        &self,
        client: &StoreClient<B>,
        partition: u32,
    ) -> Result<(Option<(Stamp, Manifest)>, History)> {
        let keys = PartitionKeys::new(&self.folder, partition);
        let mut unreadable = None;
        loop {
            let names = client.list_all(&keys.manifests, ObjectName::parse).await?;
            let history = History::of_start(client, self.cluster, self.history).await?;
            // A running cluster may replace the manifest between the two requests.
            let Some(name) = history.newest(names).filter(|name| unreadable.replace(*name) != Some(*name))
            else {
                return Ok((None, history));
            };
            if let Some(manifest) = client.intact(&keys.manifest(name), name, None).await? {
                return Ok((Some((name.stamp, manifest)), history));
            }
        }
    }

    pub(super) async fn partition<B: IoBackend>(
        &self,
        client: &StoreClient<B>,
        partition: u32,
    ) -> Result<ArchivedPartition> {
        let keys = PartitionKeys::new(&self.folder, partition);
        let inventory = Inventory::list(client, &keys).await?;
        let (found, history) = self.manifest(client, partition).await?;
        let (written, known) = found.unzip();
        let stamps = written.unwrap_or_default()..=Stamp { term: u32::MAX, sequence: u64::MAX };
        Ok(ArchivedPartition {
            manifest: inventory.recover(&history, &known.unwrap_or_default(), stamps).await?,
            written,
        })
    }
}
