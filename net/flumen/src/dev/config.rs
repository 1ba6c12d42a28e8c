//! The settings and addresses of the nodes of `flumen dev`.

use flumen_cli::args::dev::DevArgs;
use flumen_config::{Config, LoadedConfig, NATIVE_PORT, Override, allowed_cpus};
use flumen_model::{Code, Error, Result};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;

const KAFKA_PORT: u16 = 9092;
const HTTP_PORT: u16 = 9645;
/// The next node's native port is this much higher, which skips the console's.
const NATIVE_PORT_STEP: u16 = 10;

/// A small node that starts quickly, and leaves the CPU to the tests. `--set` overrides these.
const DEFAULTS: [(&str, &str); 9] = [
    ("shards", "1"),
    ("journal_bytes", "64MiB"),
    ("cache_bytes", "64MiB"),
    ("spin_us", "0"),
    ("log_level", "error"),
    ("limits.disk_reserve_bytes", "0"),
    ("limits.disk_refuse_bytes", "128MiB"),
    ("limits.disk_warn_bytes", "256MiB"),
    ("limits.group_initial_rebalance_delay_ms", "0ms"),
];

/// These would make a node reachable, lasting, or part of another cluster.
const FIXED_KEYS: [&str; 11] = [
    "data",
    "native",
    "kafka",
    "http",
    "peer",
    "initial_cluster",
    "form",
    "join",
    "node",
    "insecure",
    "security",
];

pub(super) fn of_nodes(args: &DevArgs, directory: &Path) -> Result<Vec<Config>> {
    if let Some(pair) = args.set.iter().find(|pair| FIXED_KEYS.contains(&pair.key.as_str())) {
        let message = format!(
            "`flumen dev` does not take the key {}; use `flumen start`, or for addresses --port and --listen",
            pair.key
        );
        return Err(Error::new(Code::InvalidSetting, message));
    }
    let is_unusable = |host: &str| host.contains("://") || host.split(':').next() == Some("0.0.0.0");
    if args.advertise.as_deref().is_some_and(is_unusable) {
        let message =
            "--advertise needs a host that clients can reach, without a protocol, such as localhost:9092";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let peers = peer_addresses(args.nodes).map_err(|error| {
        Error::new(Code::NotReady, format!("failed to find free ports on loopback: {error}"))
    })?;
    let config_of = |index| {
        let mut config = LoadedConfig::read(None, &overrides(args, index, &peers)?)?.config;
        config.data = directory.join(format!("node{}", index + 1)).into();
        config.limits.caps_replication_factor = true;
        Ok(config)
    };
    (0..args.nodes).map(config_of).collect()
}

fn overrides(args: &DevArgs, index: u16, peers: &[SocketAddr]) -> Result<Vec<Override>> {
    let mut settings = Vec::from_iter(DEFAULTS.map(|(key, value)| (key, value.to_owned())));
    // A core is pinned, and parallel test runs must not all take the first CPU.
    let cpus = allowed_cpus()?;
    let cpu = cpus[(std::process::id() as usize + usize::from(index)) % cpus.len()];
    settings.push(("cores", cpu.to_string()));
    let port = |chosen: Option<u16>, usual: u16, step: u16| match chosen {
        None if args.free_ports || !args.command.is_empty() => 0,
        _ => chosen.unwrap_or(usual) + step * index,
    };
    let native = (args.listen, port(args.native_port, NATIVE_PORT, NATIVE_PORT_STEP));
    settings.push(("native", free_address(native.into(), "--native-port")?));
    settings.push(("kafka", free_address((args.listen, port(args.port, KAFKA_PORT, 1)).into(), "--port")?));
    if index == 0 {
        // The console has no login here, so it stays on loopback.
        let http = (Ipv4Addr::LOCALHOST, port(args.http_port, HTTP_PORT, 0));
        settings.push(("http", free_address(http.into(), "--http-port")?));
    }
    if !args.listen.is_loopback() {
        settings.push(("insecure", true.to_string()));
    }
    if args.listen.is_unspecified() {
        let local = locally((args.listen, 0).into()).ip().to_string();
        settings.extend([("native_advertised", local.clone()), ("kafka_advertised", local)]);
    }
    if let Some(advertised) = &args.advertise {
        settings.push(("kafka_advertised", advertised_by_node(advertised, index)));
    }
    if let Some(peer) = peers.get(usize::from(index)) {
        let members = Vec::from_iter((1..).zip(peers).map(|(node, address)| format!("{node}={address}")));
        settings.push(("peer", peer.to_string()));
        settings.push(("initial_cluster", members.join(",")));
    }
    settings.extend(args.set.iter().map(|pair| (pair.key.as_str(), pair.value.clone())));
    let to_override =
        |(key, text): (&str, String)| Override { path: key.to_owned(), text, flag: "--set".to_owned() };
    Ok(settings.into_iter().map(to_override).collect())
}

/// A port that is in use is an error: with another one, the user's clients would reach the wrong broker.
fn free_address(address: SocketAddr, flag: &str) -> Result<String> {
    TcpListener::bind(address).map_err(|error| {
        let remedy = if error.kind() == io::ErrorKind::AddrNotAvailable {
            "give --listen an address of this machine".to_owned()
        } else {
            format!("stop the program that uses it, or pass --free-ports, or choose another with {flag}")
        };
        Error::new(Code::NotReady, format!("failed to listen on {address}: {error}; {remedy}"))
    })?;
    Ok(address.to_string())
}

/// The address at which this machine reaches a listener.
pub(super) fn locally(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) if address.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, address.port()).into(),
        SocketAddr::V6(_) if address.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, address.port()).into(),
        _ => address,
    }
}

/// The value of `--advertise`, with the port of this node if it has one. The settings report an invalid value.
fn advertised_by_node(advertised: &str, index: u16) -> String {
    let host_and_port =
        advertised.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let own = host_and_port
        .and_then(|(host, port)| Some((host, port.parse::<u32>().ok()?.checked_add(index.into())?)));
    own.map_or_else(|| advertised.to_owned(), |(host, port)| format!("{host}:{port}"))
}

/// The members must know each other's ports before they listen. They use a loopback address of this process's
/// own, so that another listener on 127.0.0.1 cannot take a port in between.
fn peer_addresses(nodes: u16) -> io::Result<Vec<SocketAddr>> {
    if nodes == 1 {
        return Ok(Vec::new());
    }
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, 1 + high, middle, low);
    let listeners = (0..nodes).map(|_| TcpListener::bind((host, 0))).collect::<io::Result<Vec<_>>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}
