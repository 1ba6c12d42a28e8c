//! The security tables of the cluster metadata: the mode, users, super users, ACLs and quotas. Every core
//! reads them through its [`MetadataView`](crate::metadata::MetadataView), so a login or an access check
//! needs neither another core nor a quorum. A change copies only the pages that it touches.

mod acls;
mod apply;
mod change;
mod codec;
mod export;
pub mod principals;
mod quotas;
#[cfg(test)]
pub(crate) mod tests;

pub use change::SecurityChange;
pub(crate) use codec::COMMAND_KINDS;

use crate::metadata::paged::Paged;
use acls::{AclIndex, Client};
use flumen_model::node::features::Feature;
use flumen_model::security::{
    ANY_PRINCIPAL, Acl, AclFilter, Operation, QuotaEntity, QuotaKind, ResourceType, ScramCredential,
    ScramMechanism, SecurityMode,
};
use quotas::Quotas;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name, without `User:`.
    pub name: String,
    /// Distinguishes the user from a deleted one of the same name.
    pub id: u64,
    /// At least one credential, ordered by mechanism.
    pub credentials: Vec<ScramCredential>,
}

impl User {
    /// The credential for a mechanism.
    pub fn credential(&self, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials.iter().find(|credential| credential.mechanism == mechanism)
    }
}

/// One immutable version of the security tables. They hold only quotas until [`SecurityChange::Init`].
#[derive(Clone, Default)]
pub struct SecurityTables {
    version: u64,
    mode: Option<SecurityMode>,
    secret: [u8; 32],
    users: Paged<String, Arc<User>>,
    super_users: Paged<String, ()>,
    acls: AclIndex,
    quotas: Quotas,
    /// The encoded size of the rows of all four tables.
    bytes: usize,
}

impl SecurityTables {
    /// Grows with every change of these tables, and with no other change of the metadata.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The mode; `None` until security is initialized.
    pub fn mode(&self) -> Option<SecurityMode> {
        self.mode
    }

    /// The feature bit that a release needs to read these tables; 0 if they were never changed.
    pub fn feature(&self) -> u64 {
        match (self.mode, self.version) {
            (Some(_), _) => Feature::Security.bit(),
            (None, 0) => 0,
            (None, _) => Feature::QuotasWithoutSecurity.bit(),
        }
    }

    /// Whether any quota is set.
    #[inline]
    pub fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }

    /// Random bytes that all nodes share and no client knows; zeros until security is initialized.
    pub fn secret(&self) -> &[u8; 32] {
        &self.secret
    }

    /// Looks up a user by name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|user| &**user)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.iter().map(|(_, user)| &**user)
    }

    /// Whether a principal passes every access check.
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.get(principal).is_some()
    }

    /// The principals of all super users, in order.
    pub fn super_users(&self) -> impl Iterator<Item = &str> {
        self.super_users.iter().map(|(principal, ())| principal.as_str())
    }

    /// Whether a client may perform an operation on a resource, regardless of the mode. A super user may.
    /// Anyone else needs a matching allow for one of its [`principals`], and a matching deny for none. Does
    /// not allocate.
    pub fn allows(
        &self,
        principals: &str,
        host: IpAddr,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.allows_from(principals, self.host_in_acls(host), operation, resource_type, name)
    }

    /// Like [`SecurityTables::allows`], for a result of [`SecurityTables::host_in_acls`].
    pub(crate) fn allows_from(
        &self,
        principals: &str,
        host: Option<IpAddr>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.is_super_user(principals::user_of(principals))
            || self.acls.allows(Client { principals, host }, operation, resource_type, name)
    }

    /// Whether the operation is allowed on at least one name of this type, which need not exist.
    pub fn allows_any(
        &self,
        principals: &str,
        host: IpAddr,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let client = Client { principals, host: self.host_in_acls(host) };
        self.is_super_user(principals::user_of(principals))
            || self.acls.allows_any(client, operation, resource_type)
    }

    /// Whether the ACLs allow the operation on every possible name of this type.
    pub fn allows_all(
        &self,
        principals: &str,
        host: IpAddr,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        self.acls.allows_all(Client { principals, host: self.host_in_acls(host) }, operation, resource_type)
    }

    /// The canonical form of an address, if any ACL names it. A principal has the same rights from all other
    /// addresses.
    pub(crate) fn host_in_acls(&self, host: IpAddr) -> Option<IpAddr> {
        Some(host.to_canonical()).filter(|host| self.acls.names_host(*host))
    }

    /// A client's principals, without those that make no difference to its rights.
    pub(crate) fn principals_in_acls(&self, all: &str) -> String {
        // No ACL can name a longer principal.
        let user = Some(principals::user_of(all)).filter(|user| user.len() <= Acl::NAME_BYTES_MAX);
        let is_named = |group: &&str| {
            self.acls(&AclFilter { principal: Some((*group).to_owned()), ..AclFilter::default() })
                .next()
                .is_some()
        };
        principals::each(all)
            .skip(1)
            .filter(is_named)
            .fold(user.unwrap_or(ANY_PRINCIPAL).to_owned(), principals::append)
    }

    /// The ACLs that a filter selects, ordered by principal.
    pub fn acls<'a>(&'a self, filter: &AclFilter) -> impl Iterator<Item = &'a Acl> + use<'a> {
        self.acls.select(filter.clone())
    }

    /// The number of ACLs.
    pub fn acl_count(&self) -> usize {
        self.acls.len()
    }

    /// The quota that applies to a client, in bytes per second, and the entity that it is set on. `user` has
    /// no `User:` prefix. Does not allocate.
    pub fn quota(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<(&QuotaEntity, u64)> {
        self.quotas.resolve(kind, user, client_id)
    }

    /// All quotas, by entity.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, QuotaKind, u64)> {
        self.quotas.iter().flat_map(|(entity, rates)| {
            QuotaKind::ALL.iter().filter_map(move |kind| Some((entity, *kind, rates.get(*kind)?)))
        })
    }
}

/// Omits the secret and the rows.
impl fmt::Debug for SecurityTables {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SecurityTables")
            .field("version", &self.version)
            .field("mode", &self.mode)
            .field("users", &self.users.len())
            .field("acls", &self.acls.len())
            .field("quotas", &self.quotas.len())
            .finish_non_exhaustive()
    }
}
