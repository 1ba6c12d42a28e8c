//! A blocking connection to a Kafka listener, with negotiated API versions.

use crate::error::failed;
use bytes::Bytes;
use flumen_kafka::client::{Decodable, Encodable, frame, read_response, request};
use flumen_kafka::messages::TopicName;
use flumen_kafka::{Api, Header, StrBytes, source};
use flumen_model::error::{Code, Error, Result};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) const CLIENT: &str = "flumen-bench";
/// The time that a broker may take for a request.
pub(super) const REQUEST_TIMEOUT_MS: i32 = 20_000;
/// The time without a response after which a run fails. The broker's own timeout comes first.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A fetch requests 1 MiB, and the other responses are smaller.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The versions that the benchmark implements. All identify topics by name, and those of Produce have fields
/// at fixed positions.
fn implemented(api: Api) -> RangeInclusive<i16> {
    match api {
        Api::Produce => 3..=8,
        Api::Fetch => 10..=11,
        Api::Metadata => 4..=8,
        Api::CreateTopics => 4..=7,
        Api::DeleteTopics => 1..=5,
        _ => unreachable!("the benchmark sends no {api:?}"),
    }
}

pub(super) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

/// The size of a response, from its length prefix.
pub(super) fn response_bytes(prefix: [u8; 4]) -> io::Result<usize> {
    let bytes = u32::from_be_bytes(prefix) as usize;
    if bytes > RESPONSE_BYTES_MAX {
        return Err(io::Error::other("the response is not in Kafka's protocol"));
    }
    Ok(bytes)
}

/// The error for a code that a broker has returned.
pub(super) fn refused(action: &str, code: i16) -> Error {
    Error::new(Code::InvalidRequest, format!("failed to {action}: {}", source::error_name(code)))
}

/// A connection with one request at a time.
pub(super) struct Broker {
    pub(super) address: String,
    pub(super) stream: TcpStream,
    versions: Vec<(i16, RangeInclusive<i16>)>,
}

impl Broker {
    pub(super) fn connect(address: &str) -> Result<Broker> {
        let stream = dial(address).map_err(|e| failed(format!("failed to connect to {address}"), e))?;
        let mut broker = Broker { address: address.to_owned(), stream, versions: Vec::new() };
        let header = Header { api: Api::ApiVersions, version: 0, correlation: 0 };
        let response = broker.exchange(&frame(header, CLIENT, &[]));
        let versions = response.and_then(|response| source::decode::<source::ApiVersions>(&response, 0, 0));
        broker.versions = versions.map_err(|error| {
            let remedy = "the listener needs TLS or does not speak Kafka's protocol; name a PLAINTEXT Kafka \
                          listener with its port, such as 9092";
            Error::new(Code::Unsupported, format!("{}; {remedy}", error.message))
        })?;
        Ok(broker)
    }

    /// The header for the newest version that both sides implement.
    pub(super) fn header(&self, api: Api) -> Result<Header> {
        let is_served = |version: &i16| {
            self.versions.iter().any(|(key, served)| *key == api.row().key && served.contains(version))
        };
        let version = implemented(api).rev().find(is_served).ok_or_else(|| {
            let (address, versions) = (&self.address, implemented(api));
            let text = format!("{address} serves no version {versions:?} of {api:?}; use Kafka 2.4 or later");
            Error::new(Code::Unsupported, text)
        })?;
        Ok(Header { api, version, correlation: 0 })
    }

    pub(super) fn call<R: Decodable>(&mut self, api: Api, body: &impl Encodable) -> Result<R> {
        let header = self.header(api)?;
        read_response(header, self.exchange(&request(header, CLIENT, body))?)
    }

    /// Sends an encoded request, and returns the response without its length prefix.
    pub(super) fn exchange(&mut self, request: &[u8]) -> Result<Bytes> {
        let mut exchange = || {
            self.stream.write_all(request)?;
            let mut prefix = [0; 4];
            self.stream.read_exact(&mut prefix)?;
            let mut response = vec![0; response_bytes(prefix)?];
            self.stream.read_exact(&mut response).map(|()| Bytes::from(response))
        };
        exchange().map_err(|error| no_response(&self.address, error))
    }
}

/// The error for a connection that has failed.
pub(super) fn no_response(address: &str, error: io::Error) -> Error {
    let error = match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the broker closed the connection"),
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    };
    failed(format!("failed to get a response from {address}"), error)
}

fn dial(address: &str) -> io::Result<TcpStream> {
    let mut connected = Err(io::Error::other("the name has no address"));
    for address in address.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let stream = connected?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_tls_alert_is_reported_as_a_listener_that_needs_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let alert = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(&[21, 3, 3, 0, 2, 2, 80]).unwrap();
            stream
        });
        let error = Broker::connect(&address).err().unwrap();
        assert!(error.message.contains("needs TLS"), "{error}");
        alert.join().unwrap();
    }
}
