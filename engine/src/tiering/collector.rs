//! The deletion of objects. An object is garbage if a committed manifest with the same or a later stamp does not list it.
//! That stays true forever, so it needs no clock, and is safe even on a deposed leader.

use super::catalog::{Catalog, after};
use super::keys::{self, PartitionKeys};
use super::{Context, LIST_NAMES_MAX, StoreClient};
use crate::Partition;
use crate::metadata::{Command, TieringChange};
use crate::tiered::ObjectName;
use flumen_io::IoBackend;
use flumen_model::{Mono, Offset, RaftGroupId, Result, TopicId};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const PURGE_INTERVAL: Duration = Duration::from_secs(2);
const PURGE_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A deleted topic is purged again after this time, by which its last uploads have ended.
const SECOND_PURGE_DELAY: Duration = Duration::from_secs(600);

/// Deletes a partition's replaced manifests.
pub(super) async fn delete_old_manifests<B: IoBackend>(
    context: &Context<B>,
    partition: &Partition<B>,
) -> Result<()> {
    let ((client, keys), committed) = (context.client_for(partition)?, partition.remote().state().stamp);
    let mut names = client.list(&keys.manifests, "").await?;
    names.retain(|name| {
        name.split('#').next().and_then(ObjectName::parse).is_some_and(|name| name.stamp < committed)
    });
    client.delete(&keys.manifests, &names).await
}

/// Deletes the garbage among one listing of data objects after `cursor`, up to the base offset `last`. Returns the next cursor.
pub(super) async fn sweep<B: IoBackend>(
    context: &Rc<Context<B>>,
    partition: &Rc<Partition<B>>,
    cursor: &str,
    last: Offset,
) -> Result<Option<String>> {
    let ((client, keys), committed) = (context.client_for(partition)?, partition.remote().state().stamp);
    let catalog = Catalog::of(context, partition);
    let (manifest, names) =
        (context.wait(|| catalog.manifest()).await?, client.list(&keys.data, cursor).await?);
    let (mut next, mut garbage) =
        (names.last().filter(|_| names.len() == LIST_NAMES_MAX).cloned(), Vec::new());
    for text in names {
        let Some((base, name)) = keys::parse_extent(&text).filter(|(_, name)| name.stamp <= committed) else {
            continue;
        };
        if base > last {
            next = None;
            break;
        }
        let from = base.max(manifest.log_start);
        let is_listed = after(&manifest.extents, from).next().is_some_and(|extent| extent.name == name)
            || context
                .wait(|| catalog.find_in(&manifest, from, |_| true))
                .await?
                .is_some_and(|object| object.name == name);
        if !is_listed {
            garbage.push(text);
        }
        context.shard.backend.yield_now().await;
    }
    client.delete(&keys.data, &garbage).await.map(|()| next)
}

/// Deletes the objects of deleted topics, while this node is the controller. Those of unknown topics stay.
pub(super) async fn purge_deleted_topics<B: IoBackend>(context: Rc<Context<B>>) {
    let (shard, mut purged_at) = (&context.shard, BTreeMap::<TopicId, Mono>::new());
    while !shard.is_closing() {
        shard.backend.sleep(PURGE_INTERVAL).await;
        let (view, is_controller) =
            (shard.view(), shard.leader_of(RaftGroupId::METADATA) == Some(shard.node));
        let (Some(tiering), Ok(client), true) = (view.tiering(), context.client(), is_controller) else {
            continue;
        };
        purged_at.retain(|id, _| tiering.topics.contains_key(id));
        for (id, name) in tiering.topics.iter().filter(|(id, _)| view.topic_by_id(**id).is_none()) {
            if purged_at.get(id).is_some_and(|at| shard.backend.now().since(*at) < SECOND_PURGE_DELAY) {
                continue;
            }
            if let Err(error) = purge(&client, &keys::topic(client.cluster, name, *id)).await {
                tracing::warn!(topic = %name, %error, "failed to delete the objects of a deleted topic; retrying");
                shard.backend.sleep(PURGE_RETRY_INTERVAL).await;
            } else if purged_at.insert(*id, shard.backend.now()).is_some() {
                shard.propose_metadata(Command::Tiering(TieringChange::Purged(*id)));
            }
        }
    }
}

async fn purge<B: IoBackend>(client: &StoreClient<B>, topic: &str) -> Result<()> {
    let partitions = client.folders(topic).await?;
    let all = Vec::from_iter(
        partitions.iter().filter_map(|name| Some(PartitionKeys::new(topic, name.parse().ok()?))),
    );
    // The manifests go first, so that no restore finds one without its objects.
    for folder in all.iter().map(|keys| &keys.manifests).chain(all.iter().map(|keys| &keys.data)) {
        let mut cursor = String::new();
        while let names @ [.., last] = &client.list(folder, &cursor).await?[..] {
            client.delete(folder, names).await?;
            cursor = last.clone();
        }
    }
    client.check_marker().await
}
