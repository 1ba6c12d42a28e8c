//! Tests of lookups against name servers on loopback that are slow, old or broken.

use super::*;
use rustix::event::{PollFd, PollFlags, poll};
use simple_dns::rdata::{CNAME, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord, TYPE};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use std::time::Instant;

const NODE: Ipv4Addr = Ipv4Addr::LOCALHOST;
const SEARCH: &str = "search a.test b.test\n";

/// A healthy server's response, for a test to change. Only `node.b.test` exists.
struct Reply<'a> {
    packet: Packet<'a>,
    is_ipv6: bool,
    has_edns: bool,
    delay: Duration,
}

type Behavior = fn(&mut Reply<'_>);

const NEVER: Duration = Duration::from_secs(3600);
const HEALTHY: Behavior = |_| {};
const SILENT: Behavior = |reply| reply.delay = NEVER;

impl Reply<'_> {
    fn add(&mut self, owner: &'static str, data: RData<'static>) {
        self.packet.answers.push(ResourceRecord::new(Name::new_unchecked(owner), CLASS::IN, 1, data));
    }

    fn fail(&mut self, code: RCODE) {
        self.packet.answers.clear();
        *self.packet.rcode_mut() = code;
    }
}

fn respond(request: &[u8], behavior: Behavior) -> (Duration, Vec<u8>) {
    let request = Packet::parse(request).unwrap();
    let question = &request.questions[0];
    let has_edns = request.opt().is_some();
    let is_ipv6 = question.qtype == TYPE::AAAA.into();
    let exists = question.qname.to_string() == "node.b.test";
    let mut reply = Reply { packet: request.into_reply(), is_ipv6, has_edns, delay: Duration::ZERO };
    *reply.packet.opt_mut() = None;
    reply.packet.set_flags(PacketFlag::RECURSION_AVAILABLE);
    if !exists {
        reply.fail(RCODE::NameError);
    } else if !is_ipv6 {
        reply.add("node.b.test", RData::A(NODE.into()));
    }
    behavior(&mut reply);
    (reply.delay, reply.packet.build_bytes_vec().unwrap())
}

/// A lookup of `node`. The name servers are always the test's own.
struct Case<'a> {
    resolv_conf: &'a str,
    variable: fn(&str) -> Option<String>,
    timeout: Duration,
    /// One name server for each. They apply to UDP; over TCP each server is healthy.
    behaviors: &'a [Behavior],
}

fn case(behaviors: &[Behavior]) -> Case<'_> {
    Case { resolv_conf: SEARCH, variable: |_| None, timeout: Duration::from_secs(30), behaviors }
}

impl Case<'_> {
    /// Advances the lookup only when a reactor would. The servers run on the same thread, so a call that
    /// waited for a response would never get one.
    fn drive(&self, servers: &[SocketAddr], mut serve: impl FnMut()) -> Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), self.resolv_conf).unwrap();
        let file = file.path().to_str().unwrap();
        let sources = Sources { file, servers: Some(servers), variable: self.variable };
        let began = Instant::now();
        let mut resolution = Lookup::begin(&sources, ("node", 9), Moment(self.timeout), Moment::default())?;
        loop {
            let lookup = match resolution {
                Resolution::Done(found) => return Ok(format!("{found:?}")),
                Resolution::Pending(lookup) => lookup,
            };
            let wait = Timespec { tv_sec: 0, tv_nsec: 5_000_000 };
            while poll(&mut [PollFd::new(&lookup.epoll, PollFlags::IN)], Some(&wait)) != Ok(1)
                && began.elapsed() < lookup.deadline.0
            {
                serve();
            }
            resolution = lookup.advance(Moment(began.elapsed()))?;
        }
    }

    fn run(&self) -> Result<String> {
        let bind = || {
            let tcp = TcpListener::bind((NODE, 0)).unwrap();
            let udp = UdpSocket::bind(tcp.local_addr().unwrap()).ok()?;
            udp.set_nonblocking(true).and(tcp.set_nonblocking(true)).unwrap();
            Some((udp, tcp))
        };
        let servers = Vec::from_iter(std::iter::repeat_with(bind).flatten().zip(self.behaviors));
        let addresses = Vec::from_iter(servers.iter().map(|((udp, _), _)| udp.local_addr().unwrap()));
        let mut datagrams = Vec::new();
        let mut streams = Vec::new();
        let mut buffer = [0; 512];
        self.drive(&addresses, || {
            for ((udp, tcp), behavior) in &servers {
                while let Ok((size, client)) = udp.recv_from(&mut buffer) {
                    let (delay, bytes) = respond(&buffer[..size], **behavior);
                    datagrams.push((Instant::now() + delay, udp, client, bytes));
                }
                while let Ok((stream, _)) = tcp.accept() {
                    stream.set_nonblocking(true).and(stream.set_nodelay(true)).unwrap();
                    streams.push(stream);
                }
            }
            for (_, udp, client, bytes) in datagrams.extract_if(.., |(at, ..)| *at <= Instant::now()) {
                udp.send_to(&bytes, client).unwrap();
            }
            for stream in &mut streams {
                let mut size = [0; 2];
                while stream.read_exact(&mut size).is_ok() {
                    let request = &mut buffer[..usize::from(u16::from_be_bytes(size))];
                    stream.read_exact(request).unwrap();
                    let (_, bytes) = respond(request, HEALTHY);
                    let _ = stream.write_all(&[&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat());
                }
            }
        })
    }

    #[track_caller]
    fn finds_the_node(&self) {
        assert_eq!(self.run().unwrap(), "[127.0.0.1:9]");
    }
}

#[test]
fn a_lookup_starts_no_thread() {
    // A new thread inherits the name of its creator, which tells it from the threads of other tests.
    const NAME: &str = "dns-only-thread";
    let only_thread: Behavior = |_| {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
        assert_eq!(names.filter(|name| name.trim() == NAME).count(), 1);
    };
    let thread = std::thread::Builder::new().name(NAME.to_owned());
    thread.spawn(move || case(&[only_thread]).finds_the_node()).unwrap().join().unwrap();
}

#[test]
fn a_slow_name_server_gets_more_time_in_later_rounds() {
    let slow: Behavior = |reply| reply.delay = Duration::from_millis(1_200);
    Case { resolv_conf: "search b.test", ..case(&[slow]) }.finds_the_node();
}

#[test]
fn silent_and_refusing_servers_are_skipped_whatever_the_files_timeout_is() {
    let behaviors = [SILENT, |reply| reply.fail(RCODE::Refused), HEALTHY];
    let resolv_conf = &format!("{SEARCH}options timeout:30 attempts:1");
    Case { resolv_conf, timeout: Duration::from_millis(4_900), ..case(&behaviors) }.finds_the_node();
}

#[test]
fn ipv4_addresses_come_first() {
    let late_ipv4: Behavior = |reply| match reply.is_ipv6 {
        true => reply.add("node.b.test", RData::AAAA(Ipv6Addr::LOCALHOST.into())),
        false => reply.delay = Duration::from_millis(50),
    };
    let found = Case { resolv_conf: "domain b.test", ..case(&[late_ipv4]) }.run();
    assert_eq!(found.unwrap(), "[127.0.0.1:9, [::1]:9]");
}

#[test]
fn edns_is_tried_first_and_may_be_rejected() {
    case(&[|reply| assert!(reply.has_edns)]).finds_the_node();
    let rejects: Behavior = |reply| {
        if reply.has_edns {
            reply.fail(RCODE::FormatError);
        }
    };
    case(&[rejects]).finds_the_node();
}

#[test]
fn dropped_or_denied_aaaa_queries_do_not_hide_the_address() {
    let drops: Behavior = |reply| reply.delay = NEVER * u32::from(reply.is_ipv6);
    Case { resolv_conf: "search b.test", ..case(&[drops]) }.finds_the_node();
    let denies: Behavior = |reply| {
        if reply.is_ipv6 {
            reply.fail(RCODE::NameError);
        }
    };
    case(&[denies]).finds_the_node();
}

#[test]
fn no_aaaa_in_the_file_or_the_environment_stops_aaaa_queries() {
    let only_ipv4: [Behavior; 1] = [|reply| assert!(!reply.is_ipv6)];
    Case { resolv_conf: &format!("{SEARCH}options rotate no-aaaa"), ..case(&only_ipv4) }.finds_the_node();
    let variable = |name: &str| (name == "RES_OPTIONS").then(|| "no-aaaa".to_owned());
    Case { variable, ..case(&only_ipv4) }.finds_the_node();
}

#[test]
fn all_domains_of_localdomain_replace_those_of_the_file() {
    let variable = |name: &str| (name == "LOCALDOMAIN").then(|| "a.test b.test".to_owned());
    Case { resolv_conf: "search c.test", variable, ..case(&[HEALTHY]) }.finds_the_node();
}

#[test]
fn tcp_is_used_after_a_truncated_response_or_on_request() {
    let truncates: Behavior = |reply| {
        reply.fail(RCODE::NoError);
        reply.packet.set_flags(PacketFlag::TRUNCATION);
    };
    case(&[truncates]).finds_the_node();
    Case { resolv_conf: &format!("{SEARCH}options use-vc"), ..case(&[SILENT]) }.finds_the_node();
}

#[test]
fn an_alias_is_followed_and_a_response_to_another_question_is_ignored() {
    let alias: Behavior = |reply| {
        if reply.packet.answers.pop().is_some() {
            reply.add("node.b.test", RData::CNAME(CNAME(Name::new_unchecked("real.test"))));
            reply.add("real.test", RData::A(NODE.into()));
        }
    };
    let confused: Behavior = |reply| {
        reply.packet.questions[0].qname = Name::new_unchecked("other.test");
        reply.fail(RCODE::NameError);
    };
    case(&[confused, alias]).finds_the_node();
}

#[test]
fn an_error_names_its_cause() {
    let message = |case: Case<'_>| case.run().unwrap_err().message;
    let silent = message(Case { timeout: Duration::from_millis(100), ..case(&[SILENT]) });
    assert!(silent.contains("did not respond") && silent.contains("resolver=system"), "{silent}");
    assert!(message(case(&[])).contains("No DNS servers"));
    assert!(message(case(&[|reply| reply.fail(RCODE::Refused)])).contains("refused query"));
    assert!(message(Case { resolv_conf: "search a.test", ..case(&[HEALTHY]) }).contains("it has no address"));
}
