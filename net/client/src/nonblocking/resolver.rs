//! Name resolution without a thread: literal addresses, the hosts file, and then DNS. Nothing is cached, so
//! each connection sees changed addresses and settings.

use super::dns::{Lookup, SearchPlan};
use crate::core::moment::Moment;
use flumen_model::{Code, Error, Result};
use resolv_conf::{Config, ScopedIp};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, ToSocketAddrs};
use std::time::Duration;

const DNS_PORT: u16 = 53;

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
        let config = configuration(read("/etc/resolv.conf"), &read("/proc/sys/kernel/hostname"), |name| {
            std::env::var(name).ok()
        });
        let plan = SearchPlan {
            host: host.to_owned(),
            port,
            names: candidates(&config, host).into(),
            servers: match self {
                Resolver::NameServers(servers) => servers.clone(),
                _ => name_servers(&config),
            },
            uses_tcp: config.use_vc,
            uses_ipv6: !config.no_aaaa,
            // The search ends just before the connection attempt, so that the error names the name servers.
            deadline: now.plus(connect_timeout - connect_timeout / 50),
        };
        Lookup::begin(plan, now).map(Resolution::Pending)
    }
}

/// The settings of resolv.conf(5): the host name's domain, overridden by the file, overridden by the
/// environment.
fn configuration(file: String, host_name: &str, variable: impl Fn(&str) -> Option<String>) -> Config {
    let lines = [
        host_name.split_once('.').map(|(_, domain)| format!("search {domain}")),
        Some(file),
        variable("LOCALDOMAIN").map(|domains| format!("search {domains}")),
        variable("RES_OPTIONS").map(|options| format!("options {options}")),
    ];
    let (config, _unknown_lines) =
        Config::parse_with_errors(lines.map(Option::unwrap_or_default).join("\n").as_bytes());
    config
}

fn name_servers(config: &Config) -> Vec<SocketAddr> {
    let mut servers = Vec::from_iter(config.get_nameservers_or_local().iter().map(name_server));
    if config.rotate {
        let first = usize::from_le_bytes(flumen_tls::random_bytes()) % servers.len();
        servers.rotate_left(first);
    }
    servers
}

/// A missing file counts as empty, as in the C library.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn name_server(ip: &ScopedIp) -> SocketAddr {
    let ScopedIp::V6(ip, Some(zone)) = ip else { return SocketAddr::new(ip.into(), DNS_PORT) };
    let index = zone.parse().or_else(|_| read(&format!("/sys/class/net/{zone}/ifindex")).trim().parse());
    SocketAddrV6::new(*ip, DNS_PORT, 0, index.unwrap_or(0)).into()
}

fn in_hosts_file(text: &str, host: &str) -> Vec<IpAddr> {
    let is_host = |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
    let address_in = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        words.next()?.parse().ok().filter(|_| words.any(is_host))
    };
    let found: Vec<IpAddr> = text.trim_start_matches('\u{feff}').lines().filter_map(address_in).collect();
    if found.is_empty() && is_host("localhost") {
        vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
    } else {
        found
    }
}

/// The names to query, in the order of resolv.conf(5).
fn candidates(config: &Config, host: &str) -> Vec<String> {
    if let Some(absolute) = host.strip_suffix('.') {
        return vec![absolute.to_owned()];
    }
    let domains = config
        .get_last_search_or_domain()
        .map(|domain| domain.trim_matches('.'))
        .filter(|domain| !domain.is_empty());
    let mut names: Vec<_> = domains.map(|domain| format!("{host}.{domain}")).collect();
    let is_qualified = host.matches('.').count() >= config.ndots as usize;
    names.insert(if is_qualified { 0 } else { names.len() }, host.to_owned());
    names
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
        let text = "\u{feff}10.0.0.1\tOne.Example one # two\r\n\r\n#10.0.0.2 one\nbad one\n  fd00::1   one.";
        assert_eq!(format!("{:?}", in_hosts_file(text, "ONE")), "[10.0.0.1, fd00::1]");
        assert_eq!(format!("{:?}", in_hosts_file(text, "one.example.")), "[10.0.0.1]");
        assert!(in_hosts_file(text, "two").is_empty());
        assert!(in_hosts_file("", "localhost")[0].is_loopback());
    }

    #[test]
    fn the_host_names_domain_is_searched_unless_the_file_or_the_environment_has_a_list() {
        let names = |file: &str| candidates(&configuration(file.into(), "me.own.test\n", |_| None), "a");
        assert_eq!(names(""), ["a.own.test", "a"]);
        assert_eq!(names("domain file.test"), ["a.file.test", "a"]);
        assert_eq!(names("search ."), ["a"]);
        let variable = |name: &str| Some(if name == "LOCALDOMAIN" { "x y" } else { "ndots:0" }.to_owned());
        let config = configuration("search file.test\noptions ndots:5".into(), "me", variable);
        assert_eq!(candidates(&config, "a"), ["a", "a.x", "a.y"]);
    }

    #[test]
    fn search_domains_come_first_for_a_name_with_few_dots() {
        let (config, _) = Config::parse_with_errors(b"search ns.test . test.\nunknown\noptions ndots:2\n");
        assert_eq!(candidates(&config, "a.b"), ["a.b.ns.test", "a.b.test", "a.b"]);
        assert_eq!(candidates(&config, "a.b.c")[0], "a.b.c");
        assert_eq!(candidates(&config, "a."), ["a"]);
    }
}
