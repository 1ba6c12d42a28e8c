//! A blocking HTTP GET that is bounded in size and time. It follows no redirect, so it contacts only its URL.

use flumen_model::{Code, Error, Result};
use flumen_tls::Pem;
use flumen_tls::rustls::pki_types::CertificateDer;
use flumen_tls::rustls::pki_types::pem::PemObject;
use flumen_tls::rustls::{self, CertificateError, ClientConfig, RootCertStore};
use http::StatusCode;
use http::header::ACCEPT;
use reqwest::redirect::Policy;
use std::path::Path;
use std::time::Duration;

/// The CAs in a file, or else the system's. `ca_setting` is the setting or flag that names the file.
pub(crate) fn trust_roots(ca: Option<&Path>, subject: &str, ca_setting: &str) -> Result<RootCertStore> {
    let roots = match ca {
        Some(ca) => {
            CertificateDer::pem_slice_iter(Pem::read(ca)?.certificates_only()?.as_bytes()).flatten().collect()
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    if roots.is_empty() {
        let message = format!(
            "the system has no CA certificates to verify {subject} with; install ca-certificates, or set {ca_setting}"
        );
        return Err(Error::new(Code::InvalidSetting, message));
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    Ok(store)
}

pub(crate) fn client_config(roots: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(flumen_tls::provider().clone())
        .with_safe_default_protocol_versions()
        .expect("the provider supports TLS 1.2 and 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// A request.
pub(crate) struct Get<'a> {
    pub(crate) url: &'a str,
    pub(crate) accept: &'a str,
    /// A user and password for basic authentication.
    pub(crate) login: Option<(&'a str, &'a str)>,
    /// Whether the proxy variables of the environment apply.
    pub(crate) uses_proxy: bool,
    pub(crate) tls: &'a ClientConfig,
    /// The setting or flag that names a private CA.
    pub(crate) ca_setting: &'a str,
    pub(crate) timeout: Duration,
    /// It stops reading a body once that is larger.
    pub(crate) bytes_max: usize,
}

impl Get<'_> {
    /// Returns the status, and with 200 the body. The error omits the URL, which may hold a secret.
    pub(crate) fn send(&self) -> std::result::Result<(StatusCode, Vec<u8>), String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        let response = runtime.block_on(self.request());
        // Dropping the runtime would wait beyond the timeout for a DNS lookup that hangs.
        runtime.shutdown_background();
        response.map_err(|error| self.explain(error))
    }

    async fn request(&self) -> reqwest::Result<(StatusCode, Vec<u8>)> {
        let mut client = reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .timeout(self.timeout)
            .redirect(Policy::none())
            .user_agent("flumen");
        if !self.uses_proxy {
            client = client.no_proxy();
        }
        let mut request = client.build()?.get(self.url).header(ACCEPT, self.accept);
        if let Some((user, password)) = self.login {
            request = request.basic_auth(user, Some(password));
        }

        let mut response = request.send().await?;
        let mut body = Vec::new();
        while response.status() == StatusCode::OK
            && body.len() <= self.bytes_max
            && let Some(chunk) = response.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), body))
    }

    /// The innermost cause of a failed request.
    fn explain(&self, error: reqwest::Error) -> String {
        if error.is_timeout() {
            return "the request timed out".to_owned();
        }
        let error = error.without_url();
        let mut cause: &(dyn std::error::Error + 'static) = &error;
        while let Some(inner) = cause_of(cause) {
            cause = inner;
        }
        match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(problem)) => match problem {
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                    format!("{cause}; use a host name that the certificate has")
                }
                // The TLS library has no public variant for this error.
                CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
                    "the server presents a CA's own certificate; give it one with CA:FALSE".to_owned()
                }
                _ => format!("{cause}; for a private CA set {}", self.ca_setting),
            },
            _ if self.uses_proxy && error.is_connect() => {
                format!("{cause}; check the URL, and the variables HTTPS_PROXY, ALL_PROXY and NO_PROXY")
            }
            _ => cause.to_string(),
        }
    }
}

fn cause_of<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a (dyn std::error::Error + 'static)> {
    match error.downcast_ref::<std::io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn std::error::Error + 'static)),
        None => error.source(),
    }
}
