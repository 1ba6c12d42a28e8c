//! Cost measurement of a very large cluster of shipped nodes without clients: metadata size, idle traffic,
//! and the time until all partitions have a leader again after a machine fails. Simulated time covers timers,
//! links and disks but not CPU work, which shows in the simulation's own run time.

use super::REPLICAS;
use super::sim_node::{self, NodeObserver};
use crate::transport::{NativeClient, Response};
use flumen_engine::metadata::{Command, CreateTopic, Init, Member, Metadata};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster, MemProcess};
use flumen_model::node::features::Feature;
use flumen_model::node::limits::{Limits, PEER_IDLE_MS_MAX};
use flumen_model::node::topic::TopicName;
use flumen_model::{Code, NodeId, ShardId, TopicId, UnixMillis};
use flumen_node::{Handle, NodeConfig};
use flumen_simulated_node::mains;
use flumen_wire::CreateTopicRequest;
use std::sync::Arc;
use std::time::Duration;

const TOPIC_PARTITIONS: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// All Raft groups that can quiesce have done so after this much idle time.
const QUIESCES_AFTER: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(120);

struct Node {
    seen: Arc<NodeObserver>,
    handle: Arc<Handle>,
    process: MemProcess,
    shards: usize,
}

/// Simulates a cluster of the given size and reports each result as soon as it is known.
///
/// # Errors
/// The simulated machines deadlock.
pub fn run(
    nodes: usize,
    partitions: usize,
    shards: usize,
    report: impl Fn(String) + 'static,
) -> std::io::Result<()> {
    report(format!("metadata: {} bytes", metadata_bytes(nodes, partitions)));
    let cluster = MemCluster::new();
    cluster.set_poll_budget(None);
    let machines: Vec<_> = (0..nodes)
        .map(|number| cluster.machine(&format!("node {}", number + 1), sim_node::ip(number)))
        .collect();
    let shared = cluster.clone();
    let script = move |backend: MemBackend| async move {
        let mut running = Vec::from_iter((0..nodes).map(|number| start(number, &machines[number], shards)));
        assert!(
            shared.until(TIMEOUT, || running.iter().all(|node| node.seen.ready.get().is_some())).await,
            "the nodes do not join"
        );
        backend.sleep(QUIESCES_AFTER).await;
        report(format!("{nodes} nodes have joined"));
        let mut rpc = NativeClient::at(&backend, "scale", sim_node::native(0));
        for (name, partitions) in topics(partitions) {
            match rpc
                .request_with_retry(
                    ShardId(0),
                    &CreateTopicRequest { name, partitions, settings: Vec::new() },
                    TIMEOUT,
                )
                .await
            {
                Response::Refused(error) if error.code != Code::TopicExists => return report(error.message),
                _ => {}
            }
        }
        until_led(&backend, &running, partitions).await;
        report(format!("{partitions} partitions have a leader"));
        count_heartbeats(&backend, &running, "idle", &report).await;
        backend.sleep(Duration::from_millis(PEER_IDLE_MS_MAX)).await;
        count_heartbeats(&backend, &running, "idle for a minute", &report).await;
        machines[nodes - 1].cut_power();
        running.pop();
        report(format!(
            "a machine failed: all partitions have a leader again after {:.1?}",
            until_led(&backend, &running, partitions).await
        ));
        count_heartbeats(&backend, &running, "with one node offline", &report).await;
    };
    cluster.run(1, script).map(drop)
}

fn start(number: usize, machine: &ClusterMachine, shards: usize) -> Node {
    let seen = Arc::new(NodeObserver::default());
    let handle = Arc::new(Handle::new(shards));
    let config = sim_node::config(number, REPLICAS, shards);
    let journal_bytes = config.limits.journal_bytes;
    let limits = Limits {
        journal_bytes,
        scrub_interval_ms: 0,
        auto_balance: false,
        disk_reserve_bytes: 1 << 20,
        ..Limits::small()
    };
    let config = NodeConfig { limits, ..config };
    let process = machine.start(|machine| mains(machine, shards, config, seen.clone(), handle.clone()));
    Node { seen, handle, process, shards }
}

fn topics(partitions: usize) -> impl Iterator<Item = (String, u32)> {
    (0..partitions)
        .step_by(TOPIC_PARTITIONS)
        .map(move |first| (format!("topic-{first}"), TOPIC_PARTITIONS.min(partitions - first) as u32))
}

/// The number of partitions with a leader, and of heartbeats sent so far.
async fn look(backend: &MemBackend, nodes: &[Node]) -> (usize, u64) {
    nodes.iter().for_each(|node| node.handle.request_reports());
    backend.sleep(POLL_INTERVAL).await;
    let reports = nodes.iter().flat_map(|node| (0..node.shards).map(|core| node.handle.take_report(core)));
    let statuses = reports.filter_map(|report| report?.shards.pop()?.status);
    statuses.fold((0, 0), |(leads, heartbeats), one| (leads + one.leads, heartbeats + one.heartbeats))
}

async fn until_led(backend: &MemBackend, nodes: &[Node], partitions: usize) -> Duration {
    let began = backend.now();
    while look(backend, nodes).await.0 < partitions {
        assert!(backend.now().since(began) < TIMEOUT, "some partitions get no leader");
    }
    backend.now().since(began)
}

async fn count_heartbeats(backend: &MemBackend, nodes: &[Node], when: &str, report: &impl Fn(String)) {
    backend.sleep(QUIESCES_AFTER).await;
    let (_, before) = look(backend, nodes).await;
    let writes = || nodes.iter().map(|node| node.process.socket_writes()).sum::<u64>();
    let writes_before = writes();
    backend.sleep(Duration::from_secs(1) - POLL_INTERVAL).await;
    let sent = look(backend, nodes).await.1 - before;
    report(format!(
        "{when}: each node has {} connections, and sends {} frames per second with {} Raft heartbeats and \
         responses",
        nodes.iter().map(|node| node.process.connections()).sum::<usize>() / nodes.len(),
        (writes() - writes_before) / nodes.len() as u64,
        sent / nodes.len() as u64
    ));
}

/// The size of a metadata snapshot with the same topics.
fn metadata_bytes(nodes: usize, partitions: usize) -> usize {
    let id = |bits: u32| TopicId::from_random(bits.into()).0;
    let members = (1..=nodes as u32).map(|node| Member {
        id: NodeId(node),
        directory: id(node),
        shards: 1,
        batch_bytes_max: 1,
    });
    let bootstrap = [
        Command::Init(Init::cluster(id(0), members.collect(), UnixMillis(0))),
        Command::FinalizeFeatures { features: Feature::Reassignments.bit() },
    ];
    let creations = topics(partitions).zip(0..).map(|((name, partitions), id_bits)| {
        let name = TopicName::new(&name).expect("a plain name");
        let settings = Default::default();
        let replication = Default::default();
        Command::CreateTopic(CreateTopic {
            name,
            id_bits,
            time: UnixMillis(0),
            partitions,
            partitions_per_shard_max: u32::MAX,
            settings,
            replication,
        })
    });
    let mut metadata = Metadata::new();
    for (command, index) in bootstrap.into_iter().chain(creations).zip(1..) {
        metadata.apply(index, &command.encode()).expect("the command is valid");
    }
    metadata.snapshot().len()
}
