//! A node's heartbeats in the store. A clone of a running virtual machine draws no new tag, because it never
//! starts. It finds a later heartbeat than its own, stops changing the store, and has its controller make a
//! new claim.

use super::claim_keeper::PROBATION_CHECKS;
use super::shared_store::SharedStoreCheck;
use super::{Context, StoreClient, keys};
use crate::tiered::{ClaimState, ObjectName, Stamp};
use flumen_io::IoBackend;
use flumen_model::Result;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The size of a heartbeat. Its deletion frees enough of a full store for a claim.
const BYTES: usize = 512;
/// The difference between two heartbeats' numbers. The bits below it are random, and break a tie.
const STEP: u64 = 1 << 24;

/// What the shards of a node know of its heartbeats.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The number of this process's last one; 0 before the first.
    written: AtomicU64,
    /// The tag that another process uses too; 0 if there is none.
    shared_tag: AtomicU64,
    /// How often its last one has vanished.
    losses: AtomicU64,
}

impl Heartbeats {
    /// A number that changes when the store may have returned to an older state.
    pub(super) fn losses(&self) -> u64 {
        self.losses.load(Relaxed)
    }

    /// Whether another process acts as this node under a tag.
    pub(super) fn is_shared(&self, tag: Option<u32>) -> bool {
        tag.is_some_and(|tag| self.shared_tag.load(Relaxed) == u64::from(tag))
    }
}

fn newest(names: &[ObjectName], tag: u32) -> u64 {
    names.iter().filter(|name| name.tag() == tag).map(|name| name.stamp.sequence).max().unwrap_or(0)
}

/// Lists this node's heartbeats. If another process has written one, [`Context::claim`] permits no change
/// afterwards.
pub(super) async fn check<B: IoBackend>(
    context: &Context<B>,
    client: &StoreClient<B>,
) -> Result<Vec<ObjectName>> {
    let Some(tag) = context.claim().tag() else { return Ok(Vec::new()) };
    let names =
        client.list_all(&keys::heartbeats(client.cluster, context.shard.node), ObjectName::parse).await?;
    let own = &context.node.borrow().heartbeats;
    if (1..newest(&names, tag)).contains(&own.written.load(Relaxed))
        && own.shared_tag.swap(tag.into(), Relaxed) != u64::from(tag)
    {
        tracing::warn!(
            "another process has used the object store as this node, so this one may be a clone of a virtual \
             machine; see `flumen tiering status`"
        );
    }
    Ok(names)
}

/// Deletes some of this node's heartbeats.
pub(super) async fn delete<B: IoBackend>(
    context: &Context<B>,
    client: &StoreClient<B>,
    names: &[ObjectName],
) -> Result<()> {
    let names = Vec::from_iter(names.iter().map(ToString::to_string));
    client.delete(&keys::heartbeats(client.cluster, context.shard.node), &names).await
}

/// The task that writes the heartbeats.
pub(super) struct HeartbeatWriter<B: IoBackend> {
    context: Rc<Context<B>>,
    last_seen: u64,
    /// The heartbeat that the store has accepted since the last listing.
    accepted: Option<ObjectName>,
    /// The checks since the newest heartbeat has changed.
    silent_checks: u32,
    shared: SharedStoreCheck,
}

impl<B: IoBackend> HeartbeatWriter<B> {
    pub(super) async fn run(context: Rc<Context<B>>) {
        let mut writer = HeartbeatWriter {
            context: context.clone(),
            last_seen: 0,
            accepted: None,
            silent_checks: 0,
            shared: SharedStoreCheck::default(),
        };
        while !context.shard.is_closing() {
            context.shard.backend.sleep(context.check_interval()).await;
            if context.may_have_objects() {
                // The uploads and the check of the marker report a failing store.
                let _ = writer.write().await;
            }
        }
    }

    async fn write(&mut self) -> Result<()> {
        let context = &self.context;
        let client = self.context.client()?;
        let node = self.context.node.borrow().clone();
        let mut names = check(context, &client).await?;
        let claim = context.claim();
        let own = &node.heartbeats;
        let Some(tag) = claim.tag() else { return Ok(()) };
        if self.accepted.take().is_some_and(|name| !names.contains(&name)) {
            own.losses.fetch_add(1, Relaxed);
        }
        let stored = newest(&names, tag);
        self.silent_checks = if stored == self.last_seen { self.silent_checks.saturating_add(1) } else { 0 };
        self.last_seen = stored;
        if self.silent_checks > PROBATION_CHECKS && own.is_shared(Some(tag)) {
            own.written.fetch_max(stored, Relaxed);
            own.shared_tag.store(0, Relaxed);
        }
        if !claim.state.writes() {
            return Ok(());
        } else if names.is_empty() {
            client.check_marker().await?;
        }
        names.retain(|old| match old.tag() == tag {
            true => old.stamp.sequence < stored,
            false => claim.state == ClaimState::Owner,
        });
        let _ = delete(context, &client, &names).await;
        // The previous process may have one more write in flight.
        let last =
            Some(own.written.load(Relaxed)).filter(|last| *last > 0).unwrap_or(stored.saturating_add(STEP));
        // A clone may draw the same random numbers.
        let random = context.shard.backend.entropy() ^ context.shard.backend.now().0;
        let sequence = (last - last % STEP).saturating_add(STEP + random % STEP);
        own.written.store(sequence, Relaxed);
        let name = ObjectName { stamp: Stamp { term: 0, sequence }, random: 0 }.with_tag(tag);
        let key = format!("{}/{name}", keys::heartbeats(client.cluster, context.shard.node));
        // The check reports a store that takes no heartbeats, because local retention then waits.
        self.accepted = client.put(&key, vec![vec![0; BYTES].into()]).await.ok().map(|()| name);
        self.shared.run(context, &client).await
    }
}
