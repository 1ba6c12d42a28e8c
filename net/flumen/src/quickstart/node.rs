//! The quickstart's node: the same code as `flumen start`, over real TCP, with small limits and its own data
//! directory.

use crate::start::{RunningNode, launch};
use flumen_admin::node_client::NodeClient;
use flumen_config::{Config, NATIVE_PORT};
use flumen_http::HttpServer;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Result};
use flumen_wire::{CreateTopicRequest, TopicMetadata};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

/// The HTTP address that the manual uses.
pub(super) const HTTP: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9645);
/// More shards would show nothing new, and each needs a journal.
const SHARDS_MAX: u16 = 4;
/// Partitions per shard, so that every shard gets every kind of work.
const PARTITIONS_PER_SHARD: u32 = 2;

/// A node that is ready for clients.
pub(crate) struct Node {
    /// The handle to its threads.
    pub(crate) running: RunningNode,
    /// Its native listen address.
    pub(crate) address: SocketAddr,
    /// Its data directory.
    pub(crate) data: PathBuf,
    /// The journal size per shard.
    pub(crate) journal_bytes: u64,
    /// The number of shards.
    pub(crate) shards: u16,
}

/// The topic that the quickstart created.
pub(crate) struct Topic {
    /// Its name.
    pub(crate) name: String,
    /// The number of partitions.
    pub(crate) partitions: NonZeroU32,
    /// The topic's `durability` setting.
    pub(crate) durability: String,
}

impl Node {
    /// Starts a node in a directory, and waits until it is ready.
    pub(crate) fn start(data: PathBuf, native: Option<SocketAddr>) -> Result<Node> {
        if native.is_some_and(|native| !native.ip().is_loopback()) {
            return Err(Error::new(
                Code::InvalidRequest,
                "quickstart listens only on loopback addresses; use `flumen start` for others",
            ));
        }
        let mut config = Config {
            data: data.into(),
            native: native.unwrap_or_else(address),
            kafka: Vec::new(),
            // Not marked as explicitly set, so sizing lowers it to the number of cores.
            shards: Some(SHARDS_MAX),
            limits: Limits::small(),
            log_level: "warn".to_owned(),
            ..Config::default()
        };
        let (running, address) = match serve(&config) {
            // Another process took the default address in the meantime.
            Err(_) if native.is_none() && config.native.port() != 0 && self::address() != config.native => {
                config.native = self::address();
                serve(&config)?
            }
            served => served?,
        };
        let shards = NodeClient::connect(&address.into())?.hello().shards;
        Ok(Node {
            running,
            address,
            data: config.data.to_path_buf(),
            journal_bytes: config.limits.journal_bytes,
            shards,
        })
    }

    /// Serves the web console at the usual address or on a free port, and returns that address.
    pub(crate) fn open_console(&self) -> Result<SocketAddr> {
        let open = |address| HttpServer::open(address, &Config::default(), None, flumen_cli::COMMIT);
        let server = open(HTTP).or_else(|_| open(SocketAddr::new(HTTP.ip(), 0)))?;
        server.attach(self.running.handle.clone(), self.address);
        Ok(server.address)
    }

    /// Creates a topic with an unused name.
    pub(crate) fn topic(&self) -> Result<Topic> {
        let mut node_client = NodeClient::connect(&self.address.into())?;
        let name = free_name(&node_client.topics()?);
        let partitions = NonZeroU32::new(u32::from(self.shards.max(2)) * PARTITIONS_PER_SHARD);
        let partitions = partitions.expect("both factors are at least 2");
        node_client.call(&CreateTopicRequest {
            name: name.clone(),
            partitions: partitions.get(),
            settings: Vec::new(),
        })?;
        let settings = node_client.topic(&name)?.settings;
        let set = settings.into_iter().find(|(key, _)| key == "durability").map(|(_, value)| value);
        let durability = set.unwrap_or_else(|| "quorum-durable".to_owned());
        Ok(Topic { name, partitions, durability })
    }
}

fn serve(config: &Config) -> Result<(RunningNode, SocketAddr)> {
    let running = launch(config, None)?;
    match running.ready() {
        Ok(listening) => Ok((running, listening.native)),
        Err(error) => {
            // The startup error is returned; the result of stopping adds nothing to it.
            let _ = running.stop();
            Err(error)
        }
    }
}

/// The default address, so that other subcommands find the node without a flag, or a free port if that is in
/// use.
fn address() -> SocketAddr {
    let usual = SocketAddr::from((Ipv4Addr::LOCALHOST, NATIVE_PORT));
    match TcpListener::bind(usual) {
        Ok(_) => usual,
        Err(_) => SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
    }
}

fn free_name(topics: &[TopicMetadata]) -> String {
    let names =
        std::iter::once("quickstart".to_owned()).chain((2..).map(|number| format!("quickstart-{number}")));
    let mut free = names.filter(|name| topics.iter().all(|topic| topic.name != *name));
    free.next().expect("the candidate names never run out")
}

/// The data directory: the given one, or a new one.
pub(crate) fn directory(named: Option<&Path>) -> Result<PathBuf> {
    match named {
        Some(path) => Ok(path.to_path_buf()),
        None => fresh_directory(),
    }
}

/// Creates a new directory `flumen-quickstart` in the current directory, or in the temporary directory if the
/// current one is not writable.
fn fresh_directory() -> Result<PathBuf> {
    for parent in std::env::current_dir().into_iter().chain([std::env::temp_dir()]) {
        for number in 1..1000 {
            let suffix = if number == 1 { String::new() } else { format!("-{number}") };
            let path = parent.join(format!("flumen-quickstart{suffix}"));
            match std::fs::create_dir(&path) {
                Ok(()) => return Ok(path),
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(_) => break,
            }
        }
    }
    let message = "failed to create a data directory; specify one with --data DIR";
    Err(Error::new(Code::InvalidRequest, message))
}
