//! The file or URL of a JWKS. Loading is bounded in size and time, and follows no redirect.

use super::invalid;
use flumen_model::Result;
use flumen_sasl::KeySet;
use flumen_tls::Pem;
use flumen_tls::rustls::pki_types::CertificateDer;
use flumen_tls::rustls::pki_types::pem::PemObject;
use std::fmt;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use ureq::http::header::ACCEPT;
use ureq::http::{StatusCode, Uri};
use ureq::tls::{Certificate, TlsConfig};
use ureq::{Agent, Proxy};

pub(super) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

type Loaded = std::result::Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>>;

pub(super) enum Source {
    File(PathBuf),
    Url(Endpoint),
}

pub(super) struct Endpoint {
    uri: Uri,
    tls: TlsConfig,
    proxy: Option<Proxy>,
    pub(super) timeout: Duration,
}

impl Source {
    pub(super) fn new(jwks: &str, ca: Option<&Path>, proxy: Option<Proxy>) -> Result<Source> {
        if !jwks.contains("://") {
            return Ok(Source::File(jwks.into()));
        }
        if let Some(path) = jwks.strip_prefix("file://") {
            return Ok(Source::File(path.into()));
        }
        // The value is not quoted, because a URL may hold a secret.
        let refuse = |cause: &str| invalid(format!("oauth_jwks {cause}; use an https URL or a path"));
        let uri: Uri = jwks.parse().map_err(|_| refuse("is not a valid URL"))?;
        let authority = uri.authority().ok_or_else(|| refuse("has no host"))?;
        if authority.as_str().contains('@') {
            return Err(refuse("contains a user name, which is not supported"));
        }
        if authority.port().is_none() && authority.as_str() != authority.host() {
            return Err(refuse("has an invalid port"));
        }
        let host = authority.host().trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let (tls, proxy) = match uri.scheme_str() {
            Some("https") => (tls_config(ca)?, proxy.filter(|proxy| !proxy.is_no_proxy(&uri))),
            Some("http") if is_loopback => (TlsConfig::default(), None),
            Some("http") => {
                return Err(refuse("uses http beyond loopback, where the keys could be replaced in transit"));
            }
            _ => return Err(refuse("has an unsupported scheme")),
        };
        Ok(Source::Url(Endpoint { uri, tls, proxy, timeout: TIMEOUT }))
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self, Source::File(_))
    }

    /// Blocks until the keys are loaded. Also returns their document.
    pub(super) fn load(&self) -> Result<(KeySet, Vec<u8>)> {
        let failed = |cause: &dyn fmt::Display| {
            invalid(format!("failed to load the JWKS from {self} (oauth_jwks): {cause}"))
        };
        let document = match self {
            Source::File(path) => read_file(path),
            Source::Url(endpoint) => endpoint.download(),
        };
        let document = document.map_err(|error| failed(&error))?;
        Ok((KeySet::parse(&document).map_err(|error| failed(&error.message))?, document))
    }
}

/// Omits a URL's query, which may hold a secret.
impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => path.display().fmt(out),
            Source::Url(endpoint) => {
                out.write_str(endpoint.uri.to_string().split('?').next().unwrap_or_default())
            }
        }
    }
}

fn read_file(path: &Path) -> Loaded {
    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Err("it is not a regular file".into());
    }
    read_document(std::fs::File::open(path)?)
}

fn read_document(reader: impl Read) -> Loaded {
    let mut document = Vec::new();
    reader.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut document)?;
    if document.len() > DOCUMENT_BYTES_MAX { Err("it is larger than 1 MiB".into()) } else { Ok(document) }
}

fn tls_config(ca: Option<&Path>) -> Result<TlsConfig> {
    let roots = match ca {
        Some(ca) => {
            CertificateDer::pem_slice_iter(Pem::read(ca)?.certificates_only()?.as_bytes()).flatten().collect()
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    if roots.is_empty() {
        let message = "the system has no CA certificates to verify oauth_jwks with; install \
                       ca-certificates, or set oauth_ca";
        return Err(invalid(message.to_owned()));
    }
    let roots = roots.iter().map(|der| Certificate::from_der(der).to_owned());
    Ok(TlsConfig::builder()
        .unversioned_rustls_crypto_provider(flumen_tls::provider().clone())
        .root_certs(roots.into())
        .build())
}

impl Endpoint {
    /// The environment's proxy may be meant for other programs, and may not reach an internal provider.
    fn download(&self) -> Loaded {
        self.get(self.proxy.clone()).or_else(|error| match &self.proxy {
            Some(proxy) => self.get(None).map_err(|direct| {
                format!("through the proxy {}: {error}; without it: {direct}", proxy.host()).into()
            }),
            None => Err(error),
        })
    }

    fn get(&self, proxy: Option<Proxy>) -> Loaded {
        let config = Agent::config_builder()
            .proxy(proxy)
            .tls_config(self.tls.clone())
            .timeout_global(Some(self.timeout))
            .max_redirects(0)
            .http_status_as_error(false)
            .user_agent("flumen");
        let request = config
            .build()
            .new_agent()
            .get(&self.uri)
            .header(ACCEPT, "application/json, application/jwk-set+json");
        let response = request.call().map_err(|error| match error.to_string() {
            _ if matches!(error, ureq::Error::Timeout(_)) => "the request timed out".to_owned(),
            cause if cause.contains("certificate") => format!("{cause}; for a private CA set oauth_ca"),
            cause => cause,
        })?;
        match response.status() {
            StatusCode::OK => read_document(response.into_body().into_reader()),
            status if status.is_redirection() => {
                Err(format!("the server responded with {status}; set the URL that it redirects to").into())
            }
            status => Err(format!("the server responded with {status}").into()),
        }
    }
}
