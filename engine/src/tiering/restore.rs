//! The restore of a topic from a store alone. Its objects are verified and copied under this cluster's ids. The topic is
//! then created as if it had lost all its data, so that each leader adopts the copied manifest.

use super::api::{RestoreProgress, RestoreRequest, RestoredPartition};
use super::catalog::after;
use super::keys::{self, PartitionKeys};
use super::{Context, StoreClient};
use crate::partition::epoch_base_after;
use crate::tiered::{Document, Extent, Manifest, ObjectIndex, ObjectName, Page};
use flumen_io::IoBackend;
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::node::topic::{REMOTE_STORAGE_ENABLE, TopicSettings};
use flumen_model::{Code, Error, Offset, Result, TopicId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const PARALLEL_DOWNLOADS: usize = 16;
const ATTEMPTS_MAX: u64 = 4;

/// The topic to create for copied objects.
#[derive(Clone)]
pub struct RestoredTopic {
    /// The id under which they are.
    pub id: TopicId,
    /// The marker of their store.
    pub marker: u64,
    /// The topic's settings.
    pub settings: TopicSettings,
    /// A leader epoch that puts new records beyond all that the old topic may have had.
    pub epoch_base: u32,
    /// The folder of the note by which a repeated restore finds the id.
    note: String,
}

/// The running restores of a node, by the name of the new topic.
pub struct Restores<B: IoBackend> {
    context: Rc<Context<B>>,
    running: RefCell<BTreeMap<String, Rc<Restore<B>>>>,
}

impl<B: IoBackend> Restores<B> {
    pub(super) fn new(context: &Rc<Context<B>>) -> Self {
        Restores { context: context.clone(), running: RefCell::default() }
    }

    /// Starts a restore unless it runs, and returns its progress. Its result or its error is returned once.
    pub fn poll(&self, request: &RestoreRequest) -> Result<(RestoreProgress, Option<RestoredTopic>)> {
        let (context, mut running) = (&self.context, self.running.borrow_mut());
        running.retain(|name, old| {
            *name != request.new_name || old.request == *request || old.result.borrow().is_none()
        });
        let target = context.client().map_err(|error| refusal(error.message))?;
        let restore = running
            .entry(request.new_name.clone())
            .or_insert_with(|| {
                let restore = Rc::new(Restore {
                    context: context.clone(),
                    request: request.clone(),
                    source: context.client_of(&request.from, 0),
                    target,
                    progress: RefCell::default(),
                    result: RefCell::default(),
                });
                let task = restore.clone();
                context.shard.spawn(async move {
                    task.result.replace(Some(task.run().await));
                });
                restore
            })
            .clone();
        if restore.request != *request {
            return Err(refusal(format!(
                "a restore of {} with other arguments is running; wait until it ends",
                request.new_name
            )));
        }
        let result = restore.result.take().inspect(|_| drop(running.remove(&request.new_name)));
        // A client that retried would start it again, and never see the error.
        Ok((restore.progress.borrow().clone(), result.transpose().map_err(|error| refusal(error.message))?))
    }

    /// Deletes the note of a restore whose topic exists.
    pub async fn finish(&self, topic: &RestoredTopic) -> Result<()> {
        self.context.client()?.delete(&topic.note, &[topic.id.to_string()]).await
    }
}

fn uuids(names: Vec<String>) -> impl Iterator<Item = Uuid> {
    names.into_iter().filter_map(|name| Uuid::parse_str(&name).ok())
}

fn refusal(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

struct Restore<B: IoBackend> {
    context: Rc<Context<B>>,
    request: RestoreRequest,
    source: StoreClient<B>,
    target: StoreClient<B>,
    progress: RefCell<RestoreProgress>,
    result: RefCell<Option<Result<RestoredTopic>>>,
}

impl<B: IoBackend> Restore<B> {
    async fn run(self: &Rc<Self>) -> Result<RestoredTopic> {
        self.target.check_marker().await?;
        let (source_id, source) = self.find_topic().await?;
        let (manifests, described) = self.read_manifests(&source).await?;
        let settings = self.settings(described)?;
        self.progress.borrow_mut().retention_ms = settings.retention_ms();
        let term = manifests.values().map(|(name, _)| name.stamp.term).max().unwrap_or(0);
        let end = manifests.values().map(|(_, manifest)| manifest.end()).max().unwrap_or_default();
        let epoch_base = epoch_base_after(term, end)
            .ok_or_else(|| refusal("the topic's offsets or leader epochs are too high to continue it"))?;
        let note = self.note(source_id);
        let id = self.target_id(&note).await?;
        let target = keys::topic(self.target.cluster, &self.request.new_name, id);
        for (number, (_, manifest)) in &manifests {
            let keys = [&source, &target].map(|topic| PartitionKeys::new(topic, *number));
            for extent in &manifest.extents {
                self.copy_extent(&keys, *extent, manifest.log_start).await?;
            }
        }
        // The manifests come last, so that no later restore takes an unfinished copy for a topic.
        for (number, (name, manifest)) in &manifests {
            let key = PartitionKeys::new(&target, *number).manifest(*name);
            self.retry(async || self.target.put(&key, vec![manifest.encode(*name)]).await).await?;
        }
        self.target.check_marker().await?;
        Ok(RestoredTopic { id, marker: self.target.marker, settings, epoch_base, note })
    }

    async fn retry<T>(&self, request: impl AsyncFn() -> Result<T>) -> Result<T> {
        for attempt in 1..ATTEMPTS_MAX {
            if let Ok(value) = request().await {
                return Ok(value);
            }
            self.context.shard.backend.sleep(Duration::from_secs(attempt)).await;
        }
        request().await
    }

    /// The id and the folder of the only topic that matches.
    async fn find_topic(&self) -> Result<(TopicId, String)> {
        let (RestoreRequest { name, from, id: wanted, .. }, mut found, mut copies) =
            (&self.request, BTreeMap::new(), Vec::new());
        for cluster in uuids(self.source.folders("").await?) {
            let ids = uuids(self.source.folders(&keys::topics_named(cluster, name)).await?).map(TopicId);
            for id in ids.filter(|id| wanted.as_ref().is_none_or(|wanted| *wanted == id.to_string())) {
                let folder = keys::topic(cluster, name, id);
                copies.extend(uuids(self.target.list(&self.note(id), "").await?));
                for number in self.partitions(&folder).await? {
                    if let Some((_, manifest)) = self.newest_manifest(&folder, number).await? {
                        found.insert(
                            id,
                            (
                                folder,
                                format!(
                                    "{id} (cluster {cluster}, partition {number} ends at {})",
                                    manifest.end()
                                ),
                            ),
                        );
                        break;
                    }
                }
            }
        }
        found.retain(|id, _| !copies.contains(&id.0));
        if found.len() > 1 {
            let all = Vec::from_iter(found.into_values().map(|(_, description)| description)).join(", ");
            return Err(refusal(format!("{from} has several topics {name}; choose one with --id: {all}")));
        }
        let missing = || {
            refusal(format!(
                "{from} has no topic {name}; pass the URL that the old cluster had in `flumen tiering set`"
            ))
        };
        found.pop_first().map(|(id, (folder, _))| (id, folder)).ok_or_else(missing)
    }

    /// The folder with the id of an unfinished copy.
    fn note(&self, source: TopicId) -> String {
        format!("{}/restores/{}/{source}", self.target.cluster, self.request.new_name)
    }

    async fn partitions(&self, topic: &str) -> Result<Vec<u32>> {
        Ok(self.source.folders(topic).await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    async fn newest_manifest(&self, topic: &str, partition: u32) -> Result<Option<(ObjectName, Manifest)>> {
        let keys = PartitionKeys::new(topic, partition);
        self.retry(async || {
            let Some(name) = self.source.newest_manifest(&keys).await? else { return Ok(None) };
            Ok(Some((name, self.source.manifest(&keys, name).await?)))
        })
        .await
    }

    /// Each partition's newest manifest, and the settings that keep the most records.
    async fn read_manifests(
        &self,
        topic: &str,
    ) -> Result<(BTreeMap<u32, (ObjectName, Manifest)>, TopicSettings)> {
        let mut all = BTreeMap::new();
        for number in self.partitions(topic).await? {
            all.extend(self.newest_manifest(topic, number).await?.map(|found| (number, found)));
        }
        let manifests = || all.values().map(|(_, manifest)| manifest);
        let count = manifests().map(|manifest| manifest.partitions).max().unwrap_or(0);
        if count > TOPIC_PARTITIONS_MAX || all.keys().any(|number| *number >= count) {
            return Err(refusal(format!("the manifests in {topic} have an invalid partition count")));
        }
        let mut progress = self.progress.borrow_mut();
        progress.bytes = manifests()
            .flat_map(|manifest| &manifest.extents)
            .map(Extent::bytes)
            .fold(0, u64::saturating_add);
        progress.partitions.extend((0..count).map(|partition| {
            let (log_start, end) =
                all.get(&partition).map_or((0, 0), |(_, manifest)| (manifest.log_start.0, manifest.end().0));
            RestoredPartition { partition, log_start, end }
        }));
        let kept = |settings: &&TopicSettings| {
            [settings.retention_ms(), settings.retention_bytes()].map(|limit| limit.unwrap_or(u64::MAX))
        };
        let settings =
            manifests().map(|manifest| &manifest.settings).max_by_key(kept).cloned().unwrap_or_default();
        Ok((all, settings))
    }

    fn settings(&self, stored: TopicSettings) -> Result<TopicSettings> {
        let changes = self.request.settings.iter().map(|(key, value)| (&**key, &**value));
        // The old cluster's racks may not exist here.
        let settings = stored
            .altered([(REMOTE_STORAGE_ENABLE, "true"), ("leader.racks", "")].into_iter().chain(changes))?;
        if !settings.is_tiered() || settings.is_queue() || settings.names_compact() {
            return Err(refusal(
                "a restored topic is tiered, so it cannot be compacted or a queue; change the --set options",
            ));
        }
        Ok(settings)
    }

    /// The id of an unfinished copy, or a new one.
    async fn target_id(&self, note: &str) -> Result<TopicId> {
        let (backend, view) = (&self.context.shard.backend, self.context.shard.view());
        let is_unused = |id: &TopicId| view.tiering().is_some_and(|tiering| !tiering.topics.contains_key(id));
        let noted = uuids(self.target.list(note, "").await?).map(TopicId).find(is_unused);
        let id = TopicId::from_random(
            noted.map_or((u128::from(backend.entropy()) << 64) | u128::from(backend.entropy()), |id| {
                id.0.as_u128()
            }),
        );
        self.target.put(&format!("{note}/{id}"), vec![id.to_string().into()]).await.map(|()| id)
    }

    async fn copy_extent(
        self: &Rc<Self>,
        keys: &[PartitionKeys; 2],
        extent: Extent,
        log_start: Offset,
    ) -> Result<()> {
        let (mut objects, before) = (vec![extent], self.progress.borrow().bytes_copied);
        if extent.is_page() {
            objects = self
                .retry(async || {
                    let (Page(objects), bytes) =
                        self.source.document(&keys[0].extent(&extent), extent.name, None).await?;
                    self.target.put(&keys[1].extent(&extent), vec![bytes]).await.map(|()| objects)
                })
                .await?;
        }
        for object in after(&objects, log_start) {
            self.retry(async || self.copy_object(keys, object).await).await?;
            self.progress.borrow_mut().bytes_copied =
                before.saturating_add(object.end_position.saturating_sub(extent.position));
        }
        Ok(())
    }

    async fn copy_object(self: &Rc<Self>, keys: &[PartitionKeys; 2], object: Extent) -> Result<()> {
        let [from, to] = keys.each_ref().map(|keys| keys.extent(&object));
        if self.target.document::<ObjectIndex>(&to, object.name, Some(object.index_range())).await.is_ok() {
            return Ok(());
        }
        let (index, index_bytes) =
            self.source.document::<ObjectIndex>(&from, object.name, Some(object.index_range())).await?;
        let (_memory, mut parts) = (self.context.upload_memory(object.bytes() as usize).await, Vec::new());
        for blocks in index.blocks.chunks(PARALLEL_DOWNLOADS) {
            let downloads = Vec::from_iter(blocks.iter().map(|&block| {
                let (this, from) = (self.clone(), from.clone());
                self.context.shard.backend.spawn(async move { this.source.blocks(&from, &[block]).await })
            }));
            for download in downloads {
                parts.push(download.await?);
            }
        }
        parts.push(index_bytes);
        self.target.put(&to, parts).await
    }
}
