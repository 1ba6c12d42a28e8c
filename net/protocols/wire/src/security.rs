//! Security messages: the login, and the administration of users, ACLs, quotas and the security mode. A node
//! that reports [`FEATURE_SECURITY`](crate::node::FEATURE_SECURITY) accepts them in every protocol version.

mod fields;

use crate::message::{codec, message};
use bytes::Bytes;
use flumen_model::security::{
    Acl, AclFilter, QuotaEntity, QuotaKind, ScramCredential, ScramMechanism, SecurityMode,
};
use flumen_model::{NodeId, UnixMillis};
use std::fmt;

/// One step of a SASL login. Its `Debug` output omits the token.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthenticateRequest {
    /// The SASL mechanism, the same in each step.
    pub mechanism: String,
    /// The client's SASL message.
    pub token: Bytes,
}

/// The node's side of a login step. Its `Debug` output omits the token.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthenticateReply {
    /// The node's SASL message.
    pub token: Bytes,
    /// Whether the client is now logged in.
    pub is_complete: bool,
    /// The time within which the client must log in again, or 0 for no limit.
    pub session_lifetime_ms: u64,
}

codec!(AuthenticateRequest { mechanism: String, token: Bytes });
codec!(AuthenticateReply { token: Bytes, is_complete: bool, session_lifetime_ms: u64 });

impl fmt::Debug for AuthenticateRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("AuthenticateRequest").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl fmt::Debug for AuthenticateReply {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("AuthenticateReply")
            .field("is_complete", &self.is_complete)
            .field("session_lifetime_ms", &self.session_lifetime_ms)
            .finish_non_exhaustive()
    }
}

message! {
    /// Requests all users and super users.
    struct ListUsersRequest {}

    /// All users and super users.
    struct ListUsersReply {
        /// The users that have a password, sorted by name.
        users: Vec<UserDescription>,
        /// The principals of the super users. They need not have a password.
        super_users: Vec<String>,
    }

    /// A user, without its verifiers.
    struct UserDescription {
        /// The name, without `User:`.
        name: String,
        /// The mechanism and iteration count of each credential.
        credentials: Vec<(ScramMechanism, u32)>,
    }

    /// Creates a user, or replaces its credentials for the given mechanisms.
    struct AlterUserRequest {
        /// The name, without `User:`.
        name: String,
        /// The verifiers. The password never leaves the client.
        credentials: Vec<ScramCredential>,
        /// Whether to fail with `UserExists` instead of replacing credentials.
        must_be_new: bool,
    }

    /// Deletes a user, with its super user status, its quotas and the ACLs that allow it something.
    struct DeleteUserRequest {
        /// The name, without `User:`.
        name: String,
    }

    /// Grants or revokes the super user status.
    struct SetSuperUserRequest {
        /// A principal such as `User:admin`.
        principal: String,
        /// The new status.
        is_super_user: bool,
    }

    /// Requests the ACLs that a filter selects.
    struct ListAclsRequest {
        /// The filter.
        filter: AclFilter,
    }

    /// Creates ACLs atomically. Existing ones are ignored.
    struct CreateAclsRequest {
        /// The ACLs.
        acls: Vec<Acl>,
    }

    /// Deletes the ACLs that a filter selects.
    struct DeleteAclsRequest {
        /// The filter.
        filter: AclFilter,
    }

    /// The ACLs that a request has found or deleted.
    struct AclsReply {
        /// The ACLs.
        acls: Vec<Acl>,
    }

    /// Requests all quotas.
    struct ListQuotasRequest {}

    /// All quotas.
    struct ListQuotasReply {
        /// The quotas, sorted by entity.
        quotas: Vec<Quota>,
    }

    /// One byte rate quota.
    struct Quota {
        /// The clients that it applies to.
        entity: QuotaEntity,
        /// The traffic that it limits.
        kind: QuotaKind,
        /// The rate on each node.
        bytes_per_second: u64,
    }

    /// Sets or removes the quotas of one entity.
    struct AlterQuotaRequest {
        /// The clients that they apply to.
        entity: QuotaEntity,
        /// The new rates in bytes per second. `None` removes a quota.
        rates: Vec<(QuotaKind, Option<u64>)>,
    }

    /// Sets the cluster's security mode.
    struct SetSecurityModeRequest {
        /// The new mode.
        mode: SecurityMode,
    }

    /// Requests one node's security status.
    struct SecurityStatusRequest {}

    /// One node's security status.
    struct SecurityStatusReply {
        /// The responding node.
        node: NodeId,
        /// Whether it runs with `--security`. If not, the mode is off.
        is_secured: bool,
        /// The mode that it applies.
        mode: SecurityMode,
        /// When its certificate expires.
        certificate_expiry: Option<UnixMillis>,
        /// When its CA's certificate expires.
        ca_expiry: Option<UnixMillis>,
        /// Each member of its cluster, with its native `host:port` or an empty string. Empty on a standalone
        /// node.
        members: Vec<(NodeId, String)>,
        /// The node's clients that the enforce mode would refuse.
        observed: Vec<ObservedClient>,
    }

    /// A client that the enforce mode would refuse.
    struct ObservedClient {
        /// Its IP address.
        address: String,
        /// Its principal.
        principal: String,
        /// Its client id.
        client_id: String,
        /// Why it would be refused.
        reason: String,
        /// Whether it still has an open connection.
        is_connected: bool,
        /// The time since it was last seen.
        age_ms: u64,
    }
}
