//! The security of `flumen start --security`: the node's folder, the settings for logins, and the tokens that
//! the process creates for itself.
#![forbid(unsafe_code)]

mod certificates;
pub mod file_names;
mod https;
mod kerberos;
mod local_admin;
pub mod oauth;
mod peer_secrets;
pub mod schema_registry;
mod watcher;

pub use certificates::Certificates;
pub use watcher::Watcher;

use crate::file_names::{ACCEPTED_SECRETS, ADMIN_VERIFIERS, CERTIFICATE, KEY, PEER_SECRET};
use crate::oauth::ProviderKeys;
use flumen_access::{LoginConfig, NodeSecurity};
use flumen_config::Config;
use flumen_model::security::ScramCredential;
use flumen_model::{Code, Error, HEX, Result};
use flumen_node::{PeerSecrets, SecurityConfig};
use flumen_tls::random_bytes;
use peer_secrets::SecretFiles;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The security of a running node.
pub struct Security {
    /// What the node's cores need.
    pub config: SecurityConfig,
    /// The certificates in use.
    pub certificates: Arc<Certificates>,
    /// The identity provider's keys.
    pub oauth: Option<Arc<ProviderKeys>>,
    /// A super user on this node, for as long as the process runs.
    pub local_token: String,
    keytab: Option<kerberos::KeytabFile>,
    folder: PathBuf,
    settings: BTreeMap<&'static str, String>,
}

impl Security {
    /// Reads and checks the node's folder. Without one, checks that the data directory needs none.
    pub fn load(config: &Config) -> Result<Option<Arc<Security>>> {
        let Some(folder) = &config.security else { return refuse_secured(&config.data).map(|()| None) };
        // A restart does not repair any of these files.
        let security = Security::read(config, folder).map_err(|error| invalid(error.message))?;
        Ok(Some(Arc::new(security)))
    }

    fn read(config: &Config, folder: &Path) -> Result<Security> {
        check_is_node_folder(folder)?;
        let certificates = Certificates::load(certificates::Source::new(config, folder))?;
        let secrets = SecretFiles::read(folder)?;
        let admin_credentials = read_verifiers(&folder.join(ADMIN_VERIFIERS))?;
        for name in [KEY, certificates::MANAGED_KEY, PEER_SECRET, ACCEPTED_SECRETS, ADMIN_VERIFIERS] {
            warn_if_public(&folder.join(name));
        }
        let local_token = HEX.encode(&random_bytes::<32>());
        let oauth = config.oauth().as_ref().map(ProviderKeys::start).transpose()?;
        let keytab = kerberos::KeytabFile::open(config)?;
        let settings = config.login_settings();
        let login = LoginConfig {
            local_token: Some(local_token.clone()),
            probe_tokens: Default::default(),
            policy: config.login.clone(),
            kafka_listeners: config.listener_policies(),
            local_addresses: vec![config.native.ip()],
            oauth: oauth.as_ref().map(|keys| keys.verifier.clone()),
            oauth_super_users: config.oauth_super_users.clone(),
            kerberos: keytab.as_ref().map(|file| file.login.clone()),
            session_lifetime: Some(config.session_lifetime_ms)
                .filter(|ms| *ms > 0)
                .map(Duration::from_millis),
        };
        let node = Arc::new(NodeSecurity::new(Some(certificates.tls().clone()), login));
        let config = SecurityConfig {
            node,
            peer_secrets: PeerSecrets::new(secrets.own.clone()),
            admin_credentials,
            initial_secret: random_bytes(),
            initial_mode: config.initial_mode(),
        };
        secrets.apply(&config);
        Ok(Security { config, certificates, oauth, local_token, keytab, folder: folder.to_owned(), settings })
    }

    /// Writes `DATA/local-admin` and the identity provider's keys. The node must hold the directory's lock,
    /// or this would replace the token of another process.
    pub fn write_files(&self, data: &Path, native: SocketAddr) {
        self.oauth.iter().for_each(|keys| keys.start_storing());
        let folder = data.join(local_admin::FOLDER);
        // A node with a full disk must still start, so that space can be freed.
        if let Err(error) = local_admin::write(&folder, native, &self.local_token) {
            tracing::error!(folder = %folder.display(), %error,
                "failed to write the local admin's credentials; fix the cause, and restart the node if you \
                 need them");
        }
    }
}

/// The node repeats this check under its lock; here it precedes the HTTP port.
fn refuse_secured(data: &Path) -> Result<()> {
    let entries = std::fs::read_dir(data).into_iter().flatten().flatten();
    let names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    flumen_node::refuse_without_security(data, &names)
}

fn check_is_node_folder(folder: &Path) -> Result<()> {
    let name = folder.display();
    if let Err(error) = std::fs::read_dir(folder) {
        return Err(invalid(format!(
            "failed to read the security folder {name}: {error}; pass DIR/HOST, which `flumen security init \
             DIR --hosts HOST` creates, and let the node's user read it"
        )));
    }
    let has = |file: &str| folder.join(file).exists();
    let kind = match () {
        () if has("client.toml") && !has(PEER_SECRET) => "a client's credentials",
        () if has("admin") && !has(CERTIFICATE) => "the folders of all nodes",
        () => return Ok(()),
    };
    Err(invalid(format!("{name} holds {kind}; pass this node's own folder, DIR/HOST, to --security")))
}

/// The text of a file, without a byte order mark and surrounding white space.
fn read_text(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(|error| {
        invalid(format!(
            "failed to read {}: {error}; copy the whole folder that `flumen security init` wrote for this \
             node, and let the node's user read it",
            path.display()
        ))
    })?;
    let text = flumen_model::text::decode(&bytes)
        .map_err(|error| invalid(format!("failed to read {}: {error}", path.display())))?;
    Ok(text.trim().to_owned())
}

fn read_verifiers(path: &Path) -> Result<Vec<ScramCredential>> {
    let text = read_text(path)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let parsed: Option<Vec<_>> = lines.map(|line| ScramCredential::from_text(line).ok()).collect();
    // The metadata would reject anything else, and a new cluster would then never become ready.
    let is_usable = |all: &Vec<ScramCredential>| match &all[..] {
        [_] => true,
        [first, second] => first.mechanism != second.mechanism,
        _ => false,
    };
    parsed.filter(is_usable).ok_or_else(|| {
        invalid(format!(
            "{} does not hold the admin's password verifiers; copy it again from the folder that `flumen \
             security init` wrote",
            path.display()
        ))
    })
}

/// A group may read secrets, since that is how a service user gets files that it must not change.
fn warn_if_public(path: &Path) {
    if std::fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o006 != 0) {
        tracing::warn!(
            file = %path.display(),
            "a secret file is open to all users of this machine; run chmod o-rw on it"
        );
    }
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidSetting, message)
}
