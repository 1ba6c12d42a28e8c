//! Updates of a running node's superblock, above all of its feature bits. They store the release level, and must
//! be durable before anything is written that an earlier release cannot read.

use super::{COPIES, Superblock};
use crate::shard_log::ShardLog;
use flumen_io::{IoBackend, Lock};
use flumen_model::node::features::{Feature, Level};
use flumen_model::{Code, Error, Result};
use flumen_replication::TermIds;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The retry interval while another core holds the superblock lock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Waits until no other core writes the superblock.
pub(super) async fn lock_for_update<B: IoBackend>(backend: &B, dir: &Path) -> Result<Lock> {
    let path = dir.join(COPIES[0]);
    loop {
        match backend.lock(&path).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => backend.sleep(LOCK_RETRY_INTERVAL).await,
            locked => return locked.map_err(|error| super::failed(&path, "lock", &error)),
        }
    }
}

impl Superblock {
    /// Sets feature bits in a running node's data directory. Both copies are durable when this returns, so an
    /// earlier release never mistakes later writes for corruption. It is idempotent, and any core may call it.
    ///
    /// # Errors
    /// An I/O error. Existing data is intact, but nothing that needs the features may be written.
    pub async fn enable_features<B: IoBackend>(backend: &B, dir: &Path, features: u64) -> Result<()> {
        let updated = Superblock::update(backend, dir, |block| {
            block.features |= features;
            Ok(())
        });
        if updated.await? && Level::OLDEST.is_in(features) {
            tracing::info!(dir = %dir.display(), release_level = %Level::of(features),
                "upgraded the on-disk format; releases before that level can no longer open this directory");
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
        let _lock = lock_for_update(backend, dir).await?;
        let Some((mut block, _)) = Superblock::read(backend, dir).await? else {
            return Err(Error::new(Code::Corrupt, format!("the superblock of {} is missing", dir.display())));
        };
        change(&mut block)?;

        // An interrupted update may have reached one copy only, so the newest copy alone proves nothing.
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

        // One copy is durable before the other is touched, so a crash tears at most one.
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
    /// As [`Superblock::enable_features`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        self.enable_features(feature.bit()).await
    }

    /// Whether leaders give their terms ids.
    pub fn has_term_ids(&self) -> bool {
        self.has_term_ids.get()
    }

    /// Enables the feature that a checkpoint with these ids needs. A snapshot may precede the metadata that does.
    ///
    /// # Errors
    /// As [`Superblock::enable_features`].
    pub async fn enable_term_ids_of(&self, ids: &TermIds) -> Result<()> {
        match ids.is_empty() || self.has_term_ids() {
            true => Ok(()),
            false => self.enable_feature(Feature::TermIds).await,
        }
    }

    /// Enables several features in one update.
    ///
    /// # Errors
    /// As [`Superblock::enable_features`].
    pub async fn enable_features(&self, features: u64) -> Result<()> {
        Superblock::enable_features(&self.backend, &self.spec.superblock_dir, features).await?;
        self.is_member.set(self.is_member.get() || Feature::Cluster.is_in(features));
        self.has_term_ids.set(self.has_term_ids.get() || Feature::TermIds.is_in(features));
        if Feature::JournalBypass.is_in(features) {
            self.enable_bypass();
        }
        Ok(())
    }
}
