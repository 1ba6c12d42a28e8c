//! The request that changes the security mode, users, ACLs and quotas.

use flumen_engine::security::SecurityChange;
use flumen_model::security::Acl;
use rkyv::{Archive, Deserialize, Serialize};

/// Commits a security change that the caller has authorized. Responds when every core of the controller's
/// node has applied it.
#[derive(Clone, Debug)]
pub struct ChangeSecurity(pub SecurityChange);

impl ChangeSecurity {
    pub(crate) fn is_idempotent(&self) -> bool {
        self.0.is_idempotent()
    }
}

/// The response to [`ChangeSecurity`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityChanged {
    /// The ACLs that the change deleted.
    pub deleted_acls: Vec<Acl>,
}
