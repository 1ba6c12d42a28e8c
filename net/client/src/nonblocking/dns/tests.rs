//! Tests of lookups against name servers on loopback that are slow, old or broken. Time is simulated.

use super::*;
use simple_dns::rdata::{CNAME, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord, TYPE};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

const NODE: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The node does not listen here.
const OTHER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// A healthy server's response, for a test to change. Only the second search domain has the host.
struct Reply<'a> {
    packet: Packet<'a>,
    is_ipv6: bool,
    has_edns: bool,
    exists: bool,
    delay_ms: u64,
    bytes_max: usize,
}

type Behavior = fn(&mut Reply<'_>);

const NEVER: u64 = 1 << 40;
const HEALTHY: Behavior = |_| {};
const SILENT: Behavior = |reply| reply.delay_ms = NEVER;

impl Reply<'_> {
    fn add(&mut self, owner: &'static str, data: RData<'static>) {
        self.packet.answers.push(ResourceRecord::new(Name::new_unchecked(owner), CLASS::IN, 1, data));
    }

    fn fail(&mut self, code: RCODE) {
        self.packet.answers.clear();
        *self.packet.rcode_mut() = code;
    }
}

fn respond(request: &[u8], behavior: Behavior) -> (u64, Vec<u8>) {
    let request = Packet::parse(request).unwrap();
    let question = &request.questions[0];
    let has_edns = request.opt().is_some();
    let is_ipv6 = question.qtype == TYPE::AAAA.into();
    let exists = question.qname.to_string() == "node.b.test";
    let mut reply =
        Reply { packet: request.into_reply(), is_ipv6, has_edns, exists, delay_ms: 0, bytes_max: usize::MAX };
    reply.packet.set_flags(PacketFlag::RECURSION_AVAILABLE);
    if !exists {
        reply.fail(RCODE::NameError);
    } else if !is_ipv6 {
        reply.add("NODE.b.test", RData::A(NODE.into()));
    }
    behavior(&mut reply);
    let mut bytes = reply.packet.build_bytes_vec().unwrap();
    bytes.truncate(reply.bytes_max);
    (reply.delay_ms, bytes)
}

fn plan(servers: Vec<SocketAddr>, node: &TcpListener) -> SearchPlan {
    SearchPlan {
        host: "node".into(),
        port: node.local_addr().unwrap().port(),
        names: ["node.a.test", "node.b.test", "node"].map(String::from).into(),
        servers,
        uses_tcp: false,
        uses_ipv6: true,
        deadline: Moment(Duration::from_secs(5)),
    }
}

/// Advances a lookup only when a reactor would. Returns the milliseconds until it has connected.
fn run(plan: SearchPlan, mut serve: impl FnMut(u64)) -> Result<u64> {
    let mut lookup = Lookup::begin(plan, Moment::default())?;
    for ms in (0..6_000).step_by(10) {
        serve(ms);
        let now = Moment(Duration::from_millis(ms));
        let wait = Timespec { tv_sec: 0, tv_nsec: 500_000 };
        let is_ready = poll(&mut [PollFd::new(&lookup.epoll, PollFlags::IN)], Some(&wait)) == Ok(1);
        if is_ready || lookup.deadline().is_some_and(|deadline| deadline <= now) {
            let Socket::Resolving(next) = lookup.advance("node", 0, now)? else { return Ok(ms) };
            lookup = next;
        }
    }
    panic!("the lookup has outlived its deadline: {lookup:?}");
}

/// The behaviors apply to UDP. Over TCP each server is healthy, and sends a response in two parts.
fn connect_with(behaviors: &[Behavior], change: fn(&mut SearchPlan)) -> Result<u64> {
    let bind = || {
        let tcp = TcpListener::bind((NODE, 0)).unwrap();
        let udp = UdpSocket::bind(tcp.local_addr().unwrap()).ok()?;
        udp.set_nonblocking(true).and(tcp.set_nonblocking(true)).unwrap();
        Some((udp, tcp))
    };
    let servers = Vec::from_iter(std::iter::repeat_with(bind).flatten().zip(behaviors));
    let node = TcpListener::bind((NODE, 0)).unwrap();
    let mut plan = plan(servers.iter().map(|((udp, _), _)| udp.local_addr().unwrap()).collect(), &node);
    change(&mut plan);
    let mut datagrams = Vec::new();
    let mut streams = Vec::new();
    let mut buffer = [0; 512];
    run(plan, |now| {
        for ((udp, tcp), behavior) in &servers {
            while let Ok((size, client)) = udp.recv_from(&mut buffer) {
                let (delay, bytes) = respond(&buffer[..size], **behavior);
                datagrams.push((now + delay, udp, client, bytes));
            }
            while let Ok((stream, _)) = tcp.accept() {
                stream.set_nonblocking(true).and(stream.set_nodelay(true)).unwrap();
                streams.push((stream, Vec::new()));
            }
        }
        for (_, udp, client, bytes) in datagrams.iter().filter(|(at, ..)| *at == now) {
            udp.send_to(bytes, *client).unwrap();
        }
        for (stream, rest) in &mut streams {
            let _ = stream.write_all(&std::mem::take(rest));
            if let Ok(size @ 3..) = stream.read(&mut buffer) {
                *rest = respond(&buffer[2..size], HEALTHY).1;
                let _ = stream.write_all(&(rest.len() as u16).to_be_bytes());
            }
        }
    })
}

fn connect(behaviors: &[Behavior]) -> Result<u64> {
    connect_with(behaviors, |_| {})
}

#[test]
fn a_late_response_counts() {
    connect(&[|reply| reply.delay_ms = 2_000]).unwrap();
}

#[test]
fn silent_servers_delay_only_the_first_name() {
    assert!(connect(&[SILENT, SILENT, HEALTHY]).unwrap() < 3_000);
}

#[test]
fn a_late_address_is_tried_after_the_other_family_is_refused() {
    let late_ipv4: Behavior = |reply| match reply.is_ipv6 {
        true => reply.add("node.b.test", RData::AAAA(OTHER.to_ipv6_mapped().into())),
        false => reply.delay_ms = 700,
    };
    connect(&[late_ipv4]).unwrap();
}

#[test]
fn edns_may_be_rejected_with_a_bare_header_or_dropped() {
    let rejects: Behavior = |reply| {
        if reply.has_edns {
            reply.fail(RCODE::FormatError);
            reply.bytes_max = 12;
        }
    };
    assert!(connect(&[rejects]).unwrap() < 1_000);
    connect(&[|reply| reply.delay_ms = NEVER * u64::from(reply.has_edns)]).unwrap();
}

#[test]
fn a_server_without_recursion_is_skipped() {
    let refers: Behavior = |reply| {
        reply.fail(RCODE::NoError);
        reply.packet.remove_flags(PacketFlag::RECURSION_AVAILABLE);
    };
    connect(&[refers, |reply| reply.fail(RCODE::Refused), HEALTHY]).unwrap();
    assert!(connect(&[refers]).unwrap_err().message.contains("no recursion"));
}

#[test]
fn the_search_continues_if_aaaa_queries_are_dropped() {
    const DROPS: Behavior = |reply| reply.delay_ms = NEVER * u64::from(reply.is_ipv6);
    assert!(connect(&[DROPS]).unwrap() < 1_000);
    let has_empty_wildcard: Behavior = |reply| {
        *reply.packet.rcode_mut() = RCODE::NoError;
        DROPS(reply);
    };
    connect(&[has_empty_wildcard]).unwrap();
    connect_with(&[|reply| assert!(!reply.is_ipv6)], |plan| plan.uses_ipv6 = false).unwrap();
}

#[test]
fn errors_for_aaaa_or_for_another_domain_do_not_hide_the_address() {
    let broken: Behavior = |reply| match (reply.exists, reply.is_ipv6) {
        (false, _) => reply.fail(RCODE::ServerFailure),
        (true, true) => reply.fail(RCODE::NameError),
        (true, false) => reply.delay_ms = 3_000,
    };
    connect(&[broken]).unwrap();
    connect_with(&[HEALTHY], |plan| plan.names.push_front("long.".repeat(60))).unwrap();
}

#[test]
fn tcp_is_used_after_a_truncated_response_or_on_request() {
    let truncates: Behavior = |reply| {
        reply.packet.set_flags(PacketFlag::TRUNCATION);
        reply.bytes_max = 20;
    };
    connect(&[truncates]).unwrap();
    connect_with(&[SILENT], |plan| plan.uses_tcp = true).unwrap();
}

#[test]
fn only_the_addresses_of_the_name_and_its_aliases_count() {
    fn alias(reply: &mut Reply<'_>, target: &'static str) {
        reply.packet.answers.clear();
        reply.add("real.test", RData::A(NODE.into()));
        reply.add("between.test", RData::CNAME(CNAME(Name::new_unchecked(target))));
        reply.add("node.b.test", RData::CNAME(CNAME(Name::new_unchecked("between.test"))));
    }
    connect(&[|reply| alias(reply, "real.test")]).unwrap();
    assert!(connect(&[|reply| alias(reply, "node.b.test")]).unwrap_err().message.contains("no address"));
    let confused: Behavior = |reply| {
        reply.packet.questions[0].qname = Name::new_unchecked("other.test");
        reply.fail(RCODE::NameError);
    };
    connect(&[confused, HEALTHY]).unwrap();
}

#[test]
fn an_error_names_its_cause() {
    let message = connect(&[SILENT]).unwrap_err().message;
    assert!(message.contains("did not respond") && message.contains("resolver=system"), "{message}");
    assert!(connect(&[]).unwrap_err().message.contains("no name server"));
    let dead_node: Behavior =
        |reply| reply.packet.answers.iter_mut().for_each(|record| record.rdata = RData::A(OTHER.into()));
    assert!(connect(&[dead_node]).unwrap_err().message.contains("failed to connect to 127.0.0.2"));
}
