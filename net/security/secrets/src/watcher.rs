//! The thread that reloads a node's security files, and reports their state to the health checks.

use super::certificates::Reloader;
use super::peer_secrets::SecretFiles;
use super::{Security, read_verifiers};
use crate::file_names::ADMIN_VERIFIERS;
use crate::oauth::KeyStatus;
use flumen_access::SecurityHealth;
use flumen_io::system_time as now;
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_tls::format_time;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Short, so that a restart check right after a renewal judges the new files.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The log and the health checks warn from this long before a certificate expires.
pub(super) const EXPIRY_WARNING_MS: i64 = 30 * DAY.as_millis() as i64;
/// Stored keys must stay usable for this long, which covers a restart.
const RESTART_MS: i64 = 3_600_000;

/// Reloads the files of a [`Security`].
pub struct Watcher {
    security: Arc<Security>,
    reloader: Reloader,
    secrets_error: Option<Error>,
    secret_rotation: Option<&'static str>,
}

impl Watcher {
    /// Reloads on a new thread, periodically and whenever `requested` is set, until the process exits.
    pub fn start(security: &Arc<Security>, requested: Arc<AtomicBool>) -> Result<()> {
        let reloader = Reloader::new(security.certificates.clone());
        let watcher =
            Watcher { security: security.clone(), reloader, secrets_error: None, secret_rotation: None };
        security.certificates.warn_of_expiry();
        let thread = std::thread::Builder::new().name("certificates".to_owned());
        thread.spawn(move || watcher.run(&requested)).map(drop).map_err(|error| {
            Error::new(
                Code::LimitReached,
                format!("failed to start the thread that reloads certificates: {error}"),
            )
        })
    }

    fn run(mut self, requested: &AtomicBool) {
        let mut next_comparison = Instant::now();
        let mut warned = Instant::now();
        loop {
            let is_requested = requested.swap(false, Ordering::AcqRel);
            if is_requested || Instant::now() >= next_comparison {
                self.reloader.reload(is_requested);
                let error = self.reload_secrets().err();
                if let Some(error) = error.as_ref().filter(|_| error != self.secrets_error) {
                    tracing::error!(%error, "failed to reload a secret; the previous one stays in use");
                }
                self.secrets_error = error;
                next_comparison = Instant::now() + COMPARE_INTERVAL;
            }
            if warned.elapsed() >= DAY {
                self.security.certificates.warn_of_expiry();
                warned = Instant::now();
            }
            self.security.config.node.health.store(Arc::new(self.health(now())));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn reload_secrets(&mut self) -> Result<()> {
        let secrets = SecretFiles::read(&self.security.folder)?;
        self.secret_rotation = secrets.rotation_step();
        if secrets.apply(&self.security.config) {
            tracing::info!(rotation = self.secret_rotation, "reloaded the peer secret");
        }
        // Only a start uses them.
        read_verifiers(&self.security.folder.join(ADMIN_VERIFIERS)).map(drop)
    }

    fn health(&self, now: UnixMillis) -> SecurityHealth {
        let errors = self.reloader.error().into_iter().chain(&self.secrets_error);
        let restart_blockers = errors.map(|error| format!("would not start again: {error}")).collect();
        let mut health = SecurityHealth {
            restart_blockers,
            secret_rotation: self.secret_rotation,
            settings: self.security.settings.clone(),
            ..SecurityHealth::default()
        };
        let tls = self.security.certificates.tls();
        judge_expiry(&mut health, "certificate", tls.certificate().not_after, now);
        judge_expiry(&mut health, "CA certificate", tls.ca_expiry(), now);
        health.warnings.extend(tls.crl_expiry().filter(|expiry| *expiry < now).map(|expiry| {
            format!(
                "has a revocation list that was due for an update on {}: download the current one",
                format_time(expiry)
            )
        }));
        self.security.oauth.iter().for_each(|keys| judge_keys(&mut health, &keys.status(), now));
        self.security.keytab.iter().for_each(|keytab| keytab.judge(&mut health));
        health
    }
}

fn judge_expiry(health: &mut SecurityHealth, object: &str, expiry: UnixMillis, now: UnixMillis) {
    if expiry < now {
        health.problems.push(format!("has a {object} that expired on {}: renew it", format_time(expiry)));
        health.restart_blockers.push(format!("would not start again with its expired {object}"));
    } else if expiry.0 - now.0 < EXPIRY_WARNING_MS {
        health.warnings.push(format!("has a {object} that expires on {}: renew it", format_time(expiry)));
    }
}

fn judge_keys(health: &mut SecurityHealth, keys: &KeyStatus, now: UnixMillis) {
    match (keys.loaded, &keys.error) {
        (None, error) => {
            let cause = error.as_ref().map_or("it is downloading them", |error| &error.message);
            health
                .problems
                .push(format!("lacks the identity provider's keys, so no token can log in: {cause}"));
        }
        (Some(_), None) => {}
        (Some(loaded), Some(error)) if keys.stored_until >= Some(UnixMillis(now.0 + RESTART_MS)) => {
            health
                .warnings
                .push(format!("uses the identity provider's keys of {}: {error}", format_time(loaded)));
        }
        (Some(_), Some(error)) => {
            health
                .restart_blockers
                .push(format!("would lose the identity provider's keys in a restart: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(judge: impl FnOnce(&mut SecurityHealth)) -> [usize; 3] {
        let mut health = SecurityHealth::default();
        judge(&mut health);
        [health.problems.len(), health.restart_blockers.len(), health.warnings.len()]
    }

    #[test]
    fn an_expiry_is_a_warning_before_and_forbids_a_restart_after() {
        let at = |ms| counts(|health| judge_expiry(health, "certificate", UnixMillis(ms), UnixMillis(0)));
        assert_eq!([EXPIRY_WARNING_MS, 1, -1].map(at), [[0, 0, 0], [0, 0, 1], [1, 1, 0]]);
    }

    #[test]
    fn an_outage_of_the_provider_forbids_a_restart_unless_the_keys_are_stored() {
        let with = |(loaded, stored): (Option<i64>, Option<i64>)| {
            let error = Some(Error::new(Code::Timeout, "down"));
            let keys =
                KeyStatus { loaded: loaded.map(UnixMillis), stored_until: stored.map(UnixMillis), error };
            counts(|health| judge_keys(health, &keys, UnixMillis(0)))
        };
        let cases = [(None, None), (Some(0), None), (Some(0), Some(1)), (Some(0), Some(RESTART_MS))];
        assert_eq!(cases.map(with), [[1, 0, 0], [0, 1, 0], [0, 1, 0], [0, 0, 1]]);
    }
}
