//! The deletion of a partition's garbage. An object of this history is garbage if a committed manifest with
//! the same or a later stamp does not list it. That stays true forever, so it needs no clock, and is safe
//! even on a deposed leader.

use super::catalog::{Catalog, after};
use super::history::delete_own;
use super::{Context, LIST_NAMES_MAX, keys};
use crate::Partition;
use crate::partition::first_offset_in;
use crate::partition_name::log_partition;
use crate::tiered::{Manifest, ObjectName, Stamp};
use flumen_io::IoBackend;
use flumen_model::{Offset, Result};
use flumen_replication::Term;
use std::rc::Rc;

/// Deletes a partition's replaced manifests. Returns whether another process has written a later one under
/// this tag, which happens when a virtual machine returns to a snapshot with its memory.
pub(super) async fn delete_old_manifests<B: IoBackend>(
    context: &Context<B>,
    partition: &Partition<B>,
) -> Result<bool> {
    let (client, keys) = context.client_for(partition)?;
    let state = partition.remote().state();
    let claim = context.claim();
    let mut names =
        client.list_all(&keys.manifests, |text| Some((keys::parse_manifest(text)?, text.to_owned()))).await?;
    let last_attempt = Stamp { term: partition.leader_epoch().0, sequence: context.sequence.get() };
    if names.iter().any(|(name, text)| {
        name.stamp > last_attempt && Some(name.tag()) == claim.tag() && !text.contains('#')
    }) {
        return Ok(true);
    }
    let is_given_up = |name: ObjectName| {
        claim.lineage.is_superseded(name)
            && state.manifest.is_some_and(|own| !claim.lineage.is_superseded(own.name))
    };
    names.retain(|(name, _)| name.stamp < state.stamp || is_given_up(*name));
    delete_own(context, &client, &keys.manifests, names).await.map(|()| false)
}

/// Deletes the garbage among one listing of data objects after `cursor`, up to the base offset `last`.
/// Returns the next cursor.
pub(super) async fn sweep<B: IoBackend>(
    context: &Rc<Context<B>>,
    partition: &Rc<Partition<B>>,
    cursor: &str,
    last: Offset,
) -> Result<Option<String>> {
    let (client, keys) = context.client_for(partition)?;
    let committed = partition.remote().state().stamp;
    let catalog = Catalog::of(context, partition);
    // The cache may have a rebuilt manifest in its place, which lists no page.
    let manifest = match catalog.summary {
        Some(summary) => client.document(&keys.manifest(summary.name), summary.name, None).await?.0,
        None => Manifest::default(),
    };
    let names = client.list(&keys.data, cursor).await?;
    let mut next = if names.len() == LIST_NAMES_MAX { names.last().cloned() } else { None };
    let mut garbage = Vec::new();
    let gap = first_offset_in(Term(committed.term));
    let mut stranded = 0;
    for text in names {
        let Some((base, name)) = keys::parse_extent(&text).filter(|(_, name)| name.stamp <= committed) else {
            continue;
        };
        if base > last {
            next = None;
            break;
        }
        let from = base.max(manifest.log_start);
        let listed = context.wait(|| catalog.find_in(&manifest, from, |_| true)).await?;
        // An object within a hole may have been put back.
        let is_needed = after(&manifest.extents, from).next().is_some_and(|extent| extent.name == name)
            || listed.is_some_and(|object| object.name == name)
            || listed.is_some_and(|object| object.is_hole() && base >= object.base);
        // The store lacked it when the leader looked for uploads after a data loss, so it may be the only
        // copy.
        let is_stranded = base < gap
            && catalog.summary.is_some()
            && first_offset_in(Term(name.stamp.term)) < gap
            && (manifest.log_start == gap
                || (base >= manifest.log_start && listed.is_none_or(|object| object.end > gap)));
        if !is_needed && is_stranded {
            stranded += 1;
        } else if !is_needed {
            garbage.push((name, text));
        }
        context.shard.backend.yield_now().await;
    }
    if stranded > 0 {
        log_partition!(
            warn,
            partition.name(),
            objects = stranded,
            folder = keys.data,
            "objects from before a data loss have returned too late, and are not served; see \
             docs/reference/tiering.md"
        );
    }
    debug_assert!(
        garbage.iter().all(|(name, _)| name.stamp <= committed),
        "an object that a later manifest may list is never deleted"
    );
    delete_own(context, &client, &keys.data, garbage).await.map(|()| next)
}

/// Deletes the first expired objects although the committed manifest lists them: a full store takes no new
/// manifest.
pub(super) async fn delete_expired<B: IoBackend>(
    context: &Rc<Context<B>>,
    partition: &Rc<Partition<B>>,
) -> Result<()> {
    let (client, keys) = context.client_for(partition)?;
    let catalog = Catalog::of(context, partition);
    let mut expired = Vec::new();
    for text in client.list(&keys.data, "").await? {
        let Some((base, name)) = keys::parse_extent(&text).filter(|(base, _)| *base < partition.log_start())
        else {
            continue;
        };
        let listed = context.wait(|| catalog.find(base, |_| true)).await?;
        if listed.is_some_and(|object| object.name == name && object.end <= partition.log_start()) {
            expired.push((name, text));
        }
    }
    delete_own(context, &client, &keys.data, expired).await
}
