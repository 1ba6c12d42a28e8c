//! A node's keytab: its use for logins, and its part of the health checks.

use arc_swap::ArcSwapOption;
use flumen_access::{KerberosLogin, SecurityHealth};
use flumen_config::Config;
use flumen_kerberos::Keytab;
use flumen_model::{Error, Result};
use flumen_sasl::gssapi::{Ticket, TicketAcceptor};
use rustix::fs::{Access, access};
use std::env::{split_paths, var_os};
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const KEYTAB_BYTES_MAX: u64 = 4 << 20;
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(600);

/// Remembers its last refusal, because only a login shows an outdated key, a wrong clock or a full replay
/// cache.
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
    /// `None` if the operator has chosen another kind of replay cache.
    replay_folder: Option<PathBuf>,
    /// The advertised hosts of the listeners that offer GSSAPI.
    hosts: Vec<String>,
    pub(crate) login: Arc<KerberosLogin>,
}

impl KeytabFile {
    pub(crate) fn open(config: &Config) -> Result<Option<KeytabFile>> {
        let Some(path) = &config.kerberos_keytab else { return Ok(None) };
        let runtime = var_os("RUNTIME_DIRECTORY").and_then(|all| split_paths(&all).next());
        let replay_cache = runtime.as_ref().map(|folder| folder.join("kerberos-replays"));
        let keytab = Keytab::open(path, replay_cache.as_deref())?;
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
            replay_folder: runtime.or_else(default_replay_folder),
            hosts: config.kerberos_hosts(),
            login: Arc::new(login),
        };
        file.missing_keys().map_err(super::invalid)?;
        Ok(Some(file))
    }

    pub(crate) fn judge(&self, health: &mut SecurityHealth) {
        if let Some((time, error)) = self.watched.refusal.load().as_deref()
            && time.elapsed() < REFUSAL_SHOWN_FOR
        {
            health.warnings.push(format!("has refused a ticket within ten minutes: {error}"));
        }
        match self.missing_keys() {
            Ok(warnings) => health.warnings.extend(warnings),
            Err(cause) => {
                health.problems.push(format!("accepts no Kerberos login: {cause}"));
                health.restart_blockers.push("would not start again until Kerberos works".to_owned());
            }
        }
    }

    /// A warning for each key that clients probably need. The error says why no login can succeed.
    fn missing_keys(&self) -> std::result::Result<Vec<String>, String> {
        let keytab = self.read()?;
        self.check_replay_folder()?;
        let service = self.login.policy.service.as_str();
        let hosts =
            self.hosts.iter().filter(|host| !has_components(&keytab, &[service, &host.to_lowercase()]));
        let mut warnings = Vec::from_iter(hosts.map(|host| {
            format!("has no key for {service}/{host} in its keytab: add it, or change kafka_advertised")
        }));
        if self.login.default_realm.is_none() {
            let warning = "has no default realm, so the rule DEFAULT admits no user: set default_realm in \
                           krb5.conf, and restart the node";
            warnings.push(warning.to_owned());
        }
        // With a trust between two realms, this can be intended.
        if let Some(realm) = &self.login.default_realm
            && !has_components(&keytab, &[realm, service])
        {
            warnings.push(format!(
                "has no key of {realm} in its keytab, and the rule DEFAULT admits only that realm's users: \
                 check the keytab, and default_realm in krb5.conf"
            ));
        }
        Ok(warnings)
    }

    /// The error says why the library cannot use the keytab.
    fn read(&self) -> std::result::Result<Vec<u8>, String> {
        let name = self.path.display();
        let service = self.login.policy.service.as_str();
        let mut keytab = Vec::new();
        std::fs::File::open(&self.path)
            .and_then(|file| file.take(KEYTAB_BYTES_MAX).read_to_end(&mut keytab))
            .map_err(|error| {
                format!(
                    "failed to read {name}: {error}; set kerberos_keytab to a file that the node's user can \
                     read"
                )
            })?;
        if let Some(cause) = self.watched.keytab.problem() {
            return Err(format!("failed to use {name}: {cause}; check that file and krb5.conf"));
        }
        if !has_components(&keytab, &[service]) {
            return Err(format!("{name} has no key for {service}/HOST; add one, or set kerberos_service"));
        }
        Ok(keytab)
    }

    /// The library opens its replay cache only during a login.
    fn check_replay_folder(&self) -> std::result::Result<(), String> {
        let Some(folder) = &self.replay_folder else { return Ok(()) };
        access(folder, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
            format!(
                "failed to use {} for the replay cache: {error}; make it a directory that the node's user \
                 can write",
                folder.display()
            )
        })
    }
}

/// Where MIT's library puts the replay cache by itself.
fn default_replay_folder() -> Option<PathBuf> {
    if var_os("KRB5RCACHENAME").or_else(|| var_os("KRB5RCACHETYPE")).is_some() {
        return None;
    }
    Some(
        var_os("KRB5RCACHEDIR").or_else(|| var_os("TMPDIR")).map_or_else(|| "/var/tmp".into(), PathBuf::from),
    )
}

/// A keytab stores the realm and then each component of a principal after its length, and zeroes a deleted
/// entry.
fn has_components(keytab: &[u8], components: &[&str]) -> bool {
    let encoded = Vec::from_iter(
        components.iter().flat_map(|one| (one.len() as u16).to_be_bytes().into_iter().chain(one.bytes())),
    );
    keytab.windows(encoded.len()).any(|window| window == encoded)
}
