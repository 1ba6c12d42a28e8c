//! A DNS lookup of a host's IPv4 and IPv6 addresses over a non-blocking UDP socket.

use super::resolver::{Resolution, unresolved};
use crate::core::moment::Moment;
use flumen_model::Result;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

/// The wait for one name server. All attempts together stay below the default connect timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
const ATTEMPTS_MAX: usize = 3;
/// The wait for the second address family once the first has addresses (RFC 8305). Some servers never answer it.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_millis(50);
const RESPONSE_BYTES_MAX: u16 = 4096;
const DATAGRAMS_PER_CALL_MAX: usize = 16;

/// The names and name servers that are left to try.
#[derive(Debug)]
struct Plan {
    host: String,
    port: u16,
    names: VecDeque<String>,
    servers: VecDeque<SocketAddr>,
    /// The failed attempts for the first name.
    failures: usize,
    cause: String,
}

/// A query for one name to one name server.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) socket: UdpSocket,
    pub(super) deadline: Moment,
    /// The ids of the queries without a response.
    pending: Vec<u16>,
    found: Vec<SocketAddr>,
    plan: Box<Plan>,
}

impl Lookup {
    pub(super) fn begin(
        host: &str,
        names: Vec<String>,
        port: u16,
        servers: Vec<SocketAddr>,
        now: Moment,
    ) -> Result<Lookup> {
        let cause = "there is no name server".to_owned();
        Box::new(Plan {
            host: host.to_owned(),
            port,
            names: names.into(),
            servers: servers.into(),
            failures: 0,
            cause,
        })
        .query(now)
    }

    /// Reads the responses, and then checks the deadline: the caller may be late.
    pub(super) fn advance(mut self, now: Moment) -> Result<Resolution> {
        let failure = match (0..DATAGRAMS_PER_CALL_MAX).try_for_each(|_| self.receive(now)) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Some(error),
            _ if self.pending.is_empty() => None,
            _ if now >= self.deadline => Some(ErrorKind::TimedOut.into()),
            _ => return Ok(Resolution::Pending(self)),
        };
        let Lookup { mut found, mut plan, .. } = self;
        if !found.is_empty() {
            found.sort_by_key(SocketAddr::is_ipv6);
            return Ok(Resolution::Done(found));
        }
        match failure {
            Some(error) => plan.next_server(&error),
            None => {
                plan.cause = "it has no address".to_owned();
                plan.next_name();
            }
        }
        plan.query(now).map(Resolution::Pending)
    }

    fn receive(&mut self, now: Moment) -> io::Result<()> {
        let mut buffer = [0; RESPONSE_BYTES_MAX as usize];
        let bytes = self.socket.recv(&mut buffer)?;
        let is_awaited = |packet: &Packet<'_>| {
            packet.has_flags(PacketFlag::RESPONSE) && self.pending.contains(&packet.id())
        };
        let Some(response) = Packet::parse(&buffer[..bytes]).ok().filter(is_awaited) else { return Ok(()) };
        self.pending.retain(|id| *id != response.id());
        // A recursive server follows aliases itself, and includes their addresses.
        for answer in &response.answers {
            let ip: IpAddr = match &answer.rdata {
                RData::A(record) => Ipv4Addr::from(record.address).into(),
                RData::AAAA(record) => Ipv6Addr::from(record.address).into(),
                _ => continue,
            };
            self.found.push(SocketAddr::new(ip, self.plan.port));
            self.deadline = now.plus(SECOND_FAMILY_TIMEOUT);
        }
        match response.rcode() {
            _ if response.has_flags(PacketFlag::TRUNCATION) => {
                Err(io::Error::other("the response is too large for UDP, and needs the system resolver"))
            }
            // The other family may still have addresses.
            _ if !self.pending.is_empty() => Ok(()),
            RCODE::NoError | RCODE::NameError => Ok(()),
            code => Err(io::Error::other(format!("{code:?}"))),
        }
    }
}

impl Plan {
    fn query(mut self: Box<Plan>, now: Moment) -> Result<Lookup> {
        while let (Some(name), Some(server)) = (self.names.front(), self.servers.front()) {
            let id = u16::from_le_bytes(flumen_tls::random_bytes());
            match send_queries(name, *server, [id, !id]) {
                Ok(socket) => {
                    let deadline = now.plus(ATTEMPT_TIMEOUT);
                    return Ok(Lookup {
                        socket,
                        deadline,
                        pending: vec![id, !id],
                        found: Vec::new(),
                        plan: self,
                    });
                }
                Err(error) => self.next_server(&error),
            }
        }
        Err(unresolved(&self.host, &self.cause))
    }

    fn next_server(&mut self, error: &io::Error) {
        self.cause = format!("name server {}: {error}", self.servers[0]);
        self.servers.rotate_left(1);
        self.failures += 1;
        match error.kind() {
            _ if self.failures < ATTEMPTS_MAX => {}
            ErrorKind::TimedOut => self.names.clear(),
            _ => self.next_name(),
        }
    }

    fn next_name(&mut self) {
        self.names.pop_front();
        self.failures = 0;
    }
}

fn send_queries(name: &str, server: SocketAddr, ids: [u16; 2]) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_nonblocking(true)?;
    for (id, family) in ids.into_iter().zip([TYPE::A, TYPE::AAAA]) {
        let mut query = Packet::new_query(id);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        query.questions.push(Question::new(
            Name::new(name).map_err(io::Error::other)?,
            family.into(),
            CLASS::IN.into(),
            false,
        ));
        *query.opt_mut() =
            Some(OPT { opt_codes: Vec::new(), udp_packet_size: RESPONSE_BYTES_MAX, version: 0 });
        socket.send(&query.build_bytes_vec().map_err(io::Error::other)?)?;
    }
    Ok(socket)
}
