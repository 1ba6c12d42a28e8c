//! Logins by Kerberos ticket.

use super::external::SuperUserList;
use super::{Expected, Progress, failed};
use crate::access::Access;
use crate::kerberos_rules::KerberosRules;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::security::principal_of;
use flumen_sasl::gssapi::{Exchange, TicketAcceptor, check_token};
use std::sync::Arc;

/// The settings that decide which tickets log in, and as whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosPolicy {
    /// The first component of the node's principals.
    pub service: String,
    /// The rules for user names.
    pub rules: KerberosRules,
    /// The principals that may become a super user, separated by commas.
    pub super_users: String,
}

impl Default for KerberosPolicy {
    fn default() -> KerberosPolicy {
        KerberosPolicy {
            service: "kafka".to_owned(),
            rules: KerberosRules::default(),
            super_users: String::new(),
        }
    }
}

/// The Kerberos logins of a node.
pub struct KerberosLogin {
    /// The library, with the node's keytab.
    pub acceptor: Arc<dyn TicketAcceptor>,
    /// The realm of the rule `DEFAULT`. Without one, that rule maps no principal: a keytab can have several
    /// realms.
    pub default_realm: Option<String>,
    /// The settings.
    pub policy: KerberosPolicy,
}

impl KerberosLogin {
    fn user_of(&self, exchange: &Exchange) -> Result<String> {
        let ticket = exchange.ticket();
        let realm = self.default_realm.as_deref().unwrap_or_default();
        self.policy.rules.apply(&ticket.client, realm).ok_or_else(|| {
            failed(&format!(
                "no rule maps {:.300?} to a user name, and the default realm is {realm:?}; add one to \
                 kerberos_principal_rules",
                ticket.client
            ))
        })
    }
}

fn login_of<B: IoBackend>(access: &Access<B>) -> Result<Arc<KerberosLogin>> {
    access.login_node()?.login.kerberos.clone().ok_or_else(|| access.unsupported_mechanism())
}

/// Handles the first token.
pub(super) async fn start<B: IoBackend>(access: &Access<B>, token: &[u8]) -> Result<Progress> {
    check_token(token)?;
    let login = login_of(access)?;
    let token = token.to_vec();
    let (exchange, challenge) =
        access.compute(move || Exchange::start(&*login.acceptor, &login.policy.service, &token)).await??;
    access.with_login(|session, _| session.login.user = Some(exchange.ticket().client.clone()))?;
    Ok(Progress::Challenge(challenge, Expected::Kerberos(Box::new(exchange))))
}

/// Handles a later token.
pub(super) async fn step<B: IoBackend>(
    access: &Access<B>,
    mut exchange: Box<Exchange>,
    token: &[u8],
) -> Result<Progress> {
    if let Some(challenge) = exchange.next_challenge() {
        return Ok(Progress::Challenge(challenge, Expected::Kerberos(exchange)));
    }
    let login = login_of(access)?;
    let user = login.user_of(&exchange)?;
    let client = exchange.ticket().client.clone();
    let principals = principal_of(&user);
    let token = token.to_vec();
    access.compute(move || exchange.finish(&token)).await??;

    // The rule DEFAULT would make any admin/HOST the super user `admin`.
    let list =
        SuperUserList { setting: "kerberos_super_users", names: &login.policy.super_users, separator: ',' };
    let user = access.with_login(|_, tables| list.admit(&client, principals, tables))??;
    Ok(Progress::Complete(Vec::new(), user.into_identity(None)))
}
