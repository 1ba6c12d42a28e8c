//! Administrative changes on behalf of a client, and their audit events.

use crate::access::Access;
use crate::resource::Resource;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_model::security::{
    Acl, Operation, QuotaEntity, QuotaName, ScramMechanism, SecurityMode, principal_of,
};
use flumen_model::{Code, Error, Result};
use flumen_rpc::{ChangeSecurity, Router, SecurityChanged};
use std::rc::Rc;

impl<B: IoBackend> Access<B> {
    /// Commits a change that the caller has authorized, audits it, and waits until this core has applied it.
    ///
    /// # Errors
    /// The change needs a super user or would lock the client out, or the controller rejects it or is
    /// unreachable.
    pub async fn change_security(
        &self,
        router: &Rc<Router<B>>,
        change: SecurityChange,
    ) -> Result<SecurityChanged> {
        self.check_privileged_change(&change)?;
        let events = audit_events(&change);
        let changed = router.call_controller(ChangeSecurity(change)).await?;
        events.iter().for_each(|(action, object)| self.audit(action, object));
        changed.deleted_acls.iter().for_each(|acl| self.audit("delete ACL", &describe_acl(acl)));
        router.catch_up(&self.shard).await;
        Ok(changed)
    }

    /// Keeps the right to alter the cluster from being a way to become a super user, and a super user from
    /// enforcing over a connection that would then be closed.
    fn check_privileged_change(&self, change: &SecurityChange) -> Result<()> {
        let is_super_user = self.is_super_user();
        let check = self.with_session(|session, tables| {
            let is_privileged = match change {
                SecurityChange::Init { .. }
                | SecurityChange::SetMode(_)
                | SecurityChange::SetSuperUser { .. } => true,
                SecurityChange::AlterUser { name, .. } | SecurityChange::DeleteUser { name } => {
                    tables.is_super_user(&principal_of(name))
                }
                SecurityChange::CreateAcls(_)
                | SecurityChange::DeleteAcls(_)
                | SecurityChange::AlterQuota { .. } => false,
            };
            if is_privileged && !is_super_user {
                session.audit_denial(Operation::All, Resource::Cluster, self.now());
                let message = "only a super user may change super users or the security mode; use the \
                    admin's credentials";
                return Err(Error::new(Code::ClusterAuthorizationFailed, message));
            }
            match (change, session.missing_requirement()) {
                (SecurityChange::SetMode(SecurityMode::Enforce), Some(refusal)) => {
                    let message = format!(
                        "failed to enforce security: this client {refusal}, so it would be locked out; use \
                         the admin's client settings"
                    );
                    Err(Error::new(Code::InvalidRequest, message))
                }
                _ => Ok(()),
            }
        });
        check.unwrap_or(Ok(()))
    }

    /// Writes a completed administrative change to the audit log, if the node runs with security.
    pub fn audit(&self, action: &str, object: &str) {
        if let Some(session) = self.session.borrow().as_ref() {
            session.audit_change(action, object, self.now());
        }
    }
}

/// The action and object of each event. They contain no credentials.
fn audit_events(change: &SecurityChange) -> Vec<(&'static str, String)> {
    match change {
        SecurityChange::Init { mode, .. } | SecurityChange::SetMode(mode) => {
            vec![("set security mode", mode.to_string())]
        }
        SecurityChange::AlterUser { name, upsert, delete, .. } => {
            let object = |mechanism: ScramMechanism| format!("{mechanism} of {name}");
            let set = upsert.iter().map(|credential| ("set credential", object(credential.mechanism)));
            set.chain(delete.iter().map(|mechanism| ("delete credential", object(*mechanism)))).collect()
        }
        SecurityChange::DeleteUser { name } => vec![("delete user", name.clone())],
        SecurityChange::SetSuperUser { principal, is_super_user } => {
            vec![(if *is_super_user { "add super user" } else { "remove super user" }, principal.clone())]
        }
        SecurityChange::CreateAcls(acls) => {
            acls.iter().map(|acl| ("create ACL", describe_acl(acl))).collect()
        }
        // Only the controller knows which ACLs the filter selects.
        SecurityChange::DeleteAcls(_) => Vec::new(),
        SecurityChange::AlterQuota { entity, rates } => {
            let entity = describe_entity(entity);
            let events = rates.iter().map(|(kind, rate)| match rate {
                Some(rate) => ("set quota", format!("{kind}={rate} for {entity}")),
                None => ("delete quota", format!("{kind} for {entity}")),
            });
            events.collect()
        }
    }
}

fn describe_acl(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!(
        "{permission} {operation} on {pattern_type} {resource_type} {resource_name} for {principal} from \
         {host}"
    )
}

fn describe_entity(entity: &QuotaEntity) -> String {
    let describe = |(kind, name): (&str, &Option<QuotaName>)| match name.as_ref()? {
        QuotaName::Default => Some(format!("the default {kind}")),
        QuotaName::Named(name) => Some(format!("{kind} {name}")),
    };
    let components = [("user", &entity.user), ("client id", &entity.client_id)];
    components.into_iter().filter_map(describe).collect::<Vec<_>>().join(" and ")
}
