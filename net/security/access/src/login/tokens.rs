//! Logins by token: OAUTHBEARER, HTTP Bearer, and LOCAL-TOKEN.

use super::external::{ExternalUser, SuperUserList};
use super::{Progress, failed};
use crate::access::Access;
use crate::node::NodeSecurity;
use crate::session::{Identity, Proof};
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::with_groups;
use flumen_io::IoBackend;
use flumen_model::security::principal_of;
use flumen_model::{Result, UnixMillis};
use flumen_sasl::bearer::BearerMessage;
use flumen_sasl::{Mechanism, OAuthVerifier, TokenError, VerifiedToken, is_same_token};
use std::sync::Arc;
use std::time::Duration;

/// These principals are not of the type `User`, so no user, token or certificate can have them.
const LOCAL_PRINCIPAL: &str = "Node:local-admin";
const PROBE_PRINCIPAL: &str = "Node:probe";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl NodeSecurity {
    /// The user of a verified token.
    ///
    /// # Errors
    /// `AuthenticationFailed` for a super user that `oauth_super_users` does not list.
    pub fn token_user(&self, token: &VerifiedToken, tables: &SecurityTables) -> Result<ExternalUser> {
        let list = SuperUserList {
            setting: "oauth_super_users",
            names: &self.login.oauth_super_users,
            separator: ',',
        };
        list.admit(&token.name, with_groups(principal_of(&token.user), &token.groups), tables)
    }

    /// The verifier of bearer tokens.
    ///
    /// # Errors
    /// `AuthenticationFailed` if the node accepts none.
    pub fn verifier(&self) -> Result<&Arc<OAuthVerifier>> {
        let disabled = || failed("bearer tokens are not enabled; use a password, or set oauth_jwks");
        self.login
            .oauth
            .as_ref()
            .filter(|_| self.login.policy.allows(Mechanism::OAuthBearer.name()))
            .ok_or_else(disabled)
    }
}

impl<B: IoBackend> Access<B> {
    pub(super) async fn check_bearer_token(&self, message: &[u8]) -> Result<Progress> {
        let message = BearerMessage::parse(message)?;
        let node = self.login_node()?;
        let verifier = node.verifier()?;
        let refresh = verifier.next_refresh();
        let refreshes = verifier.refreshes();
        let started = self.now();
        let verify = || {
            let verifier = verifier.clone();
            let token = message.token.to_owned();
            let now = UnixMillis(self.shard.backend().wall_ms());
            self.compute(move || verifier.verify_after(refresh, &token, now))
        };
        let mut result = verify().await?;
        if result == Err(TokenError::NoKeys) {
            while verifier.refreshes() < refresh && self.now().since(started) < self.login_wait_max() {
                self.shard.backend().sleep(POLL_INTERVAL).await;
            }
            if verifier.refreshes() != refreshes {
                result = verify().await?;
            }
        }
        let token = result.map_err(TokenError::into_error)?;
        self.with_login(|session, _| session.login.user = Some(token.user.clone()))?;
        message.check_user(&token.name)?;
        let user = self.with_login(|_, tables| node.token_user(&token, tables))??;
        Ok(Progress::Complete(Vec::new(), user.into_identity(Some(self.now().plus(token.lifetime)))))
    }

    pub(super) fn check_local_token(&self, message: &[u8]) -> Result<Progress> {
        let (principal, proof) = self.with_login(|session, _| {
            let config = &session.node.login;
            let host = session.host();
            let is_local =
                host.is_loopback() || config.local_addresses.iter().any(|own| own.to_canonical() == host);
            let matches = |token: &String| !token.is_empty() && is_same_token(token.as_bytes(), message);
            if is_local && config.local_token.iter().any(matches) {
                Ok((LOCAL_PRINCIPAL, Proof::LocalToken))
            } else if session.is_tls && config.probe_tokens.load().iter().any(matches) {
                Ok((PROBE_PRINCIPAL, Proof::ProbeToken))
            } else {
                Err(failed(
                    "the local token is not valid here; use `local-admin` of this node's data directory, on \
                     its machine",
                ))
            }
        })??;
        Ok(Progress::Complete(
            Vec::new(),
            Identity { principals: principal.to_owned(), proof, expires: None },
        ))
    }
}
