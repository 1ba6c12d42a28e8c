//! Changes of the security tables: the mode, users, ACLs and quotas.

use super::Controller;
use crate::metadata::{Command, Outcome};
use crate::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::security::Acl;

impl<B: IoBackend> Controller<B> {
    /// Commits a security change, and waits until every shard of this node has applied it. Returns the ACLs
    /// that it deleted.
    ///
    /// # Errors
    /// As [`Controller::commit_and_wait`].
    pub async fn change_security(&self, change: SecurityChange) -> Result<Vec<Acl>> {
        match self.commit_and_wait(&Command::Security(change)).await? {
            Outcome::SecurityChanged { deleted_acls } => Ok(deleted_acls),
            _ => Ok(Vec::new()),
        }
    }
}
