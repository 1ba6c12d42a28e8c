//! Tests with several bootstrap addresses: the client finds a live node and fails over when it dies.

use super::{assert_all_once, settings};
use crate::node::Node;
use crate::server::Server;
use flumen_client::blocking;
use flumen_client::model::{Code, Offset, PartitionNumber};
use flumen_client::nonblocking::RecordRef;
use flumen_client::{Client, NewRecord, ProducerSettings, Servers, Settings, SubscriberSettings};
use std::net::TcpListener;
use std::time::{Duration, Instant};

/// An address with no listener.
fn dead() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

fn servers(of: &[&str]) -> Servers {
    of.join(",").parse().unwrap()
}

/// Two nodes of one cluster, and an address list that starts with a dead address.
fn two() -> (Server, Server, Servers) {
    let one = Server::start(Node::new(2).with_topic("t", 3));
    let other = one.beside();
    let all = servers(&[&dead(), &one.addr, &other.addr]);
    (one, other, all)
}

#[test]
fn a_blocking_client_fails_over_to_the_next_server() {
    let (one, other, all) = two();
    let client = blocking::Client::with_bootstrap_servers(all, settings());
    let mut producer = client.producer(ProducerSettings::default()).unwrap();
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    for number in 0..300 {
        let record = NewRecord::to("t").partition(number % 3).value(number.to_string());
        producer.send(&record).unwrap();
        match number {
            100 => one.kill(),
            200 => {
                one.revive();
                other.kill();
            }
            _ => std::thread::sleep(Duration::from_millis(1)),
        }
    }
    producer.close().unwrap();
    assert_all_once(&one, 3, 300);
    let mut next = [0; 3];
    for _ in 0..300 {
        let record = subscriber.next(Some(Duration::from_secs(60))).unwrap().expect("all of them come");
        let next = &mut next[record.partition.0 as usize];
        assert_eq!(record.offset, Offset(*next));
        *next += 1;
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_tokio_client_fails_over_to_the_next_server() {
    let (one, other, all) = two();
    let client = Client::with_bootstrap_servers(all, settings());
    let producer = client.producer(ProducerSettings::default()).unwrap();
    let mut deliveries = Vec::new();
    for number in 0..300 {
        deliveries.push(producer.send(NewRecord::to("t").partition(number % 3).value(number.to_string())));
        match number {
            100 => one.kill(),
            200 => {
                one.revive();
                other.kill();
            }
            _ => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert_all_once(&one, 3, 300);
}

#[test]
fn a_host_name_may_resolve_to_several_addresses() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let port = server.addr.rsplit_once(':').unwrap().1;
    let client =
        blocking::Client::with_bootstrap_servers(servers(&[&format!("localhost:{port}")]), settings());
    assert_eq!(client.admin().unwrap().list_topics().unwrap().len(), 1);
}

#[test]
fn a_timeout_lists_all_unreachable_servers() {
    let (one, other) = (dead(), dead());
    let settings = Settings { delivery_timeout: Duration::from_secs(2), ..settings() };
    let client = blocking::Client::with_bootstrap_servers(servers(&[&one, &other]), settings);
    let began = Instant::now();
    let error = client.admin().unwrap().list_topics().unwrap_err();
    assert_eq!(error.code, Code::Timeout);
    assert!(error.message.contains(&format!("none of {one}, {other} is reachable")), "{error}");
    assert!(began.elapsed() < Duration::from_secs(60));
}

#[test]
fn a_foreign_server_does_not_prevent_failover() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let foreign = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = std::io::Write::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let client = blocking::Client::with_bootstrap_servers(servers(&[&foreign, &server.addr]), settings());
    assert_eq!(client.admin().unwrap().list_topics().unwrap().len(), 1);
    let client = blocking::Client::with_bootstrap_servers(servers(&[&foreign]), settings());
    assert_ne!(client.admin().unwrap().list_topics().unwrap_err().code, Code::Timeout, "fails immediately");
}

/// Only a failover ends a wait before the delivery timeout.
fn without_request_timeout() -> Settings {
    Settings { request_timeout: Duration::from_secs(3600), ..settings() }
}

#[test]
fn a_blocking_producer_with_a_full_socket_leaves_a_frozen_proxy() {
    let (one, _other, all) = two();
    one.node().version_max = 1;
    let client = blocking::Client::with_bootstrap_servers(all, without_request_timeout());
    let mut producer = client.producer(ProducerSettings::default()).unwrap();
    producer.send_and_wait("t", 0, None, None).unwrap();
    let _frozen = one.freeze.lock();
    for _ in 0..5 {
        producer.send(&NewRecord::to("t").partition(0).value(vec![0; 4_000_000])).unwrap();
    }
    producer.close().unwrap();
    assert_eq!(one.node().group("t", 0).next, Offset(6));
}

#[test]
fn a_slow_leader_is_reported_and_gets_no_duplicate() {
    let (one, _other, all) = two();
    let client = flumen_client::nonblocking::Client::new(all, without_request_timeout());
    let mut producer =
        client.producer(ProducerSettings { idempotence: false, ..Default::default() }).unwrap();
    let record = RecordRef { partition: Some(PartitionNumber(0)), ..RecordRef::new("t", b"") };
    producer.send(&record, 0).unwrap();
    producer.poll(Duration::MAX).unwrap().1.unwrap();
    let frozen = one.freeze.lock();
    producer.send(&record, 1).unwrap();
    assert!(producer.poll(Duration::from_secs(2)).is_none());
    assert!(
        producer.connection_error().unwrap().message.contains(&format!("{} has not responded", one.addr))
    );
    drop(frozen);
    assert_eq!(producer.poll(Duration::MAX).unwrap().1.unwrap().offset, Some(Offset(1)));
}

#[test]
fn a_listener_that_closes_after_the_hello_may_be_the_kafka_port() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = flumen_client::nonblocking::Client::new(listener.local_addr().unwrap().into(), settings());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = std::io::Read::read(&mut stream, &mut [0; 4]);
        }
    });
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    while subscriber.connection_error().is_none_or(|error| error.code != Code::Closed) {
        subscriber.poll(Duration::from_millis(10)).unwrap();
    }
    assert!(subscriber.connection_error().unwrap().message.contains("Kafka port"));
}

/// The node owes no response, so only the socket's readiness can continue the write.
#[tokio::test(flavor = "current_thread")]
async fn a_tokio_producer_continues_a_write_when_its_node_reads_again() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let client = Client::with_bootstrap_servers(servers(&[&server.addr]), without_request_timeout());
    let unacked =
        ProducerSettings { acks: flumen_client::wire::Acks::None, idempotence: false, ..Default::default() };
    let producer = client.producer(unacked).unwrap();
    producer.send(NewRecord::to("t")).await.unwrap();
    let deliveries = {
        let _frozen = server.freeze.lock();
        [(); 6].map(|()| producer.send(NewRecord::to("t").value(vec![0; 4_000_000])))
    };
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}
