//! The application of a [`SecurityChange`]. It works on a copy that shares its pages with the original, so a
//! rejected change leaves nothing behind.

use super::change::invalid;
use super::codec::{acl_bytes, quota_bytes, super_user_bytes, user_bytes};
use super::quotas::Rates;
use super::{SecurityChange, SecurityTables, User};
use flumen_model::node::limits::{
    ACLS_MAX, ACLS_PER_CHANGE_MAX, QUOTAS_MAX, SECURITY_BYTES_MAX, SUPER_USERS_MAX, USER_NAME_BYTES_MAX,
    USERS_MAX,
};
use flumen_model::security::{
    Acl, AclFilter, Permission, QuotaEntity, QuotaKind, ScramCredential, ScramMechanism, name_of,
    principal_of,
};
use flumen_model::{Code, Error, Result};
use std::sync::Arc;

impl SecurityTables {
    /// The tables after a change, and the ACLs that it deleted; `None` if it changes nothing.
    pub(crate) fn changed(&self, change: &SecurityChange) -> Result<Option<(SecurityTables, Vec<Acl>)>> {
        match (self.mode, matches!(change, SecurityChange::Init { .. })) {
            (Some(_), true) => return Ok(None),
            (None, false) if !matches!(change, SecurityChange::AlterQuota { .. }) => {
                let message = "security is not initialized yet; it is initialized once all nodes run this \
                     release and one of them has started with --security";
                return Err(Error::new(Code::NotReady, message));
            }
            _ => change.check()?,
        }
        let mut next = SecurityTables { version: self.version + 1, ..self.clone() };
        let mut deleted = Vec::new();
        let is_changed = next.apply(change, &mut deleted)?;
        next.check_invariants()?;
        Ok(is_changed.then_some((next, deleted)))
    }

    /// Returns whether anything changed.
    fn apply(&mut self, change: &SecurityChange, deleted: &mut Vec<Acl>) -> Result<bool> {
        Ok(match change {
            SecurityChange::Init { mode, secret, admin, credentials } => {
                self.mode = Some(*mode);
                self.secret = *secret;
                self.set_super_user(&principal_of(admin), true);
                self.alter_user(admin, credentials, &[])?
            }
            SecurityChange::SetMode(mode) => self.mode.replace(*mode) != Some(*mode),
            SecurityChange::AlterUser { name, must_be_new: true, .. } if self.user(name).is_some() => {
                let message = format!("user {name} already exists; change its password, or delete it first");
                return Err(Error::new(Code::UserExists, message));
            }
            SecurityChange::AlterUser { name, upsert, delete, .. } => {
                self.alter_user(name, upsert, delete)?
            }
            SecurityChange::DeleteUser { name } => {
                *deleted = self.delete_user(name)?;
                true
            }
            SecurityChange::SetSuperUser { principal, is_super_user } => {
                self.set_super_user(principal, *is_super_user)
            }
            SecurityChange::CreateAcls(acls) => {
                acls.iter().filter(|acl| self.add_acl(Acl::clone(acl))).count() > 0
            }
            SecurityChange::DeleteAcls(filter) => {
                if self.acls(filter).nth(ACLS_PER_CHANGE_MAX).is_some() {
                    return Err(invalid(format!(
                        "the filter selects more than {ACLS_PER_CHANGE_MAX} ACLs; delete them with narrower \
                         filters"
                    )));
                }
                *deleted = self.delete_acls(filter);
                !deleted.is_empty()
            }
            SecurityChange::AlterQuota { entity, rates } => self.alter_quota(entity, rates),
        })
    }

    /// Checks the limits, and that an operator can still log in.
    pub(super) fn check_invariants(&self) -> Result<()> {
        let limits = [
            (self.users.len(), USERS_MAX, "users"),
            (self.super_users.len(), SUPER_USERS_MAX, "super users"),
            (self.acls.len(), ACLS_MAX, "ACLs"),
            (self.quotas.len(), QUOTAS_MAX, "entities with a quota"),
            (self.bytes, SECURITY_BYTES_MAX, "bytes of users, ACLs and quotas"),
        ];
        if let Some((_, max, what)) = limits.into_iter().find(|(count, max, _)| count > max) {
            let message = format!("a cluster stores at most {max} {what}; delete unused ones first");
            return Err(Error::new(Code::LimitReached, message));
        }
        if self.mode.is_none() {
            let has_only_quotas = self.users.len() + self.super_users.len() + self.acls.len() == 0;
            return if has_only_quotas { Ok(()) } else { Err(invalid("security is not initialized")) };
        }
        match self.super_users().any(|principal| self.user(name_of(principal)).is_some()) {
            true => Ok(()),
            false => Err(invalid(
                "the last super user with a password cannot be deleted or demoted; make another user a super \
                 user first",
            )),
        }
    }

    fn alter_user(
        &mut self,
        name: &str,
        upsert: &[ScramCredential],
        delete: &[ScramMechanism],
    ) -> Result<bool> {
        let old = self.take_user(name);
        let new = || User { name: name.to_owned(), id: self.version, credentials: Vec::new() };
        let mut user = old.as_deref().cloned().unwrap_or_else(new);
        if let Some(mechanism) = delete.iter().find(|mechanism| user.credential(**mechanism).is_none()) {
            return Err(Error::new(Code::UnknownUser, format!("user {name} has no {mechanism} credential")));
        }
        let is_replaced = |mechanism| upsert.iter().any(|new| new.mechanism == mechanism);
        user.credentials.retain(|old| !delete.contains(&old.mechanism) && !is_replaced(old.mechanism));
        user.credentials.extend_from_slice(upsert);
        user.credentials.sort_by_key(|credential| credential.mechanism);
        let is_changed = old.as_deref() != Some(&user);
        if user.credentials.is_empty() {
            self.set_super_user(&principal_of(name), false);
        } else {
            self.add_user(user);
        }
        Ok(is_changed)
    }

    /// Returns the deleted ACLs.
    fn delete_user(&mut self, name: &str) -> Result<Vec<Acl>> {
        if self.take_user(name).is_none() {
            let message = format!("user {name:.USER_NAME_BYTES_MAX$} does not exist; see `flumen user list`");
            return Err(Error::new(Code::UnknownUser, message));
        }
        let principal = principal_of(name);
        self.set_super_user(&principal, false);
        for entity in self.quotas.of_user(name) {
            self.set_rates(&entity, Rates::default());
        }
        let principal = Some(principal);
        let permission = Some(Permission::Allow);
        Ok(self.delete_acls(&AclFilter { principal, permission, ..AclFilter::default() }))
    }

    pub(super) fn add_user(&mut self, user: User) {
        self.bytes += user_bytes(&user);
        self.users.insert(user.name.clone(), Arc::new(user));
    }

    fn take_user(&mut self, name: &str) -> Option<Arc<User>> {
        self.users.remove(name).inspect(|user| self.bytes -= user_bytes(user))
    }

    pub(super) fn set_super_user(&mut self, principal: &str, is_super_user: bool) -> bool {
        if self.is_super_user(principal) == is_super_user {
            return false;
        }
        if is_super_user {
            self.super_users.insert(principal.to_owned(), ());
            self.bytes += super_user_bytes(principal);
        } else {
            self.super_users.remove(principal);
            self.bytes -= super_user_bytes(principal);
        }
        true
    }

    pub(super) fn add_acl(&mut self, acl: Acl) -> bool {
        let bytes = acl_bytes(&acl);
        let is_new = self.acls.insert(acl);
        self.bytes += if is_new { bytes } else { 0 };
        is_new
    }

    fn delete_acls(&mut self, filter: &AclFilter) -> Vec<Acl> {
        let selected: Vec<Acl> = self.acls(filter).cloned().collect();
        for acl in &selected {
            self.acls.remove(acl);
            self.bytes -= acl_bytes(acl);
        }
        selected
    }

    fn alter_quota(&mut self, entity: &QuotaEntity, changes: &[(QuotaKind, Option<u64>)]) -> bool {
        let old = self.quotas.get(entity).copied().unwrap_or_default();
        let mut rates = old;
        changes.iter().for_each(|(kind, rate)| rates.0[*kind as usize] = rate.unwrap_or(0));
        self.set_rates(entity, rates);
        rates != old
    }

    pub(super) fn set_rates(&mut self, entity: &QuotaEntity, rates: Rates) {
        if self.quotas.remove(entity).is_some() {
            self.bytes -= quota_bytes(entity);
        }
        if rates != Rates::default() {
            self.quotas.insert(entity.clone(), rates);
            self.bytes += quota_bytes(entity);
        }
    }
}
