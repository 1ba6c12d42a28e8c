//! Tests of TLS, logins and refusals through the async, blocking and raw APIs.

use super::settings;
use crate::node::Node;
use crate::secure_server::SecureServer;
use flumen_client::blocking::{self, RawConnection};
use flumen_client::core::connection::Event;
use flumen_client::model::batch::{BatchBuilder, Compression};
use flumen_client::model::{Code, Error, NodeId, Offset, Result, UnixMillis};
use flumen_client::wire::{Acks, NodeRoute, PingRequest};
use flumen_client::{
    Client, NewRecord, PasswordMechanism, ProducerSettings, Security, Settings, SubscriberSettings,
    WorkerSettings,
};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

const WAIT: Option<Duration> = Some(Duration::from_secs(20));

fn server() -> SecureServer {
    SecureServer::start(Node::new(1).with_topic("t", 1), "127.0.0.1")
}

fn login(server: &SecureServer, password: &str) -> Security {
    server.tls().with_password_using(PasswordMechanism::Plain, "app", password)
}

/// An error that is wrongly retried ends as a timeout.
fn limited() -> Settings {
    Settings { delivery_timeout: Duration::from_secs(20), ..settings() }
}

fn client(servers: &str, security: Security) -> blocking::Client {
    blocking::Client::with_bootstrap_servers(servers.parse().unwrap(), limited()).with_security(security)
}

fn producer(servers: &str, security: Security) -> blocking::Producer {
    client(servers, security).producer(ProducerSettings::default()).unwrap()
}

fn send(producer: &mut blocking::Producer, value: &str) -> Result<()> {
    producer.send_and_wait("t", 0, None, Some(value.as_bytes())).map(drop)
}

fn values(server: &SecureServer) -> Vec<String> {
    server.node().values("t", 0).into_iter().map(|(_, value)| value).collect()
}

#[track_caller]
fn assert_error(error: &Error, code: Code, text: &str) {
    assert!(error.code == code && error.message.contains(text), "{error:?}");
}

/// Sizes around a TLS record and the read buffer. The last one is small, so that nothing follows to flush it
/// out.
fn large_values() -> Vec<String> {
    [1, 16_300, 16_384, 70_000, 900_000, 3].map(|bytes| "x".repeat(bytes)).into()
}

#[test]
fn the_blocking_api_moves_large_records_however_the_stream_is_cut() {
    for write_bytes in [None, Some(97)] {
        let server = server();
        server.listener().write_bytes = write_bytes;
        let mut producer = producer(&server.addr, login(&server, "right"));
        large_values().iter().for_each(|value| send(&mut producer, value).unwrap());
        let client = client(&server.addr, login(&server, "right"));
        let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
        subscriber.add_topic("t");
        for value in large_values() {
            assert!(subscriber.next(WAIT).unwrap().unwrap().value.unwrap() == value);
        }
    }
}

#[tokio::test]
async fn the_async_api_moves_more_than_the_socket_buffers_hold() {
    let server = server();
    let client = Client::new(&server.addr, limited()).with_security(login(&server, "right"));
    client.ping().await.unwrap();
    let producer = client.producer(ProducerSettings::default()).unwrap();
    let sent: Vec<String> = (0..6).flat_map(|_| large_values()).collect();
    let send = |value: &String| producer.send(NewRecord::to("t").value(value.clone()));
    for delivery in sent.iter().map(send).collect::<Vec<_>>() {
        delivery.await.unwrap();
    }
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    for value in sent {
        let record = tokio::time::timeout(WAIT.unwrap(), subscriber.next()).await.unwrap();
        assert!(record.unwrap().value.unwrap() == value);
    }
}

#[test]
fn a_raw_connection_pipelines_batches_while_the_node_writes_single_bytes() {
    let server = server();
    server.listener().write_bytes = Some(1);
    let mut raw =
        RawConnection::connect_secure(&server.addr, None, &limited(), &login(&server, "right")).unwrap();
    let raft_group = server.node().topics["t"].1[0];
    for value in large_values() {
        let mut batch = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        batch.append(UnixMillis(1), None, Some(value.as_bytes()), &[]).unwrap();
        raw.send_batch(raft_group, Acks::Quorum, &batch.finish()).unwrap();
    }
    for offset in 0..large_values().len() as u64 {
        let Event::Appended { result, .. } = raw.recv().unwrap() else { panic!("not an ack") };
        assert_eq!(result.unwrap().base_offset, Offset(offset));
    }
    assert!(values(&server) == large_values());
}

#[tokio::test]
async fn each_handle_reports_a_refusal_and_then_stops_connecting() {
    let server = server();
    for (security, text) in [(login(&server, "wrong"), "wrong user"), (server.tls(), "needs a login")] {
        let client = Client::new(&server.addr, limited()).with_security(security);
        let producer = client.producer(ProducerSettings::default()).unwrap();
        let admin = client.admin().unwrap();
        let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
        let mut worker = client.worker("t", WorkerSettings::default()).unwrap();
        subscriber.add_topic("t");
        let errors = tokio::time::timeout(WAIT.unwrap(), async {
            [
                client.ping().await.unwrap_err(),
                producer.send(NewRecord::to("t").value("v")).await.unwrap_err(),
                admin.create_topic("u", 1, &[]).await.unwrap_err(),
                subscriber.next().await.unwrap_err(),
                subscriber.next().await.unwrap_err(),
                worker.acquire().await.unwrap_err(),
            ]
        });
        for error in errors.await.unwrap() {
            assert_error(&error, Code::AuthenticationFailed, text);
            assert!(!error.message.contains("may have been executed"), "{error}");
        }
        let connections = server.listener().connections;
        tokio::time::sleep(settings().backoff_max * 10).await;
        assert_eq!(server.listener().connections, connections);
    }
}

#[test]
fn an_untrusted_or_misnamed_node_gets_no_credentials() {
    let other = server();
    let server = SecureServer::start(Node::new(1).with_topic("t", 1), "one.example");
    let by_name = |security: Security| security.with_server_name("one.example").unwrap();
    for security in [by_name(login(&other, "right")), login(&server, "right")] {
        assert_error(&send(&mut producer(&server.addr, security), "v").unwrap_err(), Code::Tls, &server.addr);
    }
    assert!(server.listener().logins.is_empty());
    send(&mut producer(&server.addr, by_name(login(&server, "right"))), "v").unwrap();
}

#[test]
fn a_server_that_skips_its_scram_proof_is_refused() {
    let server = server();
    let error = client(&server.addr, server.tls().with_password("app", "right")).ping().unwrap_err();
    assert_eq!(error.code, Code::AuthenticationFailed);
}

#[test]
fn a_node_without_tls_is_final_only_if_no_other_node_serves() {
    let secured = server();
    let plain = secured.beside();
    plain.listener().plaintext_refusal = Some(Code::InvalidRequest);
    let error = send(&mut producer(&plain.addr, login(&secured, "right")), "v").unwrap_err();
    assert_error(&error, Code::Tls, "--security");
    let mut producer = producer(&format!("{},{}", plain.addr, secured.addr), login(&secured, "right"));
    for value in ["1", "2", "3"] {
        send(&mut producer, value).unwrap();
        secured.listener().incarnation += 1;
    }
    assert_eq!(values(&secured), ["1", "2", "3"]);
}

#[test]
fn a_node_at_its_connection_limit_is_not_taken_for_one_without_tls() {
    let server = server();
    server.listener().plaintext_refusal = Some(Code::LimitReached);
    assert_error(
        &client(&server.addr, login(&server, "right")).ping().unwrap_err(),
        Code::Closed,
        "LimitReached",
    );
}

#[test]
fn an_offline_node_does_not_hide_a_wrong_password() {
    let server = server();
    let restarting = server.beside();
    restarting.listener().plaintext_refusal = Some(Code::NotReady);
    let servers = format!("{},{}", server.addr, restarting.addr);
    let error = send(&mut producer(&servers, login(&server, "wrong")), "v").unwrap_err();
    assert_error(&error, Code::AuthenticationFailed, "wrong user");
    assert_eq!(
        client(&servers, login(&server, "wrong")).ping().unwrap_err().code,
        Code::AuthenticationFailed
    );
}

/// A bootstrap node, and the leader that it names.
fn with_other_leader() -> (SecureServer, SecureServer) {
    let server = server();
    let leader = server.beside();
    let (host, port) = leader.addr.split_once(':').unwrap();
    server.node().leader =
        Some(NodeRoute { node: NodeId(2), host: host.to_owned(), port: port.parse().unwrap() });
    (server, leader)
}

fn refuse_logins(server: &SecureServer) {
    let mut listener = server.listener();
    (listener.secret, listener.incarnation) = ("changed".to_owned(), listener.incarnation + 1);
}

#[tokio::test]
async fn a_leader_that_alone_refuses_the_login_is_reached_through_the_bootstrap_node() {
    let (server, leader) = with_other_leader();
    let client = Client::new(&server.addr, limited()).with_security(login(&server, "right"));
    let new_producer = || client.producer(ProducerSettings::default()).unwrap();
    let record = || NewRecord::to("t").value("v");
    let producer = new_producer();
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    producer.send(record()).await.unwrap();
    subscriber.next().await.unwrap();
    assert_eq!(leader.listener().logins.len(), 2);

    refuse_logins(&leader);
    let newcomer = new_producer();
    let all = async { tokio::join!(producer.send(record()), newcomer.send(record()), subscriber.next()) };
    let (first, second, read) = tokio::time::timeout(WAIT.unwrap(), all).await.unwrap();
    first.and(second).and(read).unwrap();
}

#[test]
fn a_login_that_the_leader_refuses_first_fails_with_its_cause_and_not_with_a_timeout() {
    let (server, leader) = with_other_leader();
    let mut producer = producer(&server.addr, login(&server, "right"));
    send(&mut producer, "before").unwrap();
    // The connection to the bootstrap node is older than the change, and stays open.
    server.listener().secret = "changed".to_owned();
    refuse_logins(&leader);
    let refused = std::iter::repeat_with(|| send(&mut producer, "during")).find_map(Result::err).unwrap();
    assert_error(&refused, Code::AuthenticationFailed, "wrong user");
}

#[test]
fn a_producer_fails_queued_records_while_it_is_refused_and_recovers_without_loss() {
    let server = server();
    let mut producer = producer(&server.addr, login(&server, "right"));
    send(&mut producer, "before").unwrap();
    server.listener().secret = "changed".to_owned();
    server.listener().incarnation += 1;
    let refused = std::iter::repeat_with(|| send(&mut producer, "during")).find_map(Result::err).unwrap();
    assert_eq!(refused.code, Code::AuthenticationFailed);
    server.listener().secret = "right".to_owned();
    send(&mut producer, "after").unwrap();
    assert_eq!(values(&server).last().unwrap(), "after");
}

#[test]
fn records_are_not_taken_for_duplicates_after_a_topic_was_hidden() {
    let server = server();
    let mut producer = producer(&server.addr, login(&server, "right"));
    send(&mut producer, "before").unwrap();
    let topic = server.node().topics.remove("t").unwrap();
    // This makes the producer refresh its metadata, which no longer lists the topic.
    server.node().fault = Box::new(|_| Some(Code::NotLeader));
    assert_error(&send(&mut producer, "hidden").unwrap_err(), Code::UnknownTopic, "rights");
    server.node().fault = Box::new(|_| None);
    server.node().topics.insert("t".to_owned(), topic);
    send(&mut producer, "after").unwrap();
    assert_eq!(values(&server), ["before", "after"]);
}

#[test]
fn a_denied_record_fails_alone() {
    let server = server();
    let mut producer = producer(&server.addr, login(&server, "right"));
    let mut faults = [None, Some(Code::TopicAuthorizationFailed)].into_iter();
    server.node().fault = Box::new(move |_| faults.next().flatten());
    let results = ["1", "2", "3"].map(|value| send(&mut producer, value).err().map(|error| error.code));
    assert_eq!(results, [None, Some(Code::TopicAuthorizationFailed), None]);
    assert_eq!(values(&server), ["1", "3"]);
}

#[test]
fn open_connections_log_in_again_with_the_renewed_token() {
    let server = server();
    let file = tempfile::NamedTempFile::new().unwrap();
    server.listener().session_lifetime_ms = 1_500;
    std::fs::write(file.path(), "right.1\n").unwrap();
    let security = server.tls().with_token_file(file.path());
    let mut raw = RawConnection::connect_secure(&server.addr, None, &limited(), &security).unwrap();
    let mut producer = producer(&server.addr, security);
    send(&mut producer, "v").unwrap();
    std::fs::write(file.path(), "right.2\n").unwrap();
    let renewals = || server.listener().logins.iter().filter(|token| token.contains("right.2")).count();
    let is_renewed = (0..1000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        send(&mut producer, "v").unwrap();
        raw.call(&PingRequest {}).unwrap();
        renewals() >= 2
    });
    assert!(is_renewed);
    assert_eq!(server.listener().connections, 2);
}

#[test]
fn an_expired_session_is_no_refusal_even_if_it_was_never_used() {
    let server = server();
    server.listener().expires_next_session = true;
    send(&mut producer(&server.addr, login(&server, "right")), "v").unwrap();
    assert_eq!(server.listener().logins.len(), 2);
}

#[test]
fn exported_types_keep_their_auto_traits() {
    fn check<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    check::<Client>();
    check::<blocking::Client>();
    check::<RawConnection>();
    check::<flumen_client::core::connection::Connection>();
}
