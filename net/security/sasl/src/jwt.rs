//! The verification of JSON Web Tokens (RFC 7519) from one identity provider.

mod claims;
mod keys;
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use keys::KeySet;

use crate::failed;
use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flumen_model::{Code, Error, UnixMillis};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The maximum size of a token.
const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// Verifies tokens against the provider's current keys. All cores share it, and another thread supplies the
/// keys.
#[derive(Debug)]
pub struct OAuthVerifier {
    issuer: String,
    audience: String,
    principal_claim: String,
    user_prefix: String,
    groups_claim: String,
    keys: ArcSwap<KeySet>,
    is_refresh_requested: AtomicBool,
    /// The numbers of the last refresh that began, that ended, and that succeeded.
    begun: AtomicU64,
    finished: AtomicU64,
    succeeded: AtomicU64,
}

/// The result of a successful verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The value of the principal claim.
    pub name: String,
    /// The value of the principal claim, with the prefix.
    pub user: String,
    /// The values of the groups claim.
    pub groups: Vec<String>,
    /// The time until the token expires. After that, the rest of the allowed clock skew.
    pub lifetime: Duration,
}

/// The reason why a token was not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenError {
    /// The provider's current keys have not been loaded yet. A refresh has been requested.
    NoKeys,
    /// No key verifies the signature. The provider may have rotated its keys, so a refresh has been
    /// requested.
    UnknownKey,
    /// The token is invalid whatever the keys are. The text gives the cause and the remedy.
    Invalid(String),
}

impl TokenError {
    /// The error for the client. A `From` implementation would break type inference for `?` in programs that
    /// link the client crate.
    pub fn into_error(self) -> Error {
        match self {
            TokenError::NoKeys => Error::new(
                Code::NotReady,
                "failed to verify the token: this node lacks the identity provider's current keys; retry, \
                 and see the node's log",
            ),
            TokenError::UnknownKey => failed(
                "no key of the identity provider verifies the token's signature; check where the token is \
                 from",
            ),
            TokenError::Invalid(cause) => failed(&cause),
        }
    }
}

fn invalid(cause: &str) -> TokenError {
    TokenError::Invalid(cause.to_owned())
}

fn not_a_jwt<E>(_: E) -> TokenError {
    invalid("the token is not a signed JWT; request a JWT access token from the identity provider")
}

/// Keys and key URLs in a header are never used. The library's header cannot hold an unsupported algorithm, and
/// its `decode` reads the system's clock, so it only checks the signature.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl OAuthVerifier {
    /// Creates a verifier without keys. `principal_claim` names the claim that holds the user name, usually
    /// `sub`. `audience` may be a list, separated by commas.
    pub fn new(issuer: &str, audience: &str, principal_claim: &str) -> OAuthVerifier {
        OAuthVerifier {
            issuer: issuer.to_owned(),
            audience: audience.to_owned(),
            principal_claim: principal_claim.to_owned(),
            keys: ArcSwap::default(),
            is_refresh_requested: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            finished: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            user_prefix: String::new(),
            groups_claim: String::new(),
        }
    }

    /// Puts a prefix before every user name, to keep those of tokens apart from local users.
    #[must_use]
    pub fn with_user_prefix(self, prefix: &str) -> OAuthVerifier {
        OAuthVerifier { user_prefix: prefix.to_owned(), ..self }
    }

    /// Reads the user's groups from a claim, or from a path such as `realm_access.roles`. An empty name reads
    /// none.
    #[must_use]
    pub fn with_groups_claim(self, claim: &str) -> OAuthVerifier {
        OAuthVerifier { groups_claim: claim.to_owned(), ..self }
    }

    /// Verifies a token's signature, and then its claims. This may take a millisecond.
    pub fn verify(&self, token: &str, now: UnixMillis) -> Result<VerifiedToken, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(invalid("the token is larger than 64 KiB; put fewer claims in it"));
        }
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(not_a_jwt);
        let (signed, signature) = token.rsplit_once('.').ok_or(()).map_err(not_a_jwt)?;
        let (header, payload) = signed.split_once('.').ok_or(()).map_err(not_a_jwt)?;
        let header: Header = serde_json::from_slice(&decode(header)?).map_err(not_a_jwt)?;
        let payload = decode(payload)?;
        let signature = decode(signature)?;
        let algorithm = header.alg.parse().ok().filter(keys::is_asymmetric).ok_or_else(|| {
            invalid(
                "the token is unsigned or its algorithm is not supported; have it signed with RS256 or ES256",
            )
        })?;
        if header.crit.is_some() {
            return Err(invalid("the token's header has critical extensions, which are not supported"));
        }
        let keys = self.keys.load();
        if !keys.verifies(header.kid.as_deref(), algorithm, signed.as_bytes(), signature) {
            // Also for a known key id, because some providers keep the id when they replace a key.
            self.is_refresh_requested.store(true, Ordering::Relaxed);
            return Err(if keys.is_empty() { TokenError::NoKeys } else { TokenError::UnknownKey });
        }
        self.check_claims(&payload, now)
    }

    /// Whether a token has needed an unknown key since the last call. The source of the keys polls this.
    pub fn take_refresh_request(&self) -> bool {
        self.is_refresh_requested.swap(false, Ordering::Relaxed)
    }

    /// Marks the start of a refresh, before the keys are read.
    pub fn begin_refresh(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
    }

    /// Ends a refresh. After a failed one, pass `None` to keep the previous keys.
    pub fn finish_refresh(&self, keys: Option<KeySet>) {
        let number = self.begun.load(Ordering::SeqCst);
        if let Some(keys) = keys {
            self.keys.store(Arc::new(keys));
            self.succeeded.store(number, Ordering::SeqCst);
        }
        self.finished.store(number, Ordering::SeqCst);
    }

    /// The number of finished refreshes, including failed ones.
    pub fn refreshes(&self) -> u64 {
        self.finished.load(Ordering::SeqCst)
    }

    /// The number of the first refresh that can be sure to find the key of a token that arrives now.
    pub fn next_refresh(&self) -> u64 {
        self.begun.load(Ordering::SeqCst) + 1
    }

    /// Like [`OAuthVerifier::verify`], but an unknown key is `NoKeys` until that refresh or a later one has
    /// succeeded. Clients take any other refusal as final.
    pub fn verify_after(
        &self,
        refresh: u64,
        token: &str,
        now: UnixMillis,
    ) -> Result<VerifiedToken, TokenError> {
        let is_current = self.succeeded.load(Ordering::SeqCst) >= refresh;
        self.verify(token, now).map_err(|error| match error {
            TokenError::UnknownKey if !is_current => TokenError::NoKeys,
            error => error,
        })
    }
}
