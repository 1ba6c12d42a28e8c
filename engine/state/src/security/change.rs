//! The changes of the security tables, and the checks that do not depend on the tables.

use flumen_model::node::limits::{ACLS_PER_CHANGE_MAX, USER_NAME_BYTES_MAX};
use flumen_model::security::{
    ANONYMOUS, ANY_PRINCIPAL, Acl, AclFilter, QuotaEntity, QuotaKind, QuotaName, ScramCredential,
    ScramMechanism, SecurityMode, name_of, principal_of,
};
use flumen_model::{Code, Error, Result};
use std::fmt;

/// One atomic change of the security tables. No change may leave them without a super user that has a
/// password: the cluster cannot tell whether anyone can log in as any other principal.
#[derive(Clone, PartialEq, Eq)]
pub enum SecurityChange {
    /// Initializes security with its first super user. Every later `Init` changes nothing.
    Init {
        /// The first mode.
        mode: SecurityMode,
        /// Random bytes for [`SecurityTables::secret`](super::SecurityTables::secret).
        secret: [u8; 32],
        /// The super user's name.
        admin: String,
        /// Its credentials.
        credentials: Vec<ScramCredential>,
    },
    /// Sets the mode.
    SetMode(SecurityMode),
    /// Sets and deletes credentials, and creates the user if necessary. Deleting the last credential removes
    /// the user and its super user status, but keeps its ACLs and quotas, as in Kafka.
    AlterUser {
        /// The user's name.
        name: String,
        /// The credentials to add or replace.
        upsert: Vec<ScramCredential>,
        /// The mechanisms whose credentials are deleted.
        delete: Vec<ScramMechanism>,
        /// Rejects the change if the user exists.
        must_be_new: bool,
    },
    /// Deletes a user with its super user status, its quotas and the ACLs that allow it something, so that a
    /// later user of that name inherits no rights. ACLs that deny stay: a deletion must grant nothing to a
    /// token or certificate with the same principal.
    DeleteUser {
        /// The user's name.
        name: String,
    },
    /// Grants or revokes super user status. The principal need not have a password.
    SetSuperUser {
        /// The principal, with its `User:` prefix.
        principal: String,
        /// The new status.
        is_super_user: bool,
    },
    /// Creates the ACLs that do not exist yet.
    CreateAcls(Vec<Acl>),
    /// Deletes the ACLs that a filter selects.
    DeleteAcls(AclFilter),
    /// Sets or removes rates of one entity.
    AlterQuota {
        /// The entity.
        entity: QuotaEntity,
        /// The new rates in bytes per second; `None` removes one.
        rates: Vec<(QuotaKind, Option<u64>)>,
    },
}

impl SecurityChange {
    /// Checks the change by itself. The tables may still reject it.
    ///
    /// # Errors
    /// [`Code::InvalidCredential`] for a user's name or credential, otherwise [`Code::InvalidRequest`].
    pub fn check(&self) -> Result<()> {
        match self {
            SecurityChange::Init { admin, credentials, .. } => check_user(admin, credentials, &[]),
            SecurityChange::AlterUser { name, upsert, delete, .. } => check_user(name, upsert, delete),
            SecurityChange::SetSuperUser { principal, .. } => check_super_user(principal),
            SecurityChange::CreateAcls(acls) if acls.len() > ACLS_PER_CHANGE_MAX => Err(invalid(format!(
                "one request may create at most {ACLS_PER_CHANGE_MAX} ACLs; split it into smaller requests"
            ))),
            SecurityChange::CreateAcls(acls) => acls.iter().try_for_each(Acl::validate),
            SecurityChange::AlterQuota { entity, rates } => check_quota(entity, rates),
            SecurityChange::SetMode(_)
            | SecurityChange::DeleteUser { .. }
            | SecurityChange::DeleteAcls(_) => Ok(()),
        }
    }

    /// Whether a repetition has the same effect and the same result, so that it is safe to retry.
    pub fn is_idempotent(&self) -> bool {
        match self {
            SecurityChange::AlterUser { delete, must_be_new, .. } => delete.is_empty() && !must_be_new,
            SecurityChange::DeleteUser { .. } | SecurityChange::DeleteAcls(_) => false,
            SecurityChange::Init { .. }
            | SecurityChange::SetMode(_)
            | SecurityChange::SetSuperUser { .. }
            | SecurityChange::CreateAcls(_)
            | SecurityChange::AlterQuota { .. } => true,
        }
    }
}

pub(super) fn check_user(name: &str, upsert: &[ScramCredential], delete: &[ScramMechanism]) -> Result<()> {
    if !(1..=USER_NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        let message =
            format!("a user name must have 1 to {USER_NAME_BYTES_MAX} bytes and no control characters");
        return Err(Error::new(Code::InvalidCredential, message));
    }
    if is_reserved(&principal_of(name)) {
        let message = format!("the user name {name} is reserved; choose another name");
        return Err(Error::new(Code::InvalidCredential, message));
    }
    upsert.iter().try_for_each(ScramCredential::validate)?;
    let mechanisms = upsert.iter().map(|credential| credential.mechanism).chain(delete.iter().copied());
    match is_nonempty_set(mechanisms.collect()) {
        true => Ok(()),
        false => Err(invalid("a change of a user must name at least one mechanism, and each only once")),
    }
}

pub(super) fn check_super_user(principal: &str) -> Result<()> {
    let name = name_of(principal);
    if name == principal || name.is_empty() || principal.len() > Acl::NAME_BYTES_MAX {
        let bytes_max = Acl::NAME_BYTES_MAX;
        return Err(invalid(format!(
            "a super user must be written as User:NAME, in at most {bytes_max} bytes"
        )));
    }
    match is_reserved(principal) {
        true => Err(invalid(format!("{principal} cannot be a super user; create ACLs for it instead"))),
        false => Ok(()),
    }
}

fn check_quota(entity: &QuotaEntity, rates: &[(QuotaKind, Option<u64>)]) -> Result<()> {
    check_entity(entity)?;
    if !rates.is_empty() && !is_nonempty_set(rates.iter().map(|(kind, _)| *kind).collect()) {
        return Err(invalid("a quota appears twice in the request; set it only once"));
    }
    match rates.iter().find(|(_, rate)| *rate == Some(0)) {
        Some((kind, _)) => Err(invalid(format!("{kind} must be at least 1; remove the quota to lift it"))),
        None => Ok(()),
    }
}

pub(super) fn check_entity(entity: &QuotaEntity) -> Result<()> {
    let mut names = [&entity.user, &entity.client_id].into_iter().flatten().peekable();
    if names.peek().is_none() {
        return Err(invalid("a quota needs a user, a client id, or both"));
    }
    let bytes_max = Acl::NAME_BYTES_MAX;
    match names.any(|name| matches!(name, QuotaName::Named(name) if !(1..=bytes_max).contains(&name.len()))) {
        true => Err(invalid(format!("the user and client id of a quota must have 1 to {bytes_max} bytes"))),
        false => Ok(()),
    }
}

/// Whether a principal stands for more than one client.
fn is_reserved(principal: &str) -> bool {
    [ANONYMOUS, ANY_PRINCIPAL].contains(&principal)
}

fn is_nonempty_set<T: Ord>(mut items: Vec<T>) -> bool {
    items.sort_unstable();
    !items.is_empty() && items.is_sorted_by(|one, next| one < next)
}

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

/// Omits the secret. A credential omits its own salt and keys.
impl fmt::Debug for SecurityChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecurityChange::Init { mode, admin, credentials, secret: _ } => {
                out.debug_tuple("Init").field(mode).field(admin).field(credentials).finish_non_exhaustive()
            }
            SecurityChange::SetMode(mode) => out.debug_tuple("SetMode").field(mode).finish(),
            SecurityChange::AlterUser { name, upsert, delete, must_be_new } => out
                .debug_tuple("AlterUser")
                .field(name)
                .field(upsert)
                .field(delete)
                .field(must_be_new)
                .finish(),
            SecurityChange::DeleteUser { name } => out.debug_tuple("DeleteUser").field(name).finish(),
            SecurityChange::SetSuperUser { principal, is_super_user } => {
                out.debug_tuple("SetSuperUser").field(principal).field(is_super_user).finish()
            }
            SecurityChange::CreateAcls(acls) => out.debug_tuple("CreateAcls").field(acls).finish(),
            SecurityChange::DeleteAcls(filter) => out.debug_tuple("DeleteAcls").field(filter).finish(),
            SecurityChange::AlterQuota { entity, rates } => {
                out.debug_tuple("AlterQuota").field(entity).field(rates).finish()
            }
        }
    }
}
