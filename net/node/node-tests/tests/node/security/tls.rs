//! Tests of real TLS on the client ports of a simulated node. Their traces differ between runs, since keys
//! are random.

use crate::common::kafka::{KafkaClient, produce};
use crate::common::raw::{RawClient, opening, request};
use crate::common::{MemHost, log};
use crate::security::fixture::*;
use bytes::{Bytes, BytesMut};
use flumen_access::{LoginConfig, NodeSecurity};
use flumen_connection::{Link, connect_tls};
use flumen_io::local::{join2, timeout};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::messages::ProduceResponse;
use flumen_kafka::{Api, Header, client, codes};
use flumen_model::node::limits::Limits;
use flumen_model::security::{Operation, ResourceType, SecurityMode};
use flumen_model::{Code, Result, UnixMillis};
use flumen_sasl::Credentials;
use flumen_tls::issue::Authority;
use flumen_tls::rustls::ClientConnection;
use flumen_tls::{NodeTls, Pem, client_config};
use flumen_wire::MetadataRequest;
use flumen_wire::node::SetSecurityModeRequest;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[allow(clippy::disallowed_methods, reason = "rustls checks certificates against the real clock")]
fn now() -> UnixMillis {
    UnixMillis(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64)
}

fn pem(text: String) -> Pem {
    Pem::new("test.pem", text)
}

/// Restarts node 1 with certificates of a new CA, whose client `app` may write to the topic `orders`.
async fn restart_with_tls(s: &Secured, mode: SecurityMode) -> Authority {
    s.create_topic("orders", 2).await;
    s.create_topic("secret", 2).await;
    s.allow("CN=app", Operation::Write, ResourceType::Topic, "orders").await;
    s.set_mode(mode).await;
    s.kill(1);
    let authority = Authority::generate(now()).unwrap();
    let issued = authority.node(&[&s.machine(1).ip().to_string()], now()).unwrap();
    let tls =
        NodeTls::new(&pem(authority.certificate_pem()), &pem(issued.certificate), &pem(issued.key), now());
    let local_token = Some(LOCAL_TOKEN.to_owned());
    let local_addresses = vec![s.cluster.outside().ip()];
    let login = LoginConfig { local_token, local_addresses, ..LoginConfig::default() };
    let security = NodeSecurity::new(Some(Arc::new(tls.unwrap())), login);
    s.start_with(1, |config| config.security.as_mut().unwrap().node = Arc::new(security));
    s.wait_ready().await;
    authority
}

/// Connects with the certificate of the client `app`.
async fn connect(s: &Secured, address: SocketAddr, authority: &Authority) -> Result<Link<MemHost>> {
    let issued = authority.client("app", now()).unwrap();
    let identity = (&pem(issued.certificate), &pem(issued.key));
    let config = client_config(&pem(authority.certificate_pem()), Some(identity)).unwrap();
    connect_tls(&s.backend, s.backend.connect(address).await.unwrap(), config).await
}

async fn send(stream: &impl Stream, bytes: impl Into<Bytes>) {
    stream.write(vec![bytes.into()]).await.0.unwrap();
}

/// All bytes until the node closes the connection.
async fn read_to_end(stream: &impl Stream) -> Vec<u8> {
    let mut all = Vec::new();
    while let (Ok(Read::Bytes(_)), bytes) = stream.read(BytesMut::with_capacity(4096)).await {
        all.extend_from_slice(&bytes);
    }
    all
}

/// Pipelines Produce requests, each a topic and a partition, and returns their error codes and offsets.
async fn produce_all(stream: &impl Stream, requests: &[(&str, i32)]) -> Vec<(i16, i64)> {
    let value = "v".repeat(700);
    let frames = requests.iter().flat_map(|(topic, partition)| produce(topic, *partition, -1, 1, &value));
    let receive = async {
        let mut received = BytesMut::new();
        let mut results = Vec::new();
        while results.len() < requests.len() {
            let Some(response) = client::next_response(&mut received) else {
                received.reserve(4096);
                let read;
                (read, received) = stream.read(received).await;
                assert_ne!(read.unwrap(), Read::End, "closed after {results:?}");
                continue;
            };
            let header = Header { api: Api::Produce, version: 12, correlation: 1 };
            let response: ProduceResponse = client::read_response(header, response).unwrap();
            let partition = &response.responses[0].partition_responses[0];
            results.push((partition.error_code, partition.base_offset));
        }
        results
    };
    join2(send(stream, frames.collect::<Vec<u8>>()), receive).await.1
}

/// The log lines so far whose message or error contains `text`.
fn logged(text: &str) -> Vec<log::Line> {
    let mentions = |line: &log::Line| line.get("message").contains(text) || line.get("error").contains(text);
    log::take().into_iter().filter(mentions).collect()
}

#[test]
fn a_kafka_connection_migrates_between_cores_with_its_tls_session_and_its_principal() {
    for seed in 0..3 {
        on_node(seed, |s| async move {
            let authority = restart_with_tls(&s, SecurityMode::Enforce).await;
            let link = connect(&s, s.kafka_address(1), &authority).await.unwrap();
            // The partitions are on different cores, and each burst spans several TLS records.
            for (round, partition) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                let expected: Vec<_> = (60 * round..60 * (round + 1)).map(|offset| (0, offset)).collect();
                assert_eq!(produce_all(&link, &[("orders", partition); 60]).await, expected);
                let denied = produce_all(&link, &[("secret", partition)]).await;
                assert_eq!(denied[0].0, codes::TOPIC_AUTHORIZATION_FAILED);
            }
            assert_eq!(s.security(1).counters.handshakes.get(), 1);
        });
    }
}

#[test]
fn an_observing_node_serves_tls_and_plaintext_on_the_same_ports() {
    on_node(1, |s| async move {
        let authority = restart_with_tls(&s, SecurityMode::Observe).await;
        let lazy = s.backend.connect(s.kafka_address(1)).await.unwrap();
        s.backend.sleep(Duration::from_millis(5 * Limits::simulation().handshake_ms_max)).await;
        let link = connect(&s, s.kafka_address(1), &authority).await.unwrap();
        assert_eq!(produce_all(&link, &[("orders", 0)]).await, [(0, 0)]);
        assert_eq!(produce_all(&lazy, &[("orders", 0); 3]).await, [(0, 1), (0, 2), (0, 3)]);

        let plain = Link::plain(s.backend.connect(s.native_address(1)).await.unwrap());
        for link in [plain, connect(&s, s.native_address(1), &authority).await.unwrap()] {
            // The request follows the Hello to the other core.
            send(&link, [opening(1), request(1, &MetadataRequest { topics: Vec::new() })].concat()).await;
            s.backend.sleep(SECOND).await;
            link.shutdown(std::net::Shutdown::Write).unwrap();
            assert!(String::from_utf8_lossy(&read_to_end(&link).await).contains("orders"));
        }
    });
}

#[test]
fn plaintext_on_an_enforcing_node_gets_no_alert_and_a_remedy() {
    on_node(2, |s| async move {
        restart_with_tls(&s, SecurityMode::Enforce).await;
        log::capture();
        for _ in 0..20 {
            let client = KafkaClient::connect_to(&s.backend, s.kafka_address(1)).await.unwrap();
            client.send(produce("orders", 0, -1, 1, "v")).await;
            assert_eq!(read_to_end(&client.stream).await, b"");
        }
        let lines = logged("security.protocol");
        let client_ip = s.cluster.outside().ip().to_string();
        assert!(lines.len() == 1 && lines[0].get("peer").starts_with(&client_ip), "{lines:?}");
        assert_eq!(s.security(1).counters.handshake_failures.get(), 20);

        let native = RawClient::connect_to(&s.backend, s.native_address(1)).await.unwrap();
        native
            .send([opening(0), request(1, &MetadataRequest { topics: Vec::new() })].concat())
            .await
            .unwrap();
        let error = native.final_error(5 * SECOND).await;
        assert!(error.message.contains("TLS"), "{error}");
    });
}

#[test]
fn a_plaintext_login_is_refused_while_enforcing_and_its_password_is_not_checked() {
    on_node(7, |s| async move {
        restart_with_tls(&s, SecurityMode::Observe).await;
        // The Kafka listener admits a plaintext connection only before security is enforced.
        let older = s.kafka_anonymous(1).await;
        assert_eq!(older.partitions("orders").await, 2);
        let local = s.native_anonymous(1, 0).await;
        local.login(&Credentials::local_token(LOCAL_TOKEN)).await.unwrap();
        local.call_node(&SetSecurityModeRequest { mode: SecurityMode::Enforce }).await.unwrap();
        let counters = &s.security(1).counters;
        let checked = || (counters.logins.get(), counters.login_failures.get());
        let before = checked();
        let right = Credentials::plain(ADMIN, password_of(ADMIN));
        let refusal = older.login(&right).await.unwrap_err();
        assert_eq!(refusal.message, format!("{} in the handshake", codes::ILLEGAL_SASL_STATE));
        for credentials in [right, Credentials::plain(ADMIN, "wrong"), credentials_of(ADMIN)] {
            let kafka = s.kafka_anonymous(1).await.login(&credentials).await.unwrap_err();
            assert_eq!(kafka.code, Code::Closed);
            let native = s.native_anonymous(1, 0).await.login(&credentials).await.unwrap_err();
            assert!(native.message.contains("TLS"), "{native}");
        }
        assert_eq!(checked(), before);
    });
}

#[test]
fn a_client_that_leaves_during_the_handshake_is_logged_with_both_possible_causes() {
    on_node(8, |s| async move {
        let authority = restart_with_tls(&s, SecurityMode::Enforce).await;
        log::capture();
        let config = client_config(&pem(authority.certificate_pem()), None).unwrap();
        let mut hello = Vec::new();
        ClientConnection::new(config, s.machine(1).ip().into()).unwrap().write_tls(&mut hello).unwrap();
        let socket = s.backend.connect(s.kafka_address(1)).await.unwrap();
        send(&socket, hello).await;
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        read_to_end(&socket).await;
        assert_eq!(logged("has exited or has rejected this node's certificate").len(), 1);
    });
}

#[test]
fn failed_handshakes_are_counted_and_logged_once_and_health_checks_are_neither() {
    on_node(3, |s| async move {
        restart_with_tls(&s, SecurityMode::Enforce).await;
        log::capture();
        let foreign = Authority::generate(now()).unwrap();
        for address in [s.kafka_address(1), s.native_address(1)] {
            drop(s.backend.connect(address).await.unwrap());
            let silent = s.backend.connect(address).await.unwrap();
            assert_eq!(timeout(&s.backend, 2 * SECOND, read_to_end(&silent)).await, Ok(Vec::new()));
            for _ in 0..5 {
                assert!(connect(&s, address, &foreign).await.is_err());
            }
        }
        s.backend.sleep(SECOND).await;
        let lines = logged("TLS handshake");
        assert!(
            lines.len() == 2 && lines.iter().all(|line| line.get("error").contains("ca.pem")),
            "{lines:?}"
        );
        let counters = &s.security(1).counters;
        assert_eq!((counters.handshakes.get(), counters.handshake_failures.get()), (0, 10));
    });
}

#[test]
fn a_tls_client_of_a_node_without_security_is_logged_with_the_remedy() {
    run(4, Setup { is_secured: false, ..Setup::default() }, |s| async move {
        log::capture();
        let authority = Authority::generate(now()).unwrap();
        for address in [s.kafka_address(1), s.native_address(1)] {
            assert!(connect(&s, address, &authority).await.is_err());
            assert_eq!(logged("start the node with --security").len(), 1, "{address}");
        }
    });
}

#[test]
fn a_native_client_reads_its_rejection_over_tls() {
    let limits = Limits { connections_max: 8, ..Limits::simulation() };
    run(5, Setup { limits, ..Setup::default() }, |s| async move {
        let authority = restart_with_tls(&s, SecurityMode::Enforce).await;
        let rejection = async |bytes: Bytes| {
            let link = connect(&s, s.native_address(1), &authority).await.unwrap();
            send(&link, bytes).await;
            String::from_utf8_lossy(&read_to_end(&link).await).into_owned()
        };
        assert!(rejection("GET / HTTP/1.1\r\n".into()).await.contains("not a Flumen client"));
        s.backend.sleep(2 * SECOND).await;
        let mut open = Vec::new();
        for _ in 0..8 {
            open.push(connect(&s, s.kafka_address(1), &authority).await.unwrap());
        }
        assert!(rejection(opening(0)).await.contains("limits.connections_max"));
    });
}

#[test]
fn an_idle_connection_is_closed_with_close_notify() {
    on_node(6, |s| async move {
        let authority = restart_with_tls(&s, SecurityMode::Observe).await;
        let config = client_config(&pem(authority.certificate_pem()), None).unwrap();
        let mut client = ClientConnection::new(config, s.machine(1).ip().into()).unwrap();
        let socket = s.backend.connect(s.kafka_address(1)).await.unwrap();
        while !client.process_new_packets().unwrap().peer_has_closed() {
            let mut output = Vec::new();
            client.write_tls(&mut output).unwrap();
            send(&socket, output).await;
            let (read, received) = socket.read(BytesMut::with_capacity(1024)).await;
            assert_ne!(read.unwrap(), Read::End);
            assert_eq!(client.read_tls(&mut &received[..]).unwrap(), received.len());
        }
        assert!(!client.is_handshaking());
    });
}
