//! Test fixture: one node, with its own disk, a process that can be killed, and one shard.

use crate::replicas::cluster::NODES;
use crate::replicas::network::Network;
use flumen_engine::ShardConfig;
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster, MemProcess};
use flumen_log::superblock::{Feature, Superblock};
use flumen_log::{ShardLogSpec, journal};
use flumen_model::node::limits::{BLOCK_BYTES, JOURNAL_FILES, Limits};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{NodeId, ShardId};
use flumen_simulated_node::{follow_metadata, open_shard, start_shard};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uuid::Uuid;

/// Small, since most of a seed's time is spent on formatting.
const JOURNAL_FILE_BYTES: u64 = 3 << 19;
const DATA: &str = "/data";

pub fn id(number: usize) -> NodeId {
    NodeId(number as u32 + 1)
}

pub fn directory(number: usize) -> Uuid {
    Uuid::from_u128(100 + number as u128)
}

pub struct Node {
    number: usize,
    pub machine: ClusterMachine,
    process: RefCell<Option<MemProcess>>,
}

impl Node {
    pub fn new(cluster: &MemCluster, number: usize) -> Node {
        let machine = cluster.machine(&format!("node-{number}"), [10, 0, 0, number as u8 + 1].into());
        Node { number, machine, process: RefCell::default() }
    }

    /// Starts its process, which joins the network once its shard is open.
    pub fn start(&self, network: &Rc<Network>, seed: u64) {
        let number = self.number;
        let network = network.clone();
        let main = move |backend| run(backend, number, network, seed);
        *self.process.borrow_mut() = Some(self.machine.start(|_| vec![main]));
    }

    /// Kills the process, or cuts the machine's power.
    pub fn kill(&self, network: &Network, with_power: bool) {
        network.leave(self.number);
        match with_power {
            true => self.machine.cut_power(),
            false => self.process.borrow().iter().for_each(MemProcess::kill),
        }
    }
}

async fn run(backend: MemBackend, number: usize, network: Rc<Network>, seed: u64) {
    let spec = spec(number);
    if Superblock::load(&backend, Path::new(DATA)).await.unwrap().is_none() {
        format(&backend, &spec).await;
    }
    let config = ShardConfig {
        drive: Default::default(),
        node: id(number),
        members: (0..NODES).map(id).collect(),
        log: spec,
        topic_defaults: TopicSettings::default(),
        seed,
    };
    let shard = open_shard(backend.clone(), config).await.unwrap();
    let observer = network.clone();
    start_shard(&shard, Rc::new(move |error| observer.report_failure(number, error)));
    let inbox = LocalQueue::unbounded();
    let this = shard.clone();
    shard.controller().unwrap().connect(vec![inbox.clone()]);
    let report = move |report| this.controller().unwrap().handle_report(report);
    drop(backend.spawn(follow_metadata(shard.clone(), inbox, Rc::new(report))));
    shard.publish_metadata();
    network.join(number, &shard);
    std::future::pending::<()>().await;
}

fn spec(number: usize) -> ShardLogSpec {
    ShardLogSpec {
        dir: PathBuf::from(DATA).join("shard-00"),
        superblock_dir: DATA.into(),
        directory_id: directory(number),
        shard: ShardId(0),
        journal_file_bytes: JOURNAL_FILE_BYTES,
        journal_files: JOURNAL_FILES,
        reserve_bytes: BLOCK_BYTES as u64,
        limits: Limits::simulation(),
    }
}

async fn format(backend: &MemBackend, spec: &ShardLogSpec) {
    backend.create_dir_all(&spec.dir).await.unwrap();
    for dir in spec.dir.ancestors() {
        backend.sync_dir(dir).await.unwrap();
    }
    journal::format(backend, &spec.journal_spec(), |_, _| {}).await.unwrap();
    crate::common::create_superblock(backend, spec, Feature::Cluster.bit()).await;
}
