//! One connection to a broker of a source: TLS, version negotiation, the login, and framing. After an error,
//! or a cancelled call, the caller must drop it.

use super::{SourceSecurity, timed_out};
use bytes::{Buf, Bytes, BytesMut};
use flumen_connection::{Link, RECEIVE_BYTES_MIN, connect_tls_to};
use flumen_io::local::{Semaphore, SemaphorePermit, timeout};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::source::{ApiVersions, SaslAuthenticate, SaslHandshake, SourceRequest, decode, encode};
use flumen_model::node::limits::BATCH_BYTES_HARD_MAX;
use flumen_model::{Code, Error, Mono, Result};
use flumen_sasl::{ClientExchange, Credentials};
use flumen_tls::rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The largest batch, and space for the other partitions of its fetch.
const RESPONSE_BYTES_MAX: usize = BATCH_BYTES_HARD_MAX + (8 << 20);
/// A larger response needs a permit.
const SMALL_RESPONSE_BYTES: usize = 64 << 10;
/// The longest wait for the next bytes, and for a whole response.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Kafka closes a connection that logs in again within a second.
const LOGIN_INTERVAL_MS: (i64, i64) = (1100, 86_400_000);
const HINT: &str = "check that the address is a Kafka listener, and that --source-credentials has the TLS \
    and login that it needs";

pub(crate) struct Connection<B: IoBackend> {
    backend: B,
    link: Link<B>,
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    received: BytesMut,
    /// The correlation ids of the last request and of the last response.
    sent: i32,
    completed: i32,
    large_responses: Rc<Semaphore>,
    /// When to log in again, if the broker limits the session (KIP-368).
    next_login: Option<(Mono, Credentials)>,
}

/// The bytes of a response.
pub(crate) struct Frame {
    pub(crate) bytes: BytesMut,
    _permit: Option<SemaphorePermit>,
}

impl<B: IoBackend> Connection<B> {
    pub(super) async fn open(
        backend: &B,
        socket: B::Stream,
        host: &str,
        security: SourceSecurity,
        large_responses: Rc<Semaphore>,
    ) -> Result<Self> {
        let link = match security.tls {
            None => Link::plain(socket),
            Some(config) => {
                let name = security.server_name.or_else(|| ServerName::try_from(host.to_owned()).ok());
                let name = name
                    .ok_or_else(|| Error::new(Code::Tls, "the host is no valid TLS name; set server_name"))?;
                connect_tls_to(backend, socket, config, name).await?
            }
        };
        let versions = BTreeMap::from([(ApiVersions::API.row().key, 0..=0)]);
        let mut this = Connection {
            backend: backend.clone(),
            link,
            versions,
            received: BytesMut::new(),
            sent: 0,
            completed: 0,
            large_responses,
            next_login: None,
        };
        this.versions = this.call(&ApiVersions).await?.into_iter().collect();
        if let Some(credentials) = security.credentials {
            this.log_in(credentials).await?;
        }
        Ok(this)
    }

    async fn log_in(&mut self, credentials: Credentials) -> Result<()> {
        let handshake = SaslHandshake(credentials.mechanism().name());
        handshake.check(self.call(&handshake).await?)?;
        let (mut exchange, first) = ClientExchange::start(&credentials, flumen_tls::random_bytes());
        let mut next = Ok(Some(first));
        let mut session_ms = 0;
        while let Some(step) = next? {
            let (challenge, lifetime_ms) =
                SaslAuthenticate::check(self.call(&SaslAuthenticate(step)).await?)?;
            session_ms = lifetime_ms;
            // SCRAM takes milliseconds.
            (next, exchange) = self.backend.compute(move || (exchange.step(&challenge), exchange)).await;
        }
        let wait =
            Duration::from_millis((session_ms / 2).clamp(LOGIN_INTERVAL_MS.0, LOGIN_INTERVAL_MS.1) as u64);
        self.next_login = (session_ms > 0).then(|| (self.backend.now().plus(wait), credentials));
        Ok(())
    }

    pub(crate) fn has_api(&self, api: flumen_kafka::Api) -> bool {
        self.versions.contains_key(&api.row().key)
    }

    /// The best version up to `max` that both sides have.
    pub(crate) fn version<R: SourceRequest>(&self, max: i16) -> Result<i16> {
        let theirs = self.versions.get(&R::API.row().key);
        R::VERSIONS
            .iter()
            .copied()
            .find(|version| *version <= max && theirs.is_some_and(|theirs| theirs.contains(version)))
            .ok_or_else(|| {
                Error::new(
                    Code::Unsupported,
                    format!(
                        "the source lacks version {:?} of {}; it must be Kafka 2.1 or later",
                        R::VERSIONS,
                        R::API.row().name
                    ),
                )
            })
    }

    pub(crate) async fn call<R: SourceRequest>(&mut self, request: &R) -> Result<R::Response> {
        let version = self.version::<R>(i16::MAX)?;
        self.send(request, version).await?;
        Ok(self.receive::<R>(version).await?.0)
    }

    /// Responses arrive in the order of their requests.
    pub(crate) async fn send<R: SourceRequest>(&mut self, request: &R, version: i16) -> Result<()> {
        if self.sent == self.completed
            && let Some((_, credentials)) = self.next_login.take_if(|(due, _)| *due <= self.backend.now())
        {
            let login: Pin<Box<dyn Future<Output = Result<()>>>> = Box::pin(self.log_in(credentials));
            login.await?;
        }
        self.sent = self.sent.wrapping_add(1);
        self.write(encode(request, version, self.sent)).await
    }

    pub(crate) async fn receive<R: SourceRequest>(&mut self, version: i16) -> Result<(R::Response, Frame)> {
        let frame = timeout(&self.backend.clone(), RESPONSE_TIMEOUT, self.read_frame())
            .await
            .map_err(|_| timed_out())??;
        let response = decode::<R>(&frame.bytes, version, self.completed.wrapping_add(1))
            .map_err(|error| self.explain(error))?;
        self.completed = self.completed.wrapping_add(1);
        Ok((response, frame))
    }

    async fn write(&self, frame: Bytes) -> Result<()> {
        let (written, _) = timeout(&self.backend, SILENCE_TIMEOUT, self.link.write(vec![frame]))
            .await
            .map_err(|_| timed_out())?;
        written.map_err(|error| self.broken(&error))
    }

    async fn read_frame(&mut self) -> Result<Frame> {
        self.fill(4).await?;
        let length = self.received.get_u32() as usize;
        if length > RESPONSE_BYTES_MAX {
            let message = format!("a response of {length} bytes exceeds the limit of {RESPONSE_BYTES_MAX}");
            return Err(self.explain(Error::new(Code::Corrupt, message)));
        }
        let permit =
            if length > SMALL_RESPONSE_BYTES { Some(self.large_responses.acquire().await) } else { None };
        self.fill(length).await?;
        let bytes = self.received.split_to(length);
        // The rest must not keep the frame's memory.
        self.received = BytesMut::from(&self.received[..]);
        Ok(Frame { bytes, _permit: permit })
    }

    async fn fill(&mut self, bytes: usize) -> Result<()> {
        if self.received.capacity() < bytes {
            self.received.reserve(bytes.max(RECEIVE_BYTES_MIN) - self.received.len());
        }
        while self.received.len() < bytes {
            let reading = self.link.read(std::mem::take(&mut self.received));
            match timeout(&self.backend, SILENCE_TIMEOUT, reading).await.map_err(|_| timed_out())? {
                (Ok(Read::Bytes(_)), received) => self.received = received,
                (Ok(_), _) => return Err(self.broken(&"the broker has closed it")),
                (Err(error), _) => return Err(self.broken(&error)),
            }
        }
        Ok(())
    }

    fn broken(&self, cause: &dyn std::fmt::Display) -> Error {
        self.explain(Error::new(Code::NotReady, format!("lost the connection to the source: {cause}")))
    }

    /// A broker that needs TLS or a login fails the first or the second request.
    fn explain(&self, error: Error) -> Error {
        if (0..2).contains(&self.completed) {
            Error::new(error.code, format!("{}; {HINT}", error.message))
        } else {
            error
        }
    }
}
