//! A node's keytab: its use for logins, and its part of the health checks.

use arc_swap::ArcSwapOption;
use flumen_access::{KerberosLogin, SecurityHealth};
use flumen_config::Config;
use flumen_kerberos::Keytab;
use flumen_model::{Error, Result};
use flumen_sasl::gssapi::{Ticket, TicketAcceptor};
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const KEYTAB_BYTES_MAX: u64 = 4 << 20;
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(600);

/// Remembers its last refusal, because only a login shows an outdated key, a wrong clock or a broken replay cache.
struct WatchedKeytab {
    keytab: Keytab,
    refusal: ArcSwapOption<(Instant, Error)>,
}

impl TicketAcceptor for WatchedKeytab {
    fn accept(&self, token: &[u8]) -> Result<Ticket> {
        self.keytab
            .accept(token)
            .inspect_err(|error| self.refusal.store(Some(Arc::new((Instant::now(), error.clone())))))
    }
}

pub(crate) struct KeytabFile {
    path: PathBuf,
    watched: Arc<WatchedKeytab>,
    /// The advertised hosts of the listeners that offer GSSAPI.
    hosts: Vec<String>,
    pub(crate) login: Arc<KerberosLogin>,
}

impl KeytabFile {
    pub(crate) fn open(config: &Config) -> Result<Option<KeytabFile>> {
        let Some(path) = &config.kerberos_keytab else { return Ok(None) };
        let runtime =
            std::env::var_os("RUNTIME_DIRECTORY").and_then(|all| std::env::split_paths(&all).next());
        let keytab = Keytab::open(path, runtime.map(|folder| folder.join("kerberos-replays")).as_deref())?;
        super::warn_if_public(path);
        let watched = Arc::new(WatchedKeytab { keytab, refusal: ArcSwapOption::empty() });
        let login = KerberosLogin {
            default_realm: watched.keytab.default_realm(),
            acceptor: watched.clone(),
            policy: config.kerberos.clone(),
        };
        let file = KeytabFile {
            path: path.clone(),
            watched,
            hosts: config.kerberos_hosts(),
            login: Arc::new(login),
        };
        file.hosts_without_key().map_err(super::invalid)?;
        Ok(Some(file))
    }

    pub(crate) fn judge(&self, health: &mut SecurityHealth) {
        if let Some((time, error)) = self.watched.refusal.load().as_deref()
            && time.elapsed() < REFUSAL_SHOWN_FOR
        {
            health.warnings.push(format!("has refused a ticket within ten minutes: {error}"));
        }
        let service = &self.login.policy.service;
        match self.hosts_without_key() {
            Ok(hosts) => health.warnings.extend(hosts.iter().map(|host| {
                format!("has no key for {service}/{host} in its keytab: add it, or change kafka_advertised")
            })),
            Err(cause) => {
                health.problems.push(format!("accepts no Kerberos login: {cause}"));
                health.restart_blockers.push("would not start again without its keytab".to_owned());
            }
        }
    }

    /// The error says why no login can succeed.
    fn hosts_without_key(&self) -> std::result::Result<Vec<&String>, String> {
        let name = self.path.display();
        let service = self.login.policy.service.as_str();
        let mut keytab = Vec::new();
        std::fs::File::open(&self.path)
            .and_then(|file| file.take(KEYTAB_BYTES_MAX).read_to_end(&mut keytab))
            .map_err(|error| format!("failed to read {name}: {error}; let the node's user read it"))?;
        if let Some(cause) = self.watched.keytab.problem() {
            return Err(format!("failed to use {name}: {cause}; check that file and krb5.conf"));
        }
        if !has_components(&keytab, &[service]) {
            return Err(format!("{name} has no key for {service}/HOST; add one, or set kerberos_service"));
        }
        Ok(self
            .hosts
            .iter()
            .filter(|host| !has_components(&keytab, &[service, &host.to_lowercase()]))
            .collect())
    }
}

/// A keytab stores each component of a principal after its length, and zeroes a deleted entry.
fn has_components(keytab: &[u8], components: &[&str]) -> bool {
    let encoded = Vec::from_iter(
        components.iter().flat_map(|one| (one.len() as u16).to_be_bytes().into_iter().chain(one.bytes())),
    );
    keytab.windows(encoded.len()).any(|window| window == encoded)
}
