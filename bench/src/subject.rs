//! The system under test as the subcommands see it: a node that provides producers, readers and counters. The
//! traits hide the client, so nothing here depends on the protocol.

pub mod child;
mod crowd;
pub mod idle;
pub mod native;
pub mod parts;
mod progress;
mod reading;
pub mod restart;
mod secured;
mod target;
mod watching;

pub use child::ChildNodes;
pub use native::IdleConnections;
pub use secured::Storm;

use crate::drive::Target;
use crate::measure::ServerCounters;
use flumen_client::Security;
use flumen_model::error::{Code, Error, Result};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The host in the certificates of the nodes that the benchmark starts, which is where they listen.
pub fn secured_host() -> String {
    crate::address::own().to_string()
}

/// When a request counts as complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// When it is acknowledged.
    Acked,
    /// When it is acknowledged and a subscriber on another connection has received its records.
    Delivered,
}

/// The connections of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// One producer, with a connection to each shard.
    One,
    /// This many producers, which send in turn.
    Producers(u32),
    /// One producer, and this many subscribers of the first partition.
    Subscribers(u32),
}

/// What a producer sends. The topic is created when missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The topic.
    pub topic: &'static str,
    /// Its partitions; request number `id` goes to partition `id` modulo this.
    pub partitions: u32,
    /// Records in a request, which is one batch.
    pub records: u32,
    /// Payload bytes of a record.
    pub record_bytes: u32,
    /// Requests that the producer must be able to have in flight.
    pub in_flight: u32,
    /// When a request is complete.
    pub until: Until,
    /// The topic's total retention in bytes, with small segments. `None` retains everything. Applies only if
    /// this load creates the topic.
    pub keep_bytes: Option<u64>,
    /// Whether the topic has `quorum-memory` durability. Applies only if this load creates the topic.
    pub in_memory: bool,
    /// Its connections.
    pub clients: Clients,
}

/// The amount that a reader has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCount {
    /// The number of records.
    pub records: u64,
    /// The payload bytes of the records.
    pub bytes: u64,
}

/// Reads a topic.
pub trait Reader {
    /// Waits up to `wait` for records. Returns zero counts on timeout.
    fn read(&mut self, wait: Duration) -> Result<ReadCount>;

    /// Whether it has read everything that existed when it was opened.
    fn at_end(&self) -> bool;
}

/// A running node.
pub trait Node: Send + Sync {
    /// Its processes, when this program started them.
    fn pids(&self) -> Vec<u32>;

    /// The durability of the benchmark's topics, such as `quorum-durable`.
    fn durability(&self) -> String;

    /// A producer on a connection of its own. Called on the thread that will drive it.
    fn producer(&self, load: &Load) -> Result<Box<dyn Target>>;

    /// A reader of all partitions of a topic from their first offsets. Called on the thread that will drive
    /// it.
    fn reader(&self, topic: &str) -> Result<Box<dyn Reader>>;

    /// Its counters now.
    fn counters(&self) -> Result<ServerCounters>;

    /// Opens `connections` connections that stay idle after the handshake.
    fn idle_connections(&self, connections: usize) -> Result<IdleConnections>;

    /// Pauses or resumes the process, so that a node uses no resources while other parts are measured. Does
    /// nothing to a node that the benchmark did not start.
    fn set_paused(&self, paused: bool) -> Result<()>;

    /// Kills the process with SIGKILL. Fails for a node that the benchmark did not start.
    fn kill(&self) -> Result<()>;

    /// Creates a user with rights on the benchmark's topics and `other_acls` ACLs for other users. Later
    /// producers and readers log in as that user.
    fn switch_to_user(&mut self, _other_acls: usize) -> Result<()> {
        Err(needs_own_node())
    }

    /// Opens and closes one connection of a storm. Fails if the node's response is not the expected one.
    fn attempt_login(&self, _storm: Storm) -> Result<()> {
        Err(needs_own_node())
    }
}

pub(crate) fn needs_own_node() -> Error {
    Error::new(
        Code::InvalidSetting,
        "bench security runs only against nodes that it starts itself; omit --server",
    )
}

/// How to start or reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The address of a running node, or `None` to start one.
    pub server: Option<String>,
    /// Where a started node keeps its data; may hold data of an earlier start.
    pub dir: PathBuf,
    /// The CPU of a started node.
    pub cpu: usize,
    /// The I/O backend of a started node.
    pub backend: &'static str,
    /// Whether a started node's idle core spins, as by default, instead of sleeping at once.
    pub spins: bool,
    /// Whether a started node has its default cache instead of a minimal one.
    pub caches: bool,
    /// The address of a started node's Kafka listener, if it has one.
    pub kafka: Option<SocketAddr>,
    /// The folder for `--security` of a started node.
    pub security: Option<PathBuf>,
    /// The client settings with which the benchmark connects.
    pub credentials: Option<PathBuf>,
}

impl Start {
    /// A node to start, with its defaults.
    pub(crate) fn usual(dir: PathBuf, cpu: usize, backend: &'static str) -> Start {
        Start {
            server: None,
            dir,
            cpu,
            backend,
            spins: true,
            caches: true,
            kafka: None,
            security: None,
            credentials: None,
        }
    }

    /// The same with the `files` of [`Nodes::init_security`], and the admin's login.
    pub(crate) fn secured(self, files: &Path) -> Start {
        Start { security: Some(files.join(secured_host())), credentials: Some(files.join("admin")), ..self }
    }
}

/// The client settings in a file or folder. Without one, the client has neither TLS nor a login.
pub(crate) fn read_credentials(path: Option<&Path>) -> Result<Security> {
    path.map_or(Ok(Security::plaintext()), Security::from_file)
}

/// A source of nodes, implemented by the binary.
pub trait Nodes: Send + Sync {
    /// Connects to or starts a node, and returns when it is ready.
    fn open(&self, start: &Start) -> Result<Box<dyn Node>>;

    /// Writes the files of `flumen security init` for [`secured_host`] into `dir`.
    fn init_security(&self, _dir: &Path) -> Result<()> {
        Err(needs_own_node())
    }
}
