//! Tests of the non-blocking API in an event loop, with name servers and nodes that misbehave.

use super::{Killer, assert_all_once, settings};
use crate::node::Node;
use crate::server::Server;
use flumen_client::ProducerSettings;
use flumen_client::nonblocking::{Client, Producer, RecordRef, Resolver, SendError};
use flumen_client::wire::Acks;
use rustix::event::{PollFd, PollFlags, poll};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

fn wait(timeout: Duration, handle: impl AsFd) {
    poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&timeout.try_into().unwrap())).unwrap();
}

fn next_tag(producer: &mut Producer) -> u64 {
    loop {
        match producer.poll(Duration::ZERO) {
            Some((tag, result)) => return result.map(|_| tag).unwrap(),
            None => wait(producer.timeout(), &producer),
        }
    }
}

fn client(address: &str) -> Client {
    Client::new(address.parse().unwrap(), settings())
}

#[test]
fn an_event_loop_sends_and_reads_each_record_once_through_kills() {
    let server = Server::start(Node::new(2).with_topic("t", 3));
    let small = ProducerSettings { buffer_bytes_max: 2_000, batch_bytes: 200, ..Default::default() };
    let mut producer = client(&server.addr).producer(small).unwrap();
    let killer = Killer::start(&server);
    let mut acked = 0;
    for tag in 0..2_000 {
        while producer.send(&RecordRef::new("t", tag.to_string().as_bytes()), tag) == Err(SendError::Full) {
            acked += u64::from(next_tag(&mut producer) < tag);
        }
    }
    assert!(acked > 1_500, "the buffer is bounded");
    assert!(producer.flush(Duration::MAX));
    assert_eq!(producer.timeout(), Duration::ZERO, "results are waiting");
    let mut subscriber = client(&server.addr).subscriber(Default::default()).unwrap();
    let mut read = Vec::new();
    subscriber.add_topic("t");
    while read.len() < 2_000 {
        match subscriber.poll(Duration::ZERO).unwrap() {
            Some(record) => {
                read.push(str::from_utf8(record.value.as_ref().unwrap()).unwrap().parse::<u64>().unwrap())
            }
            None => wait(subscriber.timeout(), &subscriber),
        }
    }
    drop(killer);
    read.sort_unstable();
    assert!(read.into_iter().eq(0..2_000));
    assert_all_once(&server, 3, 2_000);
}

#[test]
fn a_node_that_stops_reading_blocks_no_call() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let unacked = ProducerSettings { acks: Acks::None, idempotence: false, ..Default::default() };
    let mut producer = client(&server.addr).producer(unacked).unwrap();
    let value = vec![b'x'; 500_000];
    producer.send(&RecordRef::new("t", b""), 0).unwrap();
    next_tag(&mut producer);
    let frozen = server.node();
    let sent = (1..1_000).take_while(|tag| producer.send(&RecordRef::new("t", &value), *tag).is_ok()).count();
    assert!(sent < 200 && !producer.flush(Duration::ZERO), "{sent}");
    drop(frozen);
    assert!((1..=sent as u64).all(|tag| next_tag(&mut producer) == tag));
    assert!(producer.flush(Duration::MAX));
}

/// A producer that has sent a record to a host name, which only these name servers are asked for.
fn resolving(server: &Server, name_servers: &[&UdpSocket]) -> Producer {
    let resolver =
        Resolver::NameServers(name_servers.iter().map(|socket| socket.local_addr().unwrap()).collect());
    let mut producer = client(&server.addr.replace("127.0.0.1", "node.test."))
        .with_resolver(resolver)
        .producer(Default::default())
        .unwrap();
    producer.send(&RecordRef::new("t", b"0"), 7).unwrap();
    producer
}

/// Answers one query with an error, or with loopback if it is for IPv4. A wrong id comes first.
fn answer(socket: &UdpSocket, code: RCODE) {
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut buffer = [0; 512];
    let (bytes, client) = socket.recv_from(&mut buffer).unwrap();
    let mut reply = Packet::parse(&buffer[..bytes]).unwrap().into_reply();
    let question = reply.questions[0].clone();
    assert_eq!(question.qname.to_string(), "node.test");
    match code {
        RCODE::NoError if question.qtype != QTYPE::TYPE(TYPE::A) => return,
        RCODE::NoError => reply.answers.push(ResourceRecord::new(
            question.qname,
            CLASS::IN,
            1,
            RData::A(Ipv4Addr::LOCALHOST.into()),
        )),
        _ => *reply.rcode_mut() = code,
    }
    let mut other = Packet::new_reply(reply.id() ^ 1);
    other.questions = reply.questions.clone();
    for packet in [other.build_bytes_vec().unwrap(), reply.build_bytes_vec().unwrap()] {
        socket.send_to(&packet, client).unwrap();
    }
}

#[test]
fn a_silent_name_server_is_skipped_and_a_missing_ipv6_answer_is_not_needed() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let [silent, working] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let mut producer = resolving(&server, &[&silent, &working]);
    assert!(producer.poll(Duration::ZERO).is_none());
    std::thread::scope(|scope| {
        scope.spawn(|| (0..2).for_each(|_| answer(&working, RCODE::NoError)));
        assert_eq!(next_tag(&mut producer), 7);
    });
}

#[test]
fn a_name_server_is_not_blamed_for_responses_that_are_read_late() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let name_server = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut producer = resolving(&server, &[&name_server]);
    (0..2).for_each(|_| answer(&name_server, RCODE::NoError));
    // Longer than the wait for one name server.
    std::thread::sleep(Duration::from_millis(1_600));
    assert!(producer.poll(Duration::from_secs(20)).unwrap().1.is_ok());
}

#[test]
fn a_truncated_response_is_not_reported_as_an_unknown_name() {
    let server = Server::start(Node::new(1));
    let mut buffer = [0; 512];
    let bind = |_| {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        UdpSocket::bind(tcp.local_addr().unwrap()).ok().zip(Some(tcp))
    };
    let (name_server, tcp) = (0..100).find_map(bind).unwrap();
    name_server.set_nonblocking(true).and(tcp.set_nonblocking(true)).unwrap();
    let mut producer = resolving(&server, &[&name_server]);
    let error = (0..1_000).find_map(|_| {
        drop(tcp.accept());
        while let Ok((bytes, client)) = name_server.recv_from(&mut buffer) {
            let mut reply = Packet::parse(&buffer[..bytes]).unwrap().into_reply();
            reply.set_flags(PacketFlag::TRUNCATION);
            name_server.send_to(&reply.build_bytes_vec().unwrap(), client).unwrap();
        }
        producer.poll(Duration::from_millis(10)).is_none().then(|| producer.connection_error())?
    });
    assert!(error.unwrap().message.contains(&name_server.local_addr().unwrap().to_string()));
}

#[test]
fn an_unknown_name_is_reported_and_resolved_again() {
    let server = Server::start(Node::new(1).with_topic("t", 1));
    let name_server = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut producer = resolving(&server, &[&name_server]);
    (0..2).for_each(|_| answer(&name_server, RCODE::NameError));
    let error = (0..100).find_map(|_| {
        producer.poll(Duration::from_millis(10)).is_none().then(|| producer.connection_error())?
    });
    assert!(error.unwrap().message.contains("\"node.test.\": it has no address"));
    std::thread::scope(|scope| {
        scope.spawn(|| (0..2).for_each(|_| answer(&name_server, RCODE::NoError)));
        assert_eq!(next_tag(&mut producer), 7);
    });
}
