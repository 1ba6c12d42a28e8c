//! The identity of a member that subscribes by pattern. While ACLs are enforced, its pattern matches only the
//! topics that it may describe.

use crate::security::SecurityTables;
use flumen_model::security::{Operation, ResourceType};
use std::net::{IpAddr, Ipv6Addr};

/// The part of a member's identity that ACLs can distinguish, so that members with the same rights share one
/// subscription.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::groups) struct Subscriber {
    principals: Box<str>,
    /// The member's address, if an ACL named it at the member's last heartbeat.
    host: Option<IpAddr>,
}

impl Subscriber {
    pub(in crate::groups) fn new(principals: &str, host: IpAddr, security: &SecurityTables) -> Subscriber {
        Subscriber {
            principals: security.principals_in_acls(principals).into(),
            host: security.host_in_acls(host),
        }
    }

    pub(super) fn may_describe(&self, topic: &str, security: &SecurityTables) -> bool {
        security.allows_from(&self.principals, self.host, Operation::Describe, ResourceType::Topic, topic)
    }

    /// The approximate memory use.
    pub(super) fn bytes(&self) -> u64 {
        (size_of::<Subscriber>() + self.principals.len()) as u64
    }

    /// Appends the durable form.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend((self.principals.len() as u16).to_le_bytes());
        out.extend(self.principals.bytes());
        out.push(self.host.is_some().into());
        out.extend(self.host.into_iter().flat_map(|host| match host {
            IpAddr::V4(host) => host.to_ipv6_mapped().octets(),
            IpAddr::V6(host) => host.octets(),
        }));
    }

    /// Decodes the durable form, and returns the bytes after it.
    pub(super) fn read(bytes: &[u8]) -> Option<(Subscriber, &[u8])> {
        let (len, rest) = bytes.split_first_chunk()?;
        let (principals, rest) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
        let (host, rest) = match rest.split_first()? {
            (0, rest) => (None, rest),
            (_, rest) => {
                let (octets, rest) = rest.split_first_chunk::<16>()?;
                (Some(Ipv6Addr::from(*octets).to_canonical()), rest)
            }
        };
        Some((Subscriber { principals: str::from_utf8(principals).ok()?.into(), host }, rest))
    }
}
