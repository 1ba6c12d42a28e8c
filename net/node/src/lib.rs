//! One node assembled, generic over the host: a data directory, its shards on their cores, the door in front.
//! The binary runs it on a real machine, tests and the simulator on others. It picks no host and parses no
//! configuration.
#![forbid(unsafe_code)]

mod addresses;
mod assembly;
pub mod backup;
pub mod check;
mod cluster;
mod core_message;
mod core_shards;
mod directory;
mod join;
mod kafka;
mod membership;
mod peers;
mod ports;
mod queues;
pub mod repair;
mod replace;
mod report;
mod retention;
#[cfg(feature = "simulated")]
pub mod simulated;

pub use addresses::Names;
pub use assembly::{Main, mains, run};
pub use cluster::ClusterConfig;
pub use directory::{DataDirectory, code_of, finalize, on_one_core, open_directory, shard_dir, shard_spec};
pub use flumen_engine::ShardStatus;
pub use flumen_engine::metadata::Address;
pub use flumen_kafka_server::{Advertised, KafkaConfig, KafkaListener};
pub use flumen_peers::Secret;
pub use ports::code_of_port;
pub use report::{CoreReport, GroupReport, PartitionEnd, ShardReport};

use crossbeam_queue::ArrayQueue;
use flumen_model::Error;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data directory; formatted when it is empty.
    pub data: PathBuf,
    /// Refuse a directory that was never formatted: a missing mount is not an empty node.
    pub require_existing: bool,
    /// Where the native protocol listens; port 0 picks a free one.
    pub native: SocketAddr,
    /// How the node speaks with Kafka's clients; none when it does not.
    pub kafka: Option<KafkaConfig>,
    /// The other nodes; none when this one is alone.
    pub cluster: Option<ClusterConfig>,
    /// Shards of a new directory; those of an old one stay.
    pub shards: u16,
    /// The node's limits.
    pub limits: Limits,
    /// What holds for topics that do not say otherwise.
    pub topic_defaults: TopicSettings,
    /// The release, for people.
    pub version: &'static str,
}

/// Where a node serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listening {
    /// The native protocol.
    pub native: SocketAddr,
    /// Kafka's, in the order of the configuration; none when it is not spoken.
    pub kafka: Vec<SocketAddr>,
}

/// What a node tells whoever runs it. Called on its cores; must not block.
pub trait Observer: Send + Sync + 'static {
    /// A new directory is being formatted: bytes done and in all.
    fn formatting(&self, done: u64, total: u64);
    /// Shards are being opened: how many are, and in all.
    fn recovering(&self, _done: usize, _total: usize) {}
    /// The node cannot go on starting until other nodes of its cluster answer.
    fn waiting_for_peers(&self) {}
    /// The node serves.
    fn ready(&self, listening: Listening);
    /// The node cannot go on: nothing more is acked, and the process must end.
    fn failed(&self, error: Error);
}

/// What whoever runs a node may do with it while it runs.
#[derive(Debug)]
pub struct Handle {
    stop: AtomicBool,
    heartbeats: Vec<AtomicU64>,
    reports: Vec<ReportSlot>,
}

/// Where a core leaves its newest report when somebody wants one.
#[derive(Debug)]
struct ReportSlot {
    requested: AtomicBool,
    report: ArrayQueue<CoreReport>,
}

impl Handle {
    /// For a node of so many cores.
    pub fn new(cores: usize) -> Handle {
        let slot = || ReportSlot { requested: AtomicBool::new(false), report: ArrayQueue::new(1) };
        Handle {
            stop: AtomicBool::new(false),
            heartbeats: (0..cores).map(|_| AtomicU64::new(0)).collect(),
            reports: (0..cores).map(|_| slot()).collect(),
        }
    }

    /// Asks the node to end cleanly: what is acked is durable anyway, what is queued is written.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Whether it was asked to end.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// How often each core has said that it lives. One that stands still is for the watchdog.
    pub fn heartbeats(&self) -> Vec<u64> {
        self.heartbeats.iter().map(|beat| beat.load(Ordering::Relaxed)).collect()
    }

    pub(crate) fn beat(&self, core: usize) {
        self.heartbeats[core].fetch_add(1, Ordering::Relaxed);
    }

    /// Wants a report from every core. This wakes none: each leaves it with its next heartbeat.
    pub fn request_reports(&self) {
        self.reports.iter().for_each(|slot| slot.requested.store(true, Ordering::Relaxed));
    }

    /// The report that a core has left since the last call, if it has.
    pub fn take_report(&self, core: usize) -> Option<CoreReport> {
        self.reports[core].report.pop()
    }

    /// Whether a report is wanted; that is asked once for each.
    pub(crate) fn is_report_requested(&self, core: usize) -> bool {
        let requested = &self.reports[core].requested;
        requested.load(Ordering::Relaxed) && requested.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn publish_report(&self, core: usize, report: CoreReport) {
        drop(self.reports[core].report.force_push(report));
    }
}
