//! The assembly of one node, generic over the I/O backend: a data directory, its shards on their cores, and
//! the listeners. The binary runs it on a real machine; tests and the simulator run it on simulated ones.
//! This crate neither chooses a backend nor parses configuration.
#![forbid(unsafe_code)]

mod addresses;
mod assembly;
pub mod backup;
pub mod check;
mod cluster;
mod core_message;
mod core_shards;
mod directory;
mod heartbeats;
mod join;
mod kafka;
mod lost_replicas;
mod membership;
mod old_copies;
mod peers;
mod ports;
mod queues;
pub mod repair;
mod replace;
mod report;
mod retention;
mod security;
mod shard_reporter;

pub use addresses::Names;
pub use assembly::{Main, mains, run};
pub use cluster::ClusterConfig;
pub use directory::{
    DataDirectory, DataPaths, DriveRecords, Expansion, code_of, expand, fail_drive, finalize, on_one_core,
    open_directory, replace_drive, retry_drive, shard_dir, shard_spec,
};
pub use flumen_engine::ShardStatus;
pub use flumen_engine::metadata::Address;
pub use flumen_kafka_server::{Advertised, KafkaConfig, KafkaListener};
pub use flumen_peers::{PeerSecrets, Secret};
pub use ports::code_of_port;
pub use report::{CoreReport, GroupReport, PartitionEnd, ShardReport, TransactionMetrics};
pub use security::{InitialMode, SecurityConfig, refuse_without_security};

use arc_swap::ArcSwapOption;
use crossbeam_queue::ArrayQueue;
use flumen_access::NodeSecurity;
use flumen_engine::security::SecurityTables;
use flumen_engine::tiering::{NodeStore, ObjectStore};
use flumen_log::state_file;
use flumen_mirror::{NodeMirrors, SourceAccess};
use flumen_model::Error;
use flumen_model::node::limits::Limits;
use flumen_model::node::live::NodeSettings;
use flumen_model::node::placement::ShardPlacement;
use flumen_model::node::topic::TopicSettings;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data directories; formatted when all are empty.
    pub data: DataPaths,
    /// Rejects a directory that was never formatted, so that a missing mount is not mistaken for a new node.
    pub require_existing: bool,
    /// The listen address of the native protocol; port 0 picks a free port.
    pub native: SocketAddr,
    /// The Kafka listeners and their settings; `None` disables the Kafka protocol.
    pub kafka: Option<KafkaConfig>,
    /// The cluster settings; `None` for a standalone node.
    pub cluster: Option<ClusterConfig>,
    /// The security settings; `None` serves every client in plaintext.
    pub security: Option<SecurityConfig>,
    /// The number of shards of a new directory. An existing directory keeps its own.
    pub shards: u16,
    /// The node's limits.
    pub limits: Limits,
    /// The defaults for topic settings.
    pub topic_defaults: TopicSettings,
    /// The release version, for display.
    pub version: &'static str,
}

impl NodeConfig {
    /// The security state that the node's connections share.
    pub(crate) fn node_security(&self) -> Option<Arc<NodeSecurity>> {
        self.security.as_ref().map(|security| security.node.clone())
    }
}

/// The addresses on which a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listening {
    /// The native protocol.
    pub native: SocketAddr,
    /// The Kafka listeners, in configuration order; empty if there are none.
    pub kafka: Vec<SocketAddr>,
}

/// Receives a node's lifecycle events. Called on the node's cores, so it must not block.
pub trait Observer: Send + Sync + 'static {
    /// A new directory is being formatted: bytes done and total.
    fn formatting(&self, done: u64, total: u64);
    /// Shards are being recovered: shards done and total.
    fn recovering(&self, _done: usize, _total: usize) {}
    /// Startup is blocked until other nodes of the cluster respond.
    fn waiting_for_peers(&self) {}
    /// The native port is open. Until the node is ready, it serves only `flumen cluster recover`.
    fn native_opened(&self, _address: SocketAddr) {}
    /// The node is ready for clients.
    fn ready(&self, listening: Listening);
    /// The node has failed: it acks nothing more, and the process must exit.
    fn failed(&self, error: Error);
}

/// Controls and monitors a running node from other threads.
#[derive(Debug)]
pub struct Handle {
    stop: AtomicBool,
    heartbeats: Vec<AtomicU64>,
    reports: Vec<ReportSlot>,
    security_tables: ArcSwapOption<SecurityTables>,
    configured: ArcSwapOption<NodeSettings>,
    log_level: ArcSwapOption<String>,
    mirrors: Arc<NodeMirrors>,
    store: Arc<NodeStore>,
    source_access: Option<Arc<dyn SourceAccess>>,
    /// By shard. Empty on a simulated machine.
    placement: Vec<ShardPlacement>,
}

/// Holds a core's latest report until it is collected.
#[derive(Debug)]
struct ReportSlot {
    requested: AtomicBool,
    report: ArrayQueue<CoreReport>,
}

impl Handle {
    /// A handle for a node with this many cores.
    pub fn new(cores: usize) -> Handle {
        let slot = || ReportSlot { requested: AtomicBool::new(false), report: ArrayQueue::new(1) };
        Handle {
            stop: AtomicBool::new(false),
            heartbeats: (0..cores).map(|_| AtomicU64::new(0)).collect(),
            reports: (0..cores).map(|_| slot()).collect(),
            security_tables: ArcSwapOption::empty(),
            configured: ArcSwapOption::empty(),
            log_level: ArcSwapOption::empty(),
            mirrors: Arc::default(),
            store: Arc::default(),
            source_access: None,
            placement: Vec::new(),
        }
    }

    /// Lets the node's mirrors resolve host names and read credentials.
    pub fn with_source_access(self, access: Arc<dyn SourceAccess>) -> Handle {
        Handle { source_access: Some(access), ..self }
    }

    /// Lets the node use tiered storage.
    pub fn with_object_store(self, store: Box<dyn ObjectStore>) -> Handle {
        Handle { store: Arc::new(NodeStore::new(store)), ..self }
    }

    /// Lets the status show where each shard runs.
    pub fn with_placement(self, placement: Vec<ShardPlacement>) -> Handle {
        Handle { placement, ..self }
    }

    /// Requests a clean shutdown. Acked records are already durable, and queued ones are written.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Whether a shutdown was requested.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// The heartbeat count of each core. The watchdog detects a count that stops increasing.
    pub fn heartbeats(&self) -> Vec<u64> {
        self.heartbeats.iter().map(|beat| beat.load(Ordering::Relaxed)).collect()
    }

    pub(crate) fn beat(&self, core: usize) {
        self.heartbeats[core].fetch_add(1, Ordering::Relaxed);
    }

    /// The users, ACLs and mode, at most a heartbeat old. `None` without security, and until the node has
    /// them.
    pub fn security_tables(&self) -> Option<Arc<SecurityTables>> {
        self.security_tables.load_full()
    }

    pub(crate) fn publish_security_tables(&self, tables: Arc<SecurityTables>) {
        self.security_tables.store(Some(tables));
    }

    /// Replaces the configured values of the live settings. Each core takes them with its next heartbeat.
    pub fn configure(&self, settings: NodeSettings) {
        self.configured.store(Some(Arc::new(settings)));
    }

    /// The log level with its overrides, which the process must apply. `None` until shard 0 is open.
    pub fn log_level(&self) -> Option<Arc<String>> {
        self.log_level.load_full()
    }

    /// Passes the configured settings to a shard, and takes the resulting log level from shard 0.
    pub(crate) fn exchange_settings<B: flumen_io::IoBackend>(&self, shard: &flumen_engine::Shard<B>) {
        let Some(configured) = &*self.configured.load() else { return };
        shard.configure(configured);
        let level = &shard.live().log_level;
        if shard.controller().is_some() && self.log_level.load().as_deref() != Some(level) {
            self.log_level.store(Some(Arc::new(level.clone())));
        }
    }

    /// Requests a report from every core without waking it: each publishes one with its next heartbeat.
    pub fn request_reports(&self) {
        self.reports.iter().for_each(|slot| slot.requested.store(true, Ordering::Relaxed));
    }

    /// The report that a core has published since the last call, if any.
    pub fn take_report(&self, core: usize) -> Option<CoreReport> {
        self.reports[core].report.pop()
    }

    /// Whether a report was requested; true once per request.
    pub(crate) fn is_report_requested(&self, core: usize) -> bool {
        let requested = &self.reports[core].requested;
        requested.load(Ordering::Relaxed) && requested.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn publish_report(&self, core: usize, report: CoreReport) {
        drop(self.reports[core].report.force_push(report));
    }
}
