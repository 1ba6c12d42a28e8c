//! The parts of a configuration that concern the systemd unit.

use crate::{Config, Cores};
use flumen_tuning::service::ServiceNeeds;

/// The file that flumen.service starts the node with.
pub const SERVICE_CONFIG: &str = "/etc/flumen/flumen.toml";

impl Config {
    /// The paths and CPUs that the unit must allow.
    pub fn service_needs(&self) -> ServiceNeeds {
        let readable = [
            &self.security,
            &self.peer_secret_file,
            &self.mirror_credentials,
            &self.tiering_credentials_file,
            &self.tls_client_ca,
            &self.tls_crl,
            &self.oauth_ca,
            &self.schema_registry_ca,
            &self.schema_registry_password_file,
            &self.kerberos_keytab,
            &self.profile,
        ];
        let keys = self.oauth_jwks.iter().filter(|location| location.starts_with('/')).map(Into::into);
        ServiceNeeds {
            data: self.data.all().to_vec(),
            folders: self.tiering_folders.clone(),
            readable: readable.into_iter().flatten().cloned().chain(keys).collect(),
            cores: match &self.cores {
                Cores::Auto => Vec::new(),
                Cores::List(cpus) => cpus.clone(),
            },
        }
    }
}
