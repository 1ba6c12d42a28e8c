//! `flumen backup`: copies a running node or cluster into the data directory of a standalone node. Repeated
//! runs are incremental.
//!
//! Committed offsets are read first and written last, so none points beyond the copied records. The end
//! offsets of all partitions are read before any is copied; they define the backup's point in time.

mod cut;
pub(crate) mod label;
mod source;

pub use label::Label;

use crate::NodeConfig;
use crate::directory::{claim_directory, format, journal_specs, shard_spec};
use crate::security::marker::{self, Marker};
use cut::Cut;
use flumen_engine::Feature;
use flumen_engine::backup::{BackupShard, BackupSource};
use flumen_engine::metadata::MetadataView;
use flumen_engine::offsets::Offsets;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_log::journal::{JournalSpec, sparse};
use flumen_log::superblock::Superblock;
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, Kind, RaftGroupId, Result, ShardId, UnixMillis};
use source::DeferringSource;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Features that the Raft groups' snapshots may use. They are always enabled, since the snapshots are not
/// inspected.
const FEATURES: [Feature; 4] =
    [Feature::SettingsAsText, Feature::Queues, Feature::ShareGroups, Feature::Delays];

/// The result of a backup run.
pub struct BackupOutcome {
    /// The metadata of the backup.
    pub view: MetadataView,
    /// The backup has every record that was acked before this time.
    pub moment: UnixMillis,
    /// The exceptions: partitions, as `topic/number`, that have only what earlier runs copied.
    pub missing: Vec<(String, Error)>,
    /// Topics that were deleted during the run. The next run deletes them from the backup.
    pub deleted: BTreeSet<String>,
}

impl BackupOutcome {
    /// Records an error that affects only one partition. Any other error aborts the run.
    fn record_error(&mut self, raft_group: RaftGroupId, error: Error) -> Result<()> {
        let (topic, partition) =
            self.view.partition(raft_group).expect("the metadata has every copied partition");
        let name = format!("{}/{}", topic.name.as_str(), partition.number);
        // The source node may have named the partition already.
        let cause = error.message.strip_prefix(&format!("partition {name}: ")).unwrap_or(&error.message);
        let error = Error::new(error.code, cause);
        match error.kind() {
            _ if error.code == Code::UnknownTopic => drop(self.deleted.insert(topic.name.to_string())),
            Kind::Corrupt | Kind::NotLeader | Kind::Retry => self.missing.push((name, error)),
            _ => return Err(Error::new(error.code, format!("{name}: {}", error.message))),
        }
        Ok(())
    }
}

/// Creates or updates a backup in the data directory of `config`.
///
/// # Errors
/// The directory holds something else, the source fails, or the disk fails. Data that was already copied is
/// kept.
pub async fn back_up<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    source: &mut impl BackupSource,
) -> Result<BackupOutcome> {
    let (_lock, names) = claim_directory(backend, config).await.map_err(|error| in_use(config, error))?;
    let moment = UnixMillis(backend.wall_ms());
    let source = &mut DeferringSource::new(backend, source);
    let Cut { offsets, metadata, machine, partitions } = Box::pin(Cut::take(source)).await?;
    let committed = Offsets::restore(&offsets.machine)?;
    let of = machine.view().identity().map(|identity| identity.cluster).unwrap_or_default();
    let superblock = superblock(backend, config, of).await?;
    let alone = machine.to_standalone(superblock.directory_id, superblock.shards);
    let (view, metadata) = (alone.view(), RaftGroupState { machine: alone.snapshot(), ..metadata });
    let mut outcome =
        BackupOutcome { view: view.clone(), moment, missing: Vec::new(), deleted: BTreeSet::new() };
    // The marker is set before the metadata that needs it, and removed after that is replaced.
    let is_enforcing = view.security().mode() == Some(SecurityMode::Enforce);
    if is_enforcing {
        marker::store(backend, &config.data, Some(Marker::Enforced)).await?;
    }
    let shards = open_shards(backend, config, &superblock).await?;
    // Until the run is complete, the partitions are of different cuts.
    let has_transactions = committed.transactions().is_used();
    if has_transactions {
        label::begin(backend, &config.data).await?;
    }
    let (mut snapshots, mut records) = (vec![BTreeMap::new(); shards.len()], 0);
    for (raft_group, snapshot) in partitions {
        let (_, partition) = view.partition(raft_group).expect("the cut has the metadata's partitions");
        let shard = usize::from(partition.shard().0);
        if let Ok(snapshot) = &snapshot {
            let copied = shards[shard].log().raft_group(raft_group);
            let here = copied.map(|log| log.high_watermark()).unwrap_or_default();
            records += snapshot.next_offset.0.saturating_sub(here.max(snapshot.log_start).0);
        }
        snapshots[shard].insert(raft_group, snapshot);
    }
    source.expect_records(records);
    let mut copy = async |number: usize, ends: &mut BTreeMap<_, _>| {
        let shard = &shards[number];
        shard.apply_metadata(&view).await?;
        for (raft_group, snapshot) in std::mem::take(&mut snapshots[number]) {
            if let Err(error) = async { shard.copy(raft_group, snapshot?, source).await }.await {
                outcome.record_error(raft_group, error)?;
                let (topic, partition) =
                    view.partition(raft_group).expect("the metadata has every copied partition");
                ends.insert((topic.id, partition.number), shard.checkpoint_partial(raft_group).await?);
            }
            source.resume_compaction(raft_group).await;
        }
        Ok(())
    };
    let first = &shards[0];
    let all = async {
        for feature in features(&view, &committed) {
            first.log().enable_feature(feature).await?;
        }
        first.store_state_machine(RaftGroupId::METADATA, &metadata).await?;
        let mut ends = BTreeMap::new();
        copy(0, &mut ends).await?;
        for (number, shard) in shards.iter().enumerate().skip(1) {
            shard.write(copy(number, &mut ends)).await?;
        }
        let machine = committed.to_standalone(moment, &ends).snapshot();
        first.store_state_machine(RaftGroupId::OFFSETS, &RaftGroupState { machine, ..offsets }).await
    };
    first.write(Box::pin(all)).await?;
    if !is_enforcing && Marker::among(&names).is_some() {
        marker::store(backend, &config.data, None).await?;
    }
    for journal in journal_specs(&config.data, &superblock, &config.limits) {
        sparse::shrink(backend, &journal).await?;
    }
    if outcome.missing.is_empty() || !has_transactions {
        let label = Label { of, moment: Some(moment), missing: outcome.missing.len() };
        label.finish(backend, &config.data).await?;
    }
    Ok(outcome)
}

/// The format features that the copy needs. Newer ones are set only where they are used, so that release 0.1.0 opens it.
fn features(view: &MetadataView, committed: &Offsets) -> impl Iterator<Item = Feature> + use<> {
    let names_validation = view.topics().any(|topic| topic.settings.names_compression_validation());
    FEATURES
        .into_iter()
        .chain(names_validation.then_some(Feature::CompressionValidation))
        .chain(view.topics().any(|topic| topic.settings.is_compacted()).then_some(Feature::Compaction))
        .chain(
            view.topics()
                .any(|topic| topic.settings.is_replicated_memory())
                .then_some(Feature::ReplicatedMemory),
        )
        .chain(committed.has_group_settings().then_some(Feature::GroupSettings))
        .chain(committed.transactions().is_used().then_some(Feature::Transactions))
        .chain(view.security().mode().map(|_| Feature::Security))
        .chain((!view.settings().is_empty()).then_some(Feature::LiveSettings))
}

async fn open_shards<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    superblock: &Superblock,
) -> Result<Vec<BackupShard<B>>> {
    let mut shards = Vec::new();
    for shard in (0..superblock.shards).map(ShardId) {
        let spec = shard_spec(&config.data, superblock, shard, &config.limits);
        sparse::extend(backend, &spec.journal_spec()).await?;
        shards.push(BackupShard::open(backend, spec).await?);
    }
    Ok(shards)
}

/// An operator who names a running node's directory meant it as the source, and must not be told to stop the
/// node.
fn in_use(config: &NodeConfig, error: Error) -> Error {
    let message = format!(
        "{} is in use by a node, a check or another backup; pass the directory to copy to, and the \
         source node with --server",
        config.data.display()
    );
    if error.code == Code::Busy { Error::new(error.code, message) } else { error }
}

/// The superblock of a new directory, or of an earlier backup of the same cluster.
async fn superblock<B: IoBackend>(backend: &B, config: &NodeConfig, of: Uuid) -> Result<Superblock> {
    let Some(existing) = Superblock::load(backend, &config.data).await? else {
        label::begin(backend, &config.data).await?;
        let create = async |journals: &[JournalSpec]| {
            for journal in journals {
                sparse::create(backend, journal).await?;
            }
            Ok(())
        };
        return format(backend, config, Label { of, moment: None, missing: 0 }.name(), create).await;
    };
    let data = config.data.display();
    let why = match Label::of(&existing) {
        Some(label) if label.of == of && existing.member.is_none() => return Ok(existing),
        None if existing.node_name == label::RESTORED => format!("a node has run on the backup in {data}"),
        _ => format!("{data} holds a node, or a backup of another cluster"),
    };
    Err(Error::new(Code::InvalidRequest, format!("{why}; use an empty directory")))
}
