//! Formats that a directory takes on when something is asked for that needs them, and not before: until then older versions
//! open it. The one way to write anything that they could not read.

use super::{COPIES, Superblock};
use crate::shard_log::ShardLog;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// A format beside the first one. The number is the feature's bit on disk, never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Feature {
    /// Record batches over [`ORDINARY_BATCH_BYTES_MAX`](flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX).
    LargeBatches = 1,
    /// Settings of topics that are kept as text: lists that the first format has no place for.
    SettingsAsText = 2,
    /// What only a member of a cluster writes: who it is, and logs that begin anew behind another's point.
    Cluster = 4,
    /// Topics that are queues. A cluster finalizes it first, under the same bit.
    Queues = 8,
    /// Kafka's share groups. Finalized like queues.
    ShareGroups = 16,
    /// Queues with a delay. Finalized like queues.
    Delays = 32,
    /// Replicas that take the place of damaged ones. Finalized like queues.
    ReplicaReplacement = 64,
    /// Nodes that join and leave, and replicas that move. Finalized like queues.
    Reassignments = 128,
    /// Long runs of batches that lie in their segments alone. Each directory's own matter: nothing of it is on a wire.
    JournalBypass = 256,
    /// The topic setting `compression.validation.enable`. Finalized like queues.
    CompressionValidation = 512,
    /// Settings of consumer groups. Finalized like queues.
    GroupSettings = 1024,
}

/// What every release reads that can be a member of a cluster, or no other node ever sees: nodes need not tell each other of it.
pub const FEATURES_OF_MEMBERS: u64 = Feature::LargeBatches as u64
    | Feature::SettingsAsText as u64
    | Feature::Cluster as u64
    | Feature::JournalBypass as u64;

/// The cluster features of release 0.1.0. Once all are finalized, no node can go back to a release without
/// [`Feature::WriteOnce`], so every directory turns that on too.
pub const FEATURES_BEFORE_JOURNAL_BYPASS: u64 = Feature::Queues as u64
    | Feature::ShareGroups as u64
    | Feature::Delays as u64
    | Feature::ReplicaReplacement as u64
    | Feature::Reassignments as u64;

/// Feature bits that this build knows.
pub const FEATURES_KNOWN: u64 = FEATURES_OF_MEMBERS
    | FEATURES_BEFORE_JOURNAL_BYPASS
    | Feature::CompressionValidation as u64
    | Feature::GroupSettings as u64;

/// How long a core waits for another that writes the superblock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(1);

impl Feature {
    /// Those of some bits that a cluster finalizes, and that this build knows.
    pub fn finalized(bits: u64) -> impl Iterator<Item = Feature> {
        [
            Feature::Queues,
            Feature::ShareGroups,
            Feature::Delays,
            Feature::ReplicaReplacement,
            Feature::Reassignments,
            Feature::CompressionValidation,
            Feature::GroupSettings,
        ]
        .into_iter()
        .filter(move |feature| bits & *feature as u64 != 0)
    }

    /// What it is, for a person.
    pub fn description(self) -> &'static str {
        match self {
            Feature::LargeBatches => "record batches over 4 MiB",
            Feature::SettingsAsText => "topic settings that are lists",
            Feature::Cluster => "a cluster's member",
            Feature::Queues => "queues",
            Feature::ShareGroups => "share groups",
            Feature::Delays => "delays of queues",
            Feature::ReplicaReplacement => "renewed replicas",
            Feature::Reassignments => "moves",
            Feature::JournalBypass => "writing once",
            Feature::CompressionValidation => "the topic setting compression.validation.enable",
            Feature::GroupSettings => "consumer group settings",
        }
    }
}

impl Superblock {
    /// Has a running node's directory take on a feature. It is durable in both copies when this returns, so that no older
    /// version ever takes what is written from then on for damage. Any core may ask, and ask again.
    ///
    /// # Errors
    /// The disk. Then nothing that needs the feature may be written; what was there is intact.
    pub async fn enable_feature<B: IoBackend>(backend: &B, dir: &Path, feature: Feature) -> Result<()> {
        let taken = Superblock::update(backend, dir, |block| {
            block.features |= feature as u64;
            Ok(())
        });
        if taken.await? {
            tracing::warn!(dir = %dir.display(), feature = feature.description(),
                "the directory takes on a newer format: older versions of Flumen no longer open it");
        }
        Ok(())
    }

    /// Gives the directory another name, durably in both copies.
    ///
    /// # Errors
    /// The disk.
    pub async fn rename<B: IoBackend>(backend: &B, dir: &Path, name: &str) -> Result<()> {
        let renamed = Superblock::update(backend, dir, |block| {
            name.clone_into(&mut block.node_name);
            Ok(())
        });
        renamed.await.map(drop)
    }

    /// Changes a running node's superblock, durably in both copies; false when both were so already. A refusal changes
    /// nothing.
    pub(super) async fn update<B: IoBackend>(
        backend: &B,
        dir: &Path,
        change: impl Fn(&mut Superblock) -> Result<()>,
    ) -> Result<bool> {
        let path = dir.join(COPIES[0]);
        let _turn = loop {
            match backend.lock(&path).await {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    backend.sleep(LOCK_RETRY_INTERVAL).await
                }
                locked => break locked.map_err(|error| super::failed(&path, "locked", &error))?,
            }
        };
        let Some((mut block, _)) = Superblock::read(backend, dir).await? else {
            return Err(Error::new(Code::Corrupt, format!("{} has lost its superblock", dir.display())));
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
    /// Has the node's directory take on a feature; see [`Superblock::take_on`].
    ///
    /// # Errors
    /// As there.
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        let dir = self.spec.dir.parent().expect("a shard lies in a node's directory");
        Superblock::enable_feature(&self.backend, dir, feature).await?;
        self.is_member.set(self.is_member.get() || feature == Feature::Cluster);
        if feature == Feature::JournalBypass {
            self.enable_bypass();
        }
        Ok(())
    }
}
