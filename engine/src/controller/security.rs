//! Changes of the security tables: the mode, users, ACLs and quotas.

use super::Controller;
use crate::metadata::{Command, Outcome};
use crate::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_log::superblock::Feature;
use flumen_model::Result;
use flumen_model::security::Acl;

impl<B: IoBackend> Controller<B> {
    /// Commits a security change, and waits until every shard of this node has applied it. Returns the ACLs
    /// that it deleted. The initialization, or a quota before it, enables its feature first.
    ///
    /// # Errors
    /// As [`Controller::enable_feature`] and [`Controller::commit`].
    pub async fn change_security(&self, change: SecurityChange) -> Result<Vec<Acl>> {
        let is_init = matches!(change, SecurityChange::Init { .. });
        let command = Command::Security(change);
        if is_init || self.metadata.read(|metadata| metadata.view().security().mode().is_none())? {
            // Enabling a feature is permanent, so an invalid change must not get that far.
            if self.metadata.read(|metadata| metadata.validate(&command))?? == Outcome::Unchanged {
                return self.wait_until_applied().await.map(|()| Vec::new());
            }
            self.enable_feature(if is_init { Feature::Security } else { Feature::QuotasWithoutSecurity })
                .await?;
        }
        match self.commit_and_wait(&command).await? {
            Outcome::SecurityChanged { deleted_acls } => Ok(deleted_acls),
            _ => Ok(Vec::new()),
        }
    }
}
