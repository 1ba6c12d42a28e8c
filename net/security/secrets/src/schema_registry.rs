//! The HTTP client of a site's schema registry, for the command line and the console. No message of it has the
//! password, or text from the registry's error pages, which could repeat it.

use crate::https::{self, Get};
use flumen_config::schema_registry::RegistrySettings;
use flumen_model::Result;
use flumen_schemas::{Registry, RegistryError};
use flumen_tls::rustls::{ClientConfig, RootCertStore};
use http::StatusCode;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Without [`SchemaRegistry::load_files`] it reads its files for each request, so a new password or CA needs no restart.
pub struct SchemaRegistry {
    settings: RegistrySettings,
    /// What the names of the settings begin with, such as `--registry-`.
    prefix: &'static str,
    loaded: Option<(ClientConfig, String)>,
    created: Instant,
}

impl SchemaRegistry {
    /// A client whose errors name the settings with `prefix`. It contacts nothing yet.
    pub fn new(settings: RegistrySettings, prefix: &'static str) -> SchemaRegistry {
        SchemaRegistry { settings, prefix, loaded: None, created: Instant::now() }
    }

    /// Reads the CA and the password once for all requests, so they may come from pipes.
    ///
    /// # Errors
    /// The file that is unusable.
    pub fn load_files(&mut self) -> Result<()> {
        self.loaded = Some(self.read_files()?);
        Ok(())
    }

    fn read_files(&self) -> Result<(ClientConfig, String)> {
        let RegistrySettings { url, ca, password_file, .. } = &self.settings;
        let roots = if url.is_https() {
            https::trust_roots(ca.as_deref(), "the schema registry", &format!("{}ca", self.prefix))?
        } else {
            RootCertStore::empty()
        };
        let password = password_file.as_deref().map(flumen_client::read_password_file).transpose()?;
        Ok((https::client_config(roots), password.unwrap_or_default()))
    }
}

impl Registry for SchemaRegistry {
    fn get(&mut self, path: &str) -> std::result::Result<Vec<u8>, RegistryError> {
        let RegistrySettings { url, user, .. } = &self.settings;
        let unavailable = |cause: &str| {
            RegistryError::Unavailable(format!("failed to read from the schema registry {url}: {cause}"))
        };
        let (tls, password) = self
            .loaded
            .clone()
            .map_or_else(|| self.read_files(), Ok)
            .map_err(|error| unavailable(&error.message))?;
        let request = Get {
            url: &format!("{url}{path}"),
            accept: "application/vnd.schemaregistry.v1+json, application/json",
            login: user.as_deref().map(|user| (user, password.as_str())),
            uses_proxy: false,
            tls: &tls,
            ca_setting: &format!("{}ca", self.prefix),
            timeout: TIMEOUT,
            bytes_max: RESPONSE_BYTES_MAX,
        };
        let (status, body) = request.send().map_err(|cause| unavailable(&cause))?;
        match status {
            // The decoder refuses a body that is too large.
            StatusCode::OK => Ok(body),
            StatusCode::NOT_FOUND => Err(RegistryError::NotFound),
            StatusCode::UNAUTHORIZED => Err(unavailable(&format!(
                "it responded with {status}; check {}user and its password",
                self.prefix
            ))),
            StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS => Err(unavailable(&format!("it responded with {status}"))),
            _ if status.is_redirection() => {
                Err(unavailable(&format!("it responded with {status}; give the URL that it redirects to")))
            }
            // Rights are granted by subject, and one schema can make a registry fail.
            StatusCode::FORBIDDEN => Err(RegistryError::Invalid(format!(
                "the registry responded with {status}; let {}user read its subject",
                self.prefix
            ))),
            _ => Err(RegistryError::Invalid(format!("the registry responded with {status}; see its log"))),
        }
    }

    fn now(&self) -> Duration {
        self.created.elapsed()
    }
}
