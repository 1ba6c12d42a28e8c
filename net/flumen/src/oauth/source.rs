//! The file or URL of a JWKS. Loading is bounded in size and time, follows no redirect and uses no proxy.

use super::invalid;
use bytes::Bytes;
use flumen_model::Result;
use flumen_sasl::KeySet;
use flumen_tls::Pem;
use flumen_tls::rustls::pki_types::ServerName;
use flumen_tls::rustls::{ClientConfig, RootCertStore};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use std::fmt;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(super) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

type Loaded = std::result::Result<Bytes, Box<dyn std::error::Error + Send + Sync>>;

pub(super) enum Source {
    File(PathBuf),
    Url(Endpoint),
}

pub(super) struct Endpoint {
    uri: Uri,
    /// Without the brackets of an IPv6 address.
    host: String,
    tls: Option<Arc<ClientConfig>>,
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
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let tls = match uri.scheme_str() {
            Some("https") => Some(tls_config(ca)?),
            Some("http") if is_loopback => None,
            Some("http") => {
                return Err(refuse("uses http beyond loopback, where the keys could be replaced in transit"));
            }
            _ => return Err(refuse("has an unsupported scheme")),
        };
        Ok(Source::Url(Endpoint { uri, host, tls, timeout: TIMEOUT }))
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self, Source::File(_))
    }

    /// Blocks until the keys are loaded.
    pub(super) fn load(&self) -> Result<KeySet> {
        let failed = |cause: &dyn fmt::Display| {
            invalid(format!("failed to load the JWKS from {self} (oauth_jwks): {cause}"))
        };
        let document = match self {
            Source::File(path) => read_file(path),
            Source::Url(endpoint) => endpoint.download(),
        };
        KeySet::parse(&document.map_err(|error| failed(&error))?).map_err(|error| failed(&error.message))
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
    if document.len() > DOCUMENT_BYTES_MAX { Err(TOO_LARGE.into()) } else { Ok(document.into()) }
}

const TOO_LARGE: &str = "it is larger than 1 MiB";

fn tls_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>> {
    if let Some(ca) = ca {
        return flumen_tls::client_config(&Pem::read(ca)?, None);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let message = "the system has no CA certificates to verify oauth_jwks with; install \
                       ca-certificates, or set oauth_ca";
        return Err(invalid(message.to_owned()));
    }
    let builder = ClientConfig::builder_with_provider(flumen_tls::provider().clone());
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

impl Endpoint {
    fn download(&self) -> Loaded {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result =
            runtime.block_on(async { tokio::time::timeout(self.timeout, self.connect_and_get()).await });
        // Dropping the runtime would wait for a DNS lookup that hangs.
        runtime.shutdown_background();
        result.map_err(|_| "the request timed out")?
    }

    async fn connect_and_get(&self) -> Loaded {
        let port = self.uri.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let stream = TcpStream::connect((self.host.as_str(), port)).await?;
        let Some(tls) = &self.tls else { return self.get(stream).await };
        let handshake =
            TlsConnector::from(tls.clone()).connect(ServerName::try_from(self.host.clone())?, stream);
        let stream =
            handshake.await.map_err(|error| format!("TLS failed: {error}; for a private CA set oauth_ca"))?;
        self.get(stream).await
    }

    async fn get(&self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Loaded {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let request = Request::get(self.uri.path_and_query().map_or("/", |target| target.as_str()))
            .header(HOST, self.uri.authority().map_or("", |authority| authority.as_str()))
            .header(ACCEPT, "application/json, application/jwk-set+json")
            // Some firewalls refuse requests without one.
            .header(USER_AGENT, "flumen")
            .body(Empty::<Bytes>::new())?;
        let response = sender.send_request(request).await?;
        match response.status() {
            StatusCode::OK => {}
            status if status.is_redirection() => {
                return Err(
                    format!("the server responded with {status}; set the URL that it redirects to").into()
                );
            }
            status => return Err(format!("the server responded with {status}").into()),
        }
        match Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(TOO_LARGE.into()),
            Err(error) => Err(error),
        }
    }
}
