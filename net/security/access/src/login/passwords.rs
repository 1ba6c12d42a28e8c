//! Logins by password: PLAIN, SCRAM, and HTTP Basic. An unknown user gets the same messages as a wrong
//! password.

use super::{Expected, Progress};
use crate::access::Access;
use crate::node::NodeSecurity;
use crate::session::{Identity, Proof};
use flumen_engine::security::{SecurityTables, User};
use flumen_io::IoBackend;
use flumen_model::security::{ScramCredential, ScramMechanism, principal_of};
use flumen_model::{Code, Error, Result};
use flumen_rpc::Router;
use flumen_sasl::Mechanism;
use flumen_sasl::plain::{PlainMessage, cache_tag, verify_password};
use flumen_sasl::scram::{ClientFirst, ServerExchange, decoy_credential};
use flumen_sasl::{NONCE_BYTES, invalid_credentials};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const CACHE_SLOTS: usize = 4096;

/// The keyed hashes of passwords that were verified, so that a client's later connections need no PBKDF2. A
/// hash covers the user's credentials, so it stops matching when they change. A concurrent write can only
/// cause a miss.
pub(super) struct PasswordCache(Box<[[AtomicU64; 2]]>);

impl Default for PasswordCache {
    fn default() -> PasswordCache {
        PasswordCache((0..CACHE_SLOTS).map(|_| Default::default()).collect())
    }
}

impl PasswordCache {
    /// A tag's slot, and the 128 bits that are stored in it.
    fn locate(&self, tag: &[u8; 32]) -> (&[AtomicU64; 2], [u64; 2]) {
        let word = |index: usize| u64::from_be_bytes(tag.as_chunks().0[index]);
        (&self.0[word(0) as usize % CACHE_SLOTS], [word(1), word(2)])
    }

    fn contains(&self, tag: &[u8; 32]) -> bool {
        let (slot, words) = self.locate(tag);
        slot.each_ref().map(|word| word.load(Relaxed)) == words
    }

    fn insert(&self, tag: &[u8; 32]) {
        let (slot, words) = self.locate(tag);
        slot.iter().zip(words).for_each(|(stored, word)| stored.store(word, Relaxed));
    }
}

/// A password and the credentials that it must match, which are empty for an unknown user.
struct PasswordCheck {
    credentials: Vec<ScramCredential>,
    password: Vec<u8>,
    tag: [u8; 32],
}

impl PasswordCheck {
    fn new(tables: &SecurityTables, user: &str, password: &[u8]) -> PasswordCheck {
        let credentials = tables.user(user).map(|user| user.credentials.clone()).unwrap_or_default();
        PasswordCheck {
            tag: cache_tag(tables.secret(), &credentials, password),
            credentials,
            password: password.into(),
        }
    }

    fn is_cached(&self, node: &NodeSecurity) -> bool {
        node.logins.passwords.contains(&self.tag)
    }

    /// Takes milliseconds, unless the password is cached.
    fn run(&self, node: &NodeSecurity) -> bool {
        let is_valid = self.is_cached(node) || verify_password(&self.credentials, &self.password);
        if is_valid {
            node.logins.passwords.insert(&self.tag);
        }
        is_valid
    }
}

impl NodeSecurity {
    /// Verifies a password and returns the principal. This blocks for milliseconds, so never call it on a
    /// core.
    ///
    /// # Errors
    /// `AuthenticationFailed`, or `NotReady` before the cluster has its first user.
    pub fn verify_password(&self, tables: &SecurityTables, user: &str, password: &[u8]) -> Result<String> {
        let is_password = |mechanism: &Mechanism| matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_));
        if !Mechanism::ALL
            .into_iter()
            .filter(is_password)
            .any(|mechanism| self.login.policy.allows(mechanism.name()))
        {
            return Err(super::failed(
                "passwords are not among the login_methods; use a certificate or a token",
            ));
        }
        check_initialized(tables)?;
        let is_valid = PasswordCheck::new(tables, user, password).run(self);
        is_valid.then(|| principal_of(user)).ok_or_else(invalid_credentials)
    }
}

/// Clients retry after this error, but not after a refusal.
fn check_initialized(tables: &SecurityTables) -> Result<()> {
    let message =
        "failed to check the login: this node has not received the cluster's users yet; retry later";
    tables.mode().map(drop).ok_or_else(|| Error::new(Code::NotReady, message))
}

fn identity_of(user: &User) -> Identity {
    Identity {
        principals: principal_of(&user.name),
        proof: Proof::Password { user_id: user.id },
        expires: None,
    }
}

impl<B: IoBackend> Access<B> {
    pub(super) async fn check_plain(&self, router: &Rc<Router<B>>, message: &[u8]) -> Result<Progress> {
        let PlainMessage { user, password } = PlainMessage::parse(message)?;
        let prepare = || {
            self.with_login(|session, tables| {
                session.login.user = tables.user(user).map(|user| user.name.clone());
                (PasswordCheck::new(tables, user, password), tables.user(user).map(identity_of))
            })
        };
        let (check, mut identity) = prepare()?;
        let tag = check.tag;
        if !self.run_check(check).await? {
            // Also for a known user, whose password may just have changed.
            self.catch_up(router).await;
            self.with_login(|_, tables| check_initialized(tables))??;
            let (check, current) = prepare()?;
            let is_valid = check.tag != tag && self.run_check(check).await?;
            identity = current.filter(|_| is_valid);
        }
        Ok(Progress::Complete(Vec::new(), identity.ok_or_else(invalid_credentials)?))
    }

    async fn run_check(&self, check: PasswordCheck) -> Result<bool> {
        let node = self.login_node()?;
        Ok(check.is_cached(&node) || self.compute(move || check.run(&node)).await?)
    }

    pub(super) async fn start_scram(
        &self,
        router: &Rc<Router<B>>,
        mechanism: ScramMechanism,
        message: &[u8],
    ) -> Result<Progress> {
        let first = ClientFirst::parse(message)?;
        let find = |tables: &SecurityTables| {
            tables
                .user(&first.user)?
                .credentials
                .iter()
                .find(|credential| credential.mechanism == mechanism)
                .cloned()
        };
        if self.with_login(|_, tables| find(tables).is_none())? {
            self.catch_up(router).await;
        }
        let credential = self.with_login(|session, tables| {
            session.login.user = tables.user(&first.user).map(|user| user.name.clone());
            // Computed for every user, so that it adds no time for an unknown one.
            let decoy = decoy_credential(mechanism, tables.secret(), &first.user);
            check_initialized(tables).map(|()| find(tables).unwrap_or(decoy))
        })??;
        let mut nonce = [0; NONCE_BYTES];
        nonce.as_chunks_mut().0.fill_with(|| self.shard.backend().entropy().to_be_bytes());
        let (exchange, challenge) = ServerExchange::start(&first, credential, nonce);
        Ok(Progress::Challenge(challenge, Expected::ScramProof(Box::new(exchange))))
    }

    pub(super) fn check_scram_proof(&self, exchange: ServerExchange, message: &[u8]) -> Result<Progress> {
        // The password may have changed since the first message.
        let identity = self.with_login(|session, tables| {
            let user = tables.user(session.login.user.as_deref()?)?;
            user.credentials.contains(exchange.credential()).then(|| identity_of(user))
        })?;
        Ok(Progress::Complete(exchange.finish(message)?, identity.ok_or_else(invalid_credentials)?))
    }
}
