//! Name resolution without a thread: literal addresses, the hosts file, and then DNS. Nothing is cached, so
//! each connection sees changed addresses and settings.

use super::dns::{Lookup, Sources};
use crate::core::moment::Moment;
use flumen_model::{Code, Error, Result, text};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// How host names are resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resolver {
    /// With `/etc/hosts`, and the name servers and search domains of `/etc/resolv.conf`.
    #[default]
    Dns,
    /// With `/etc/hosts` and the search domains of `/etc/resolv.conf`, but with these name servers.
    NameServers(Vec<SocketAddr>),
    /// With the C library, which also knows mDNS and other NSS sources, **but blocks**.
    System,
}

pub(super) enum Resolution {
    Done(Vec<SocketAddr>),
    Pending(Lookup),
}

impl Resolver {
    /// Starts to resolve `host:port`.
    pub(super) fn resolve(
        &self,
        address: &str,
        connect_timeout: Duration,
        now: Moment,
    ) -> Result<Resolution> {
        if let Ok(literal) = address.parse() {
            return Ok(Resolution::Done(vec![literal]));
        }
        if *self == Resolver::System {
            let found = address.to_socket_addrs().map_err(|error| unresolved(address, error))?;
            return Ok(Resolution::Done(found.collect()));
        }
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| unresolved(address, "it is not host:port"))?;
        let listed = in_hosts_file(&read("/etc/hosts"), host);
        if !listed.is_empty() {
            return Ok(Resolution::Done(listed.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()));
        }
        let sources = Sources {
            file: "/etc/resolv.conf",
            servers: if let Resolver::NameServers(servers) = self { Some(servers) } else { None },
            variable: |name| std::env::var(name).ok(),
        };
        // The lookup ends just before the connection attempt, so that the error names the name servers.
        Lookup::begin(&sources, (host, port), now.plus(connect_timeout - connect_timeout / 50), now)
    }
}

/// As in the C library, a missing file counts as empty, and a comment may have any encoding.
pub(super) fn read(path: &str) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned()
}

/// c-ares merges all lines that share a name. With an alias for a whole cluster, the name of each node would
/// then resolve to the first node.
fn in_hosts_file(text: &str, host: &str) -> Vec<IpAddr> {
    let host = host.trim_end_matches('.');
    let is_host = |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host);
    let address_in = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        words.next()?.parse().ok().filter(|_| words.any(is_host))
    };
    let found: Vec<IpAddr> = text.lines().filter_map(address_in).collect();
    // The names under `localhost` are loopback too (RFC 6761).
    if found.is_empty() && host.rsplit('.').next().is_some_and(|top| top.eq_ignore_ascii_case("localhost")) {
        vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
    } else {
        found
    }
}

#[cold]
pub(super) fn unresolved(host: &str, cause: impl std::fmt::Display) -> Error {
    Error::new(
        Code::Closed,
        format!("failed to resolve {host:?}: {cause}; check the name and the name servers"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_file_is_read_as_people_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let saved =
            b"\xef\xbb\xbf10.0.0.1\tOne.Example one # two\r\n\r\n#10.0.0.2 one\nbad one\n  fd00::1   one.";
        std::fs::write(file.path(), saved).unwrap();
        let text = &read(file.path().to_str().unwrap());
        assert_eq!(format!("{:?}", in_hosts_file(text, "ONE")), "[10.0.0.1, fd00::1]");
        assert_eq!(format!("{:?}", in_hosts_file(text, "one.example.")), "[10.0.0.1]");
        assert!(in_hosts_file(text, "two").is_empty());
        assert!(["localhost", "a.localhost."].iter().all(|host| in_hosts_file("", host)[0].is_loopback()));
    }

    #[test]
    fn nodes_that_share_an_alias_keep_their_own_addresses() {
        let text = "10.0.0.1 one all\n10.0.0.2 two all\n";
        assert_eq!(format!("{:?}", in_hosts_file(text, "two")), "[10.0.0.2]");
        assert_eq!(format!("{:?}", in_hosts_file(text, "all")), "[10.0.0.1, 10.0.0.2]");
    }
}
