//! Format features. A data directory enables one only when it is first needed, so that older versions can
//! open the directory until then. Anything that older versions cannot read must be behind a feature.

use super::{COPIES, Superblock};
use crate::shard_log::ShardLog;
use flumen_io::{IoBackend, Lock};
use flumen_model::node::features::Feature;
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
    /// Enables a feature in a running node's data directory. Both copies are durable when this returns, so an
    /// older version never mistakes later writes for corruption. It is idempotent, and any core may call it.
    ///
    /// # Errors
    /// An I/O error. Existing data is intact, but nothing that needs the feature may be written.
    pub async fn enable_feature<B: IoBackend>(backend: &B, dir: &Path, feature: Feature) -> Result<()> {
        Superblock::enable_features(backend, dir, &[feature]).await
    }

    async fn enable_features<B: IoBackend>(backend: &B, dir: &Path, features: &[Feature]) -> Result<()> {
        let updated = Superblock::update(backend, dir, |block| {
            features.iter().for_each(|feature| block.features |= feature.bit());
            Ok(())
        });
        if updated.await? {
            let feature = match features {
                [only] => only.description(),
                _ => "the cluster's features",
            };
            tracing::info!(dir = %dir.display(), feature,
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
    /// As [`Superblock::enable_feature`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        self.enable_features(&[feature]).await
    }

    /// Whether leaders give their terms ids.
    pub fn has_term_ids(&self) -> bool {
        self.has_term_ids.get()
    }

    /// Enables the feature that a checkpoint with these ids needs. A snapshot may precede the metadata that does.
    ///
    /// # Errors
    /// As [`Superblock::enable_feature`].
    pub async fn enable_term_ids_of(&self, ids: &TermIds) -> Result<()> {
        match ids.is_empty() || self.has_term_ids() {
            true => Ok(()),
            false => self.enable_feature(Feature::TermIds).await,
        }
    }

    /// Enables several features in one update.
    ///
    /// # Errors
    /// As [`Superblock::enable_feature`].
    pub async fn enable_features(&self, features: &[Feature]) -> Result<()> {
        Superblock::enable_features(&self.backend, &self.spec.superblock_dir, features).await?;
        self.is_member.set(self.is_member.get() || features.contains(&Feature::Cluster));
        self.has_term_ids.set(self.has_term_ids.get() || features.contains(&Feature::TermIds));
        if features.contains(&Feature::JournalBypass) {
            self.enable_bypass();
        }
        Ok(())
    }
}
