//! The thread that keeps the identity provider's keys up to date for OAUTHBEARER logins. The node does not
//! wait for it, and a failed refresh keeps the previous keys, so an outage of the provider does not affect
//! the node.

mod source;
mod store;
#[cfg(test)]
mod tests;

use flumen_config::OAuthSettings;
use flumen_io::system_time as now;
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_sasl::{KeySet, OAuthVerifier};
use source::Source;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use store::KeyStore;

const URL_REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The interval for a file, and after a failure.
const SHORT_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Any client can request a refresh with a made-up token, and must not be able to flood the provider.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How often the thread checks for a requested refresh. The cores only set a flag.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The keys of an identity provider.
pub struct ProviderKeys {
    /// Verifies tokens with these keys.
    pub verifier: Arc<OAuthVerifier>,
    source: Source,
    store: KeyStore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    status: KeyStatus,
    /// A download that is not stored yet.
    unstored: Option<Vec<u8>>,
    may_store: bool,
}

/// The state of the keys, for health checks and metrics.
#[derive(Clone, Default)]
pub struct KeyStatus {
    /// When the keys in use were loaded from their source; `None` without keys.
    pub loaded: Option<UnixMillis>,
    /// Until when a start would use the stored keys.
    pub(crate) stored_until: Option<UnixMillis>,
    /// Why the last refresh failed.
    pub error: Option<Error>,
}

impl ProviderKeys {
    /// Starts the thread, which ends when the result is dropped. A file is read at once, and an invalid file
    /// or URL is an error.
    pub fn start(settings: &OAuthSettings) -> Result<Arc<ProviderKeys>> {
        let keys = Arc::new(ProviderKeys::new(settings)?);
        let weak = Arc::downgrade(&keys);
        std::thread::Builder::new()
            .name("jwks".to_owned())
            .spawn(move || Refresher::default().run(&weak))
            .map_err(|error| invalid(format!("failed to start the thread that loads the JWKS: {error}")))?;
        Ok(keys)
    }

    fn new(settings: &OAuthSettings) -> Result<ProviderKeys> {
        let verifier = OAuthVerifier::new(&settings.issuer, &settings.audience, &settings.principal_claim)
            .with_user_prefix(&settings.principal_prefix)
            .with_groups_claim(&settings.groups_claim);
        let source = Source::new(&settings.jwks, settings.ca.as_deref())?;
        let store = KeyStore::new(&settings.data, &settings.jwks);
        let mut state = State::default();
        if source.is_file() {
            verifier.finish_refresh(Some(source.load()?.0));
            state.status.loaded = Some(now());
        } else if let Some((keys, loaded)) = store.read(now()) {
            verifier.finish_refresh(Some(keys));
            state.status.loaded = Some(loaded);
            state.status.stored_until = Some(UnixMillis(loaded.0 + store::AGE_MS_MAX));
        }
        Ok(ProviderKeys { verifier: Arc::new(verifier), source, store, state: Mutex::new(state) })
    }

    /// The result of the last refresh.
    pub fn status(&self) -> KeyStatus {
        self.state().status.clone()
    }

    /// Stores the keys from now on. The node must hold the lock of its data directory.
    pub(crate) fn start_storing(&self) {
        self.state().may_store = true;
        self.store_download();
    }

    fn refresh(&self) -> Result<KeySet> {
        self.verifier.begin_refresh();
        let result = self.source.load().map(|(keys, document)| {
            let mut state = self.state();
            state.status.loaded = Some(now());
            state.unstored = (!self.source.is_file()).then_some(document);
            keys
        });
        self.state().status.error = result.clone().err();
        self.verifier.finish_refresh(result.clone().ok());
        self.store_download();
        result
    }

    fn store_download(&self) {
        let may_store = self.state().may_store;
        // The lock is not held during the write, so that a slow disk delays no health check.
        let Some(document) = self.state().unstored.take_if(|_| may_store) else { return };
        let Some(loaded) = self.status().loaded else { return };
        match self.store.write(&document, loaded) {
            Ok(()) => self.state().status.stored_until = Some(UnixMillis(loaded.0 + store::AGE_MS_MAX)),
            Err(error) => {
                tracing::warn!(%error, "failed to store the identity provider's keys in the data directory")
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}

/// The schedule of the refreshes.
#[derive(Default)]
struct Refresher {
    /// The end and the result of the last attempt.
    last: Option<(Instant, Result<KeySet>)>,
}

impl Refresher {
    fn run(mut self, keys: &Weak<ProviderKeys>) {
        while let Some(keys) = keys.upgrade() {
            self.refresh_if_due(&keys, Instant::now);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn refresh_if_due(&mut self, keys: &ProviderKeys, now: impl Fn() -> Instant) {
        if let Some((at, result)) = &self.last {
            let is_file = keys.source.is_file();
            let elapsed = now().duration_since(*at);
            let interval =
                if is_file || result.is_err() { SHORT_REFRESH_INTERVAL } else { URL_REFRESH_INTERVAL };
            if (!is_file && elapsed < REFRESH_INTERVAL_MIN)
                || (!keys.verifier.take_refresh_request() && elapsed < interval)
            {
                return;
            }
        }
        let result = keys.refresh();
        if self.last.as_ref().is_none_or(|(_, last)| *last != result) {
            match &result {
                Ok(loaded) => {
                    tracing::info!(
                        jwks = %keys.source,
                        keys = loaded.len(),
                        "loaded the identity provider's keys"
                    )
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to refresh the identity provider's keys; retrying")
                }
            }
        }
        self.last = Some((now(), result));
    }
}
