//! Format features. A data directory enables one only when it is first needed, so that older versions can
//! open the directory until then. Anything that older versions cannot read must be behind a feature.

use super::{COPIES, Superblock};
use crate::shard_log::ShardLog;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// An extension of the original format. The value is the feature's bit on disk, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Feature {
    /// Record batches over [`ORDINARY_BATCH_BYTES_MAX`](flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX).
    LargeBatches = 1,
    /// Topic settings that are stored as text: lists, which the original format cannot represent.
    SettingsAsText = 2,
    /// Data that only a cluster member writes: its identity, and log resets for snapshot installs.
    Cluster = 4,
    /// Queue topics. A cluster finalizes this feature first, under the same bit.
    Queues = 8,
    /// Kafka's share groups. Finalized like queues.
    ShareGroups = 16,
    /// Delayed queues. Finalized like queues.
    Delays = 32,
    /// Replacement of corrupt replicas. Finalized like queues.
    ReplicaReplacement = 64,
    /// Nodes that join and leave, and replica reassignment. Finalized like queues.
    Reassignments = 128,
    /// Large batches that bypass the journal. It is local to each directory, and does not affect the wire
    /// protocols.
    JournalBypass = 256,
    /// The topic setting `compression.validation.enable`. Finalized like queues.
    CompressionValidation = 512,
    /// Settings of consumer groups. Finalized like queues.
    GroupSettings = 1024,
    /// Users, ACLs, quotas and the security mode in the metadata. Finalized like queues.
    Security = 2048,
    /// Compacted topics, their compaction orders and their replaced segments. Finalized like queues.
    Compaction = 4096,
    /// Transactional ids, open transactions and their markers. Finalized like queues.
    Transactions = 8192,
    /// Overrides of live settings in the metadata. Finalized like queues.
    LiveSettings = 16384,
    /// Several data directories, and shards that were added later. A directory enables it when it gets either, and
    /// a cluster finalizes it before its metadata records either.
    ShardLayout = 32768,
    /// Topics with `durability=replicated-memory`, and the receipts between their replicas. Finalized like queues.
    ReplicatedMemory = 65536,
    /// Quotas in security tables that were never initialized. Finalized like queues.
    QuotasWithoutSecurity = 131072,
}

/// The features that nodes need not negotiate: every release that supports clusters reads them, or no other
/// node sees them.
pub const FEATURES_OF_MEMBERS: u64 = Feature::LargeBatches as u64
    | Feature::SettingsAsText as u64
    | Feature::Cluster as u64
    | Feature::JournalBypass as u64;

/// The cluster features of release 0.1.0. Once all are finalized, no node can downgrade to a release without
/// [`Feature::JournalBypass`], so every directory enables that too.
pub const FEATURES_BEFORE_JOURNAL_BYPASS: u64 = Feature::Queues as u64
    | Feature::ShareGroups as u64
    | Feature::Delays as u64
    | Feature::ReplicaReplacement as u64
    | Feature::Reassignments as u64;

/// Feature bits that this build knows.
pub const FEATURES_KNOWN: u64 = FEATURES_OF_MEMBERS
    | FEATURES_BEFORE_JOURNAL_BYPASS
    | Feature::CompressionValidation as u64
    | Feature::GroupSettings as u64
    | Feature::Security as u64
    | Feature::Compaction as u64
    | Feature::Transactions as u64
    | Feature::LiveSettings as u64
    | Feature::ShardLayout as u64
    | Feature::ReplicatedMemory as u64
    | Feature::QuotasWithoutSecurity as u64;

/// The retry interval while another core holds the superblock lock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(1);

impl Feature {
    /// The features in `bits` that a cluster finalizes and that this build knows.
    pub fn finalized(bits: u64) -> impl Iterator<Item = Feature> {
        [
            Feature::Queues,
            Feature::ShareGroups,
            Feature::Delays,
            Feature::ReplicaReplacement,
            Feature::Reassignments,
            Feature::CompressionValidation,
            Feature::GroupSettings,
            Feature::Security,
            Feature::Compaction,
            Feature::Transactions,
            Feature::LiveSettings,
            Feature::ShardLayout,
            Feature::ReplicatedMemory,
            Feature::QuotasWithoutSecurity,
        ]
        .into_iter()
        .filter(move |feature| bits & *feature as u64 != 0)
    }

    /// A human-readable name.
    pub fn description(self) -> &'static str {
        match self {
            Feature::LargeBatches => "record batches over 4 MiB",
            Feature::SettingsAsText => "topic settings that are lists",
            Feature::Cluster => "cluster membership",
            Feature::Queues => "queues",
            Feature::ShareGroups => "share groups",
            Feature::Delays => "delayed queues",
            Feature::ReplicaReplacement => "replica replacement",
            Feature::Reassignments => "replica reassignment",
            Feature::JournalBypass => "journal bypass",
            Feature::CompressionValidation => "the topic setting compression.validation.enable",
            Feature::GroupSettings => "consumer group settings",
            Feature::Security => "users and ACLs",
            Feature::Compaction => "compacted topics",
            Feature::Transactions => "transactions",
            Feature::LiveSettings => "live settings",
            Feature::ShardLayout => "added shards and data directories",
            Feature::ReplicatedMemory => "durability=replicated-memory",
            Feature::QuotasWithoutSecurity => "quotas without security",
        }
    }
}

impl Superblock {
    /// Enables a feature in a running node's data directory. Both copies are durable when this returns, so an
    /// older version never mistakes later writes for corruption. It is idempotent, and any core may call it.
    ///
    /// # Errors
    /// An I/O error. Existing data is intact, but nothing that needs the feature may be written.
    pub async fn enable_feature<B: IoBackend>(backend: &B, dir: &Path, feature: Feature) -> Result<()> {
        let taken = Superblock::update(backend, dir, |block| {
            block.features |= feature as u64;
            Ok(())
        });
        if taken.await? {
            tracing::warn!(dir = %dir.display(), feature = feature.description(),
                "upgraded the on-disk format; older versions of Flumen can no longer open this directory");
        }
        Ok(())
    }

    /// Durably sets the node name in both copies.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn rename<B: IoBackend>(backend: &B, dir: &Path, name: &str) -> Result<()> {
        let renamed = Superblock::update(backend, dir, |block| {
            name.clone_into(&mut block.node_name);
            Ok(())
        });
        renamed.await.map(drop)
    }

    /// Durably updates both copies of a running node's superblock. Returns false if both were already up to
    /// date. If `change` fails, nothing is written.
    pub(super) async fn update<B: IoBackend>(
        backend: &B,
        dir: &Path,
        change: impl Fn(&mut Superblock) -> Result<()>,
    ) -> Result<bool> {
        let path = dir.join(COPIES[0]);
        let _lock = loop {
            match backend.lock(&path).await {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    backend.sleep(LOCK_RETRY_INTERVAL).await
                }
                locked => break locked.map_err(|error| super::failed(&path, "lock", &error))?,
            }
        };
        let Some((mut block, _)) = Superblock::read(backend, dir).await? else {
            return Err(Error::new(Code::Corrupt, format!("the superblock of {} is missing", dir.display())));
        };
        change(&mut block)?;
        let mut holders = 0;
        for name in COPIES {
            let copy = super::read(backend, &dir.join(name)).await?;
            let copy = copy.as_deref().and_then(Superblock::decode);
            holders += usize::from(
                copy.is_some_and(|copy| Superblock { sequence: block.sequence, ..copy } == block),
            );
        }
        if holders == COPIES.len() {
            return Ok(false);
        }
        for _ in COPIES {
            block.store(backend, dir).await?;
        }
        Ok(true)
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Enables a feature in the node's data directory.
    ///
    /// # Errors
    /// As [`Superblock::enable_feature`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        Superblock::enable_feature(&self.backend, &self.spec.superblock_dir, feature).await?;
        self.is_member.set(self.is_member.get() || feature == Feature::Cluster);
        if feature == Feature::JournalBypass {
            self.enable_bypass();
        }
        Ok(())
    }
}
