//! One attempt of a leader to replace its partition's manifest. A partition has one at a time.
//!
//! The manifest is written before its name is committed, and always extends the committed one. So the newest
//! manifest in the store has every committed object, and is all that a restore or a leader after a data loss
//! needs.

mod adoption;

use super::audit::Findings;
use super::catalog::Catalog;
use super::history::delete_own;
use super::keys::{self, PartitionKeys};
use super::object_builder::ObjectBuilder;
use super::{Context, StoreClient};
use crate::Partition;
use crate::metadata::Topic;
use crate::partition_name::log_partition;
use crate::tiered::{
    Document, Extent, Manifest, ManifestSummary, ObjectName, Stamp, TierCommand, TieredState,
};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Offset, Result};
use flumen_replication::Term;
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// One repair uploads at most this many objects again, so that a failure wastes little.
const REPAIRS_MAX: usize = 8;

/// The data objects of failed attempts, which the next one reuses or deletes.
#[derive(Default)]
pub(super) struct Leftover {
    /// It is verified, and waits for its manifest.
    uploaded: Cell<Option<Extent>>,
    /// Its write has failed, but may have taken effect. No manifest lists it.
    uncertain: Cell<Option<Extent>>,
}

/// A manifest that describes a topic, and has no objects.
pub(super) fn describe<B: IoBackend>(
    context: &Context<B>,
    partition: &Partition<B>,
    topic: &Topic,
) -> Manifest {
    let mut settings = topic.settings.clone();
    let defaults = context.shard.time.default_retention(partition.raft_group());
    // The defaults of a restoring cluster must not delete what this one keeps.
    let retention = defaults.for_topic(&settings);
    for (key, value) in [("retention.ms", retention.ms), ("retention.bytes", retention.bytes)] {
        settings
            .set(key, &value.map_or(-1, |value| value as i64).to_string())
            .expect("it is the value of a setting");
    }
    Manifest { partitions: topic.partitions.len() as u32, settings, ..Manifest::default() }
}

pub(super) struct Publication<'a, B: IoBackend> {
    context: &'a Rc<Context<B>>,
    partition: &'a Rc<Partition<B>>,
    client: StoreClient<B>,
    keys: PartitionKeys,
    term: Term,
    stamp: Stamp,
    tag: Option<u32>,
    left: Rc<Leftover>,
}

impl<'a, B: IoBackend> Publication<'a, B> {
    pub(super) fn begin(
        context: &'a Rc<Context<B>>,
        partition: &'a Rc<Partition<B>>,
        term: Term,
        left: Rc<Leftover>,
    ) -> Result<Self> {
        partition.remote().check_leads(term)?;
        let (client, keys) = context.client_for(partition)?;
        context.sequence.update(|sequence| sequence.max(partition.remote().state().stamp.sequence) + 1);
        Ok(Publication {
            context,
            partition,
            client,
            keys,
            term,
            stamp: Stamp { term: term.0, sequence: context.sequence.get() },
            tag: context.claim().tag(),
            left,
        })
    }

    fn new_name(&self) -> ObjectName {
        let name = ObjectName { stamp: self.stamp, random: self.context.shard.backend.entropy() };
        self.tag.map_or(name, |tag| name.with_tag(tag))
    }

    /// Drops the expired objects, and adds one of about `bytes`, or else the one that the last attempt has
    /// left.
    pub(super) async fn extend(self, bytes: Option<usize>) -> Result<()> {
        // An unmounted directory accepts writes, and would hide them once the store is mounted again.
        self.client.check_marker().await?;
        let catalog = Catalog::of(self.context, self.partition);
        let remote = self.partition.remote();
        let uploaded = &self.left.uploaded;
        let mut manifest = Manifest::clone(&*self.context.wait(|| catalog.manifest()).await?);
        // Once a later manifest is committed, the object is garbage.
        uploaded.update(|old| {
            old.filter(|old| old.base == remote.end() && old.name.stamp > remote.state().stamp)
        });
        if let Some(bytes) = bytes
            && uploaded.get().is_none()
        {
            uploaded.set(self.upload(remote.end()..self.partition.last_stable_offset(), bytes).await?);
        }
        remote.check_leads(self.term)?;
        manifest.extents.retain(|extent| extent.end > self.partition.log_start());
        if let Some(object) = uploaded.get() {
            manifest.push(object);
        }
        self.publish(manifest, Offset(0)).await
    }

    /// Uploads the local records of bad objects again, and publishes the manifest that an audit has put
    /// together.
    pub(super) async fn repair(self, findings: &Findings) -> Result<()> {
        assert_eq!(
            self.partition.remote().manifest().map(|old| old.name),
            Some(findings.audited),
            "the audit is current"
        );
        self.client.check_marker().await?;
        let mut objects = Vec::new();
        let mut repairs = 0;
        for object in &findings.manifest.extents {
            let local = self.partition.remote().local_part(object);
            if repairs < REPAIRS_MAX && findings.bad_in(local.clone()).next().is_some() {
                repairs += 1;
                objects.extend(self.upload_again(object, local.start).await?);
            } else {
                objects.push(*object);
            }
        }
        self.publish(findings.manifest.with_extents(objects), Offset(0)).await
    }

    /// The extents that replace a bad object, with the local records from an offset on.
    async fn upload_again(&self, object: &Extent, mut from: Offset) -> Result<Vec<Extent>> {
        let mut extents = Vec::new();
        if from > object.base {
            // The part before keeps the old name, under which an operator can put it back.
            extents.push(Extent { end: from, ..*object });
        }
        let end = object.end.min(self.partition.last_stable_offset());
        while let Some(new) = self.upload(from..end, self.context.shard.limits.tiering_object_bytes).await? {
            extents.push(new);
            from = new.end;
        }
        if from < object.end {
            extents.push(Extent::hole(from..object.end, object.max_timestamp));
        }
        Ok(extents)
    }

    /// Lets the replicas delete their records below an offset. It writes nothing to the store.
    pub(super) async fn move_local_start(self, local_start: Offset) -> Result<()> {
        self.commit(TierCommand::MoveLocalStart { log_start: self.partition.log_start(), local_start }).await
    }

    /// Forgets all objects, and with them the records that are not local.
    pub(super) async fn disable(self) -> Result<()> {
        self.commit(TierCommand::Publish(self.state(None, Offset(0)))).await
    }

    async fn delete_uncertain_object(&self) {
        if let Some(old) = self.left.uncertain.take() {
            // Uploads continue while deletions fail. The sweep finds what stays.
            let _ = delete_own(
                self.context,
                &self.client,
                &self.keys.data,
                vec![(old.name, keys::extent_name(&old))],
            )
            .await;
        }
    }

    async fn upload(&self, Range { start, end }: Range<Offset>, bytes: usize) -> Result<Option<Extent>> {
        self.delete_uncertain_object().await;
        let partition = self.partition;
        let Context { shard, disk_budget, .. } = &**self.context;
        let _memory = self.context.upload_memory(bytes).await;
        let segments = partition.log.segments().expect("a partition has segments");
        let mut builder = ObjectBuilder::new(start, shard.limits.tiering_object_bytes);
        while builder.end() < end && builder.bytes() < bytes {
            let from = builder.end();
            let bytes_max = BACKFILL_CHUNK_BYTES.min(bytes - builder.bytes());
            let read = async {
                let runs = segments.reader().read(&shard.backend, disk_budget, from, end, bytes_max).await?;
                Ok((segments.reader().aborted_in(&shard.backend, disk_budget, &runs).await?, runs))
            }
            .await;
            partition.remote().check_leads(self.term)?;
            // Retention has overtaken the upload, and may have deleted markers.
            if from < partition.log_start() {
                return Ok(None);
            }
            let (aborted, runs) = shard.check_read(partition, read).await?;
            if runs.is_empty() {
                break;
            }
            builder.add_aborted(aborted);
            for run in &runs {
                builder.add(run);
                shard.backend.yield_now().await;
            }
        }
        let Some((object, parts)) = builder.finish(self.new_name()) else { return Ok(None) };
        self.client
            .put(&self.keys.extent(&object), parts)
            .await
            .inspect_err(|_| self.left.uncertain.set(Some(object)))?;
        Ok(Some(object))
    }

    /// Writes and commits a manifest with the unexpired objects of `source`.
    async fn publish(&self, source: Manifest, local_start: Offset) -> Result<()> {
        let context = self.context;
        let partition = self.partition;
        let view = self.context.shard.view();
        let topic = view.topic_by_id(partition.topic()).ok_or_else(|| partition.topic_deleted())?;
        let log_start = partition.log_start().max(source.log_start);
        let mut manifest =
            Manifest { log_start, extents: source.extents, ..describe(context, partition, topic) };
        manifest.extents.retain(|extent| extent.end > log_start);
        if manifest.end() < partition.remote().end() {
            return Err(partition.error(
                Code::ReadFailed,
                "the newest manifest in the store lacks committed records; does a copy of this cluster use \
                 the same store?",
            ));
        }
        let catalog = Catalog::of(context, partition);
        let oldest = context.wait(|| catalog.find_in(&manifest, log_start, |_| true)).await?;
        while let Some((extent, page)) =
            manifest.take_page(context.shard.limits.tiering_page_objects, self.new_name())
        {
            self.client.put(&self.keys.extent(&extent), vec![page.encode(extent.name)]).await?;
        }
        assert!(local_start <= manifest.end(), "the store has the records that the replicas delete");
        debug_assert!(
            manifest.extents.is_sorted_by(|one, next| one.end == next.base),
            "the extents of a manifest are consecutive"
        );
        let summary = ManifestSummary {
            name: self.new_name(),
            log_start,
            end: manifest.end(),
            end_position: manifest.extents.last().map_or(0, |last| last.end_position),
            max_timestamp: manifest.max_timestamp(),
            topic_digest: manifest.topic_digest(),
            oldest,
        };
        let bytes = manifest.encode(summary.name);
        partition.remote().check_leads(self.term)?;
        self.client.put(&self.keys.manifest(summary.name), vec![bytes.clone()]).await?;
        // The store may have been unmounted since the attempt began. The commit lets replicas delete their
        // records, so it must not name objects that went elsewhere.
        self.client.check_marker().await?;
        context.cache.insert(
            (partition.raft_group(), summary.name, None),
            Rc::new(manifest),
            size_of::<Manifest>() + bytes.len(),
            context.shard.backend.now(),
        );
        self.commit(TierCommand::Publish(self.state(Some(summary), local_start))).await?;
        if let Some(old) = catalog.summary {
            context.cache.release((partition.raft_group(), old.name, None));
        }
        Ok(())
    }

    fn state(&self, manifest: Option<ManifestSummary>, local_start: Offset) -> TieredState {
        let view = self.context.shard.view();
        let old = self.partition.remote().state().metadata_version;
        let is_tiered =
            view.topic_by_id(self.partition.topic()).is_some_and(|topic| topic.settings.is_tiered());
        TieredState {
            log_start: manifest.map_or(Offset(0), |manifest| manifest.log_start),
            local_start,
            stamp: self.stamp,
            metadata_version: if is_tiered { view.version().max(old) } else { old },
            manifest,
        }
    }

    /// Waits until this replica has applied the command. An ack can come before that, and the next attempt
    /// needs the new state.
    async fn commit(&self, command: TierCommand) -> Result<()> {
        let shard = &self.context.shard;
        let remote = self.partition.remote();
        let index = remote.propose(self.term, &command)?;
        shard.mark_dirty(&**self.partition);
        shard.flush();
        while self.partition.log.state().start.index < index && remote.check_leads(self.term).is_ok() {
            if remote.is_committed(index) {
                log_partition!(
                    debug,
                    self.partition.name(),
                    "a tiering command is committed ahead of the leader's disk"
                );
            }
            let _ = timeout(&shard.backend, Duration::from_millis(100), shard.wait_for_progress()).await;
        }
        remote.check_leads(self.term)
    }
}
