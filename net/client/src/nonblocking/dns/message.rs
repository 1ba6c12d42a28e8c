//! The encoding of DNS requests, and the meaning of their responses. No I/O.

use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) const DATAGRAM_BYTES_MAX: u16 = 4096;
const HEADER_BYTES: usize = 12;
const ALIASES_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: u16,
    pub(super) name: String,
    pub(super) family: TYPE,
}

pub(super) enum Response {
    /// Empty if the name has no address of this family.
    Addresses(Vec<IpAddr>),
    UnknownName,
    Truncated,
    /// Another request or server may succeed.
    Rejected(String),
}

impl Request {
    pub(super) fn encode(&self, uses_edns: bool) -> io::Result<Vec<u8>> {
        let mut packet = Packet::new_query(self.id);
        let name = Name::new(&self.name).map_err(io::Error::other)?;
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        packet.questions.push(Question::new(name, self.family.into(), CLASS::IN.into(), false));
        *packet.opt_mut() = uses_edns.then(|| OPT {
            opt_codes: Vec::new(),
            udp_packet_size: DATAGRAM_BYTES_MAX,
            version: 0,
            flags: 0,
        });
        packet.build_bytes_vec().map_err(io::Error::other)
    }

    /// `None` if the bytes are not a response to this request (RFC 5452).
    pub(super) fn decode_response(&self, bytes: &[u8]) -> Option<Response> {
        let header = bytes.get(..HEADER_BYTES)?;
        let has = |flag| header_buffer::has_flags(header, flag).unwrap_or(false);
        if !header.starts_with(&self.id.to_be_bytes()) || !has(PacketFlag::RESPONSE) {
            return None;
        }
        // An error or a truncated response may lack the question, or end within a record.
        let code = header_buffer::rcode(header).ok()?;
        if !matches!(code, RCODE::NoError | RCODE::NameError) {
            return Some(Response::Rejected(format!("{code:?}")));
        }
        let name = Name::new_unchecked(&self.name);
        let packet = Packet::parse(bytes).ok().filter(|packet| match &packet.questions[..] {
            [only] => only.qname == name && only.qtype == self.family.into(),
            _ => false,
        });
        let found = packet.as_ref().map_or(Vec::new(), |packet| self.addresses(packet));
        if found.is_empty() && has(PacketFlag::TRUNCATION) {
            return Some(Response::Truncated);
        }
        let is_final = has(PacketFlag::RECURSION_AVAILABLE) || has(PacketFlag::AUTHORITATIVE_ANSWER);
        Some(match packet?.rcode() {
            RCODE::NameError => Response::UnknownName,
            RCODE::NoError if is_final || !found.is_empty() => Response::Addresses(found),
            RCODE::NoError => Response::Rejected("it offers no recursion".to_owned()),
            extended => Response::Rejected(format!("{extended:?}")),
        })
    }

    /// The addresses of the name and of its aliases, which may come in any order.
    fn addresses(&self, packet: &Packet<'_>) -> Vec<IpAddr> {
        let aliases = std::iter::successors(Some(&packet.questions[0].qname), |name| {
            packet.answers.iter().find_map(|record| match &record.rdata {
                RData::CNAME(target) if record.name == **name => Some(&target.0),
                _ => None,
            })
        });
        let owners = Vec::from_iter(aliases.take(ALIASES_MAX));
        let owned = packet.answers.iter().filter(|record| owners.contains(&&record.name));
        Vec::from_iter(owned.filter_map(|record| match (&record.rdata, self.family) {
            (RData::A(ip), TYPE::A) => Some(IpAddr::from(Ipv4Addr::from(ip.address))),
            (RData::AAAA(ip), TYPE::AAAA) => Some(Ipv6Addr::from(ip.address).into()),
            _ => None,
        }))
    }
}
