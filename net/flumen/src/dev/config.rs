//! The settings and addresses of the nodes of `flumen dev`.

use flumen_cli::args::dev::DevArgs;
use flumen_config::{Config, LoadedConfig, NATIVE_PORT, Override, allowed_cpus};
use flumen_model::{Code, Error, Result};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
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
        let message = format!("`flumen dev` does not take the key {}; use `flumen start`", pair.key);
        return Err(Error::new(Code::InvalidSetting, message));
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
    settings.push(("native", listen_address(args, NATIVE_PORT + NATIVE_PORT_STEP * index)?));
    settings.push(("kafka", listen_address(args, KAFKA_PORT + index)?));
    if index == 0 {
        settings.push(("http", listen_address(args, HTTP_PORT)?));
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

/// A usual port that is in use is an error: with another one, the user's clients would reach the wrong
/// broker.
fn listen_address(args: &DevArgs, usual_port: u16) -> Result<String> {
    let port = if args.free_ports || !args.command.is_empty() { 0 } else { usual_port };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    TcpListener::bind(address).map_err(|error| {
        let remedy = "stop the program that uses it, or pass --free-ports";
        Error::new(Code::NotReady, format!("failed to listen on {address}: {error}; {remedy}"))
    })?;
    Ok(address.to_string())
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
