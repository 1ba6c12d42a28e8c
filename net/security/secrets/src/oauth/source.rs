//! The file or URL of a JWKS. Loading is bounded in size and time, and follows no redirect.

use super::invalid;
use crate::https::{self, Get};
use flumen_model::Result;
use flumen_sasl::KeySet;
use flumen_tls::rustls::{ClientConfig, RootCertStore};
use http::{StatusCode, Uri};
use std::error::Error;
use std::fmt;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

type Loaded = std::result::Result<Vec<u8>, Box<dyn Error + Send + Sync>>;

pub(super) enum Source {
    File(PathBuf),
    Url(Box<Endpoint>),
}

pub(super) struct Endpoint {
    uri: Uri,
    tls: ClientConfig,
    is_loopback: bool,
    pub(super) timeout: Duration,
}

impl Source {
    pub(super) fn new(jwks: &str, ca: Option<&Path>) -> Result<Source> {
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
        let roots = match uri.scheme_str() {
            Some("https") => https::trust_roots(ca, "oauth_jwks", "oauth_ca")?,
            Some("http") if is_loopback => RootCertStore::empty(),
            Some("http") => {
                return Err(refuse("uses http beyond loopback, where the keys could be replaced in transit"));
            }
            _ => return Err(refuse("has an unsupported scheme")),
        };
        let tls = https::client_config(roots);
        Ok(Source::Url(Box::new(Endpoint { uri, tls, is_loopback, timeout: TIMEOUT })))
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
    let mut document = Vec::new();
    std::fs::File::open(path)?.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut document)?;
    check_size(document)
}

fn check_size(document: Vec<u8>) -> Loaded {
    if document.len() > DOCUMENT_BYTES_MAX { Err("it is larger than 1 MiB".into()) } else { Ok(document) }
}

impl Endpoint {
    fn download(&self) -> Loaded {
        let request = Get {
            url: &self.uri.to_string(),
            accept: "application/json, application/jwk-set+json",
            login: None,
            // A proxy would reach its own loopback address, and could replace the keys of an http URL.
            uses_proxy: !self.is_loopback,
            tls: &self.tls,
            ca_setting: "oauth_ca",
            timeout: self.timeout,
            bytes_max: DOCUMENT_BYTES_MAX,
        };
        match request.send()? {
            (StatusCode::OK, document) => check_size(document),
            (status, _) if status.is_redirection() => {
                Err(format!("the server responded with {status}; set the URL that it redirects to").into())
            }
            (status, _) => Err(format!("the server responded with {status}").into()),
        }
    }
}
