//! The thread that keeps the identity provider's keys up to date for OAUTHBEARER logins. The node does not wait for it,
//! and a failed refresh keeps the previous keys, so an outage of the provider does not affect the node.

mod source;
#[cfg(test)]
mod tests;

use flumen_model::{Code, Error, Result};
use flumen_sasl::{KeySet, OAuthVerifier};
use source::Source;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const URL_REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The interval for a file, and after a failure.
const SHORT_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Any client can request a refresh with a made-up token, and must not be able to flood the provider.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How often the thread checks for a requested refresh. The cores only set a flag.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The `oauth_` settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct OAuthSettings {
    /// A path, an `https` URL, or an `http` URL on loopback.
    pub jwks: String,
    pub issuer: String,
    pub audience: String,
    /// The CA of an `https` URL, instead of the system's.
    pub ca: Option<PathBuf>,
    /// The claim that holds the user name.
    pub principal_claim: String,
    pub principal_prefix: String,
    pub groups_claim: String,
}

/// Starts the thread, which ends when the verifier is dropped. A file is read at once,
/// and an invalid file or URL is an error.
pub(crate) fn start(settings: &OAuthSettings) -> Result<Arc<OAuthVerifier>> {
    let OAuthSettings { jwks, issuer, audience, ca, principal_claim, principal_prefix, groups_claim } =
        settings;
    let verifier = Arc::new(
        OAuthVerifier::new(issuer, audience, principal_claim)
            .with_user_prefix(principal_prefix)
            .with_groups_claim(groups_claim),
    );
    let source = Source::new(jwks, ca.as_deref())?;
    if source.is_file() {
        verifier.finish_refresh(Some(source.load()?));
    }
    let refresher = Refresher::new(source, Arc::downgrade(&verifier));
    std::thread::Builder::new()
        .name("jwks".to_owned())
        .spawn(move || refresher.run())
        .map_err(|error| invalid(format!("failed to start the thread that loads the JWKS: {error}")))?;
    Ok(verifier)
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}

struct Refresher {
    source: Source,
    verifier: Weak<OAuthVerifier>,
    /// The end and the result of the last attempt.
    last: Option<(Instant, Result<KeySet>)>,
}

impl Refresher {
    fn new(source: Source, verifier: Weak<OAuthVerifier>) -> Refresher {
        Refresher { source, verifier, last: None }
    }

    fn run(mut self) {
        while let Some(verifier) = self.verifier.upgrade() {
            self.refresh_if_due(&verifier, Instant::now);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn refresh_if_due(&mut self, verifier: &OAuthVerifier, now: impl Fn() -> Instant) {
        if let Some((at, result)) = &self.last {
            let is_short = self.source.is_file() || result.is_err();
            let interval = if is_short { SHORT_REFRESH_INTERVAL } else { URL_REFRESH_INTERVAL };
            let elapsed = now().duration_since(*at);
            if elapsed < REFRESH_INTERVAL_MIN || (!verifier.take_refresh_request() && elapsed < interval) {
                return;
            }
        }
        verifier.begin_refresh();
        let result = self.source.load();
        if self.last.as_ref().is_none_or(|(_, last)| *last != result) {
            match &result {
                Ok(keys) => {
                    tracing::info!(jwks = %self.source, keys = keys.len(), "loaded the identity provider's keys")
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to refresh the identity provider's keys; retrying")
                }
            }
        }
        verifier.finish_refresh(result.clone().ok());
        self.last = Some((now(), result));
    }
}
