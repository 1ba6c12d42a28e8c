//! Cost measurement of a very large cluster of shipped nodes without clients: metadata size, idle traffic,
//! and the time until all partitions have a leader again after a machine fails. Simulated time covers timers,
//! links and disks but not CPU work, which shows in the simulation's own run time.

use super::REPLICAS;
use super::sim_node::{self, NodeObserver};
use crate::transport::{NativeClient, Response};
use flumen_engine::metadata::{Command, CreateTopic, FEATURE_REASSIGNMENTS, Init, Member, Metadata};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster};
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicName;
use flumen_model::{Code, NodeId, ShardId, TopicId, UnixMillis};
use flumen_node::simulated::mains;
use flumen_node::{Handle, NodeConfig};
use flumen_wire::CreateTopicRequest;
use std::sync::Arc;
use std::time::Duration;

const TOPIC_PARTITIONS: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// All Raft groups that can quiesce have done so after this much idle time.
const QUIESCES_AFTER: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Simulates a cluster of the given size and reports each result as soon as it is known.
///
/// # Errors
/// The simulated machines deadlock.
pub fn run(nodes: usize, partitions: usize, report: impl Fn(String) + 'static) -> std::io::Result<()> {
    report(format!("metadata: {} bytes", metadata_bytes(nodes, partitions)));
    let cluster = MemCluster::new();
    cluster.set_poll_budget(None);
    let machines: Vec<_> = (0..nodes)
        .map(|number| cluster.machine(&format!("node {}", number + 1), sim_node::ip(number)))
        .collect();
    let shared = cluster.clone();
    let script = move |backend: MemBackend| async move {
        let (seen, mut handles): (Vec<_>, Vec<_>) = machines.iter().enumerate().map(start).unzip();
        assert!(
            shared.until(TIMEOUT, || seen.iter().all(|seen| seen.ready.get().is_some())).await,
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
        until_led(&backend, &handles, partitions).await;
        report(format!("{partitions} partitions have a leader"));
        count_heartbeats(&backend, &handles, "idle", &report).await;
        machines[nodes - 1].cut_power();
        handles.pop();
        report(format!(
            "a machine failed: all partitions have a leader again after {:.1?}",
            until_led(&backend, &handles, partitions).await
        ));
        count_heartbeats(&backend, &handles, "with one node offline", &report).await;
    };
    cluster.run(1, script).map(drop)
}

fn start((number, machine): (usize, &ClusterMachine)) -> (Arc<NodeObserver>, Arc<Handle>) {
    let (seen, handle) = (Arc::new(NodeObserver::default()), Arc::new(Handle::new(1)));
    let limits =
        Limits { scrub_interval_ms: 0, auto_balance: false, disk_reserve_bytes: 1 << 20, ..Limits::small() };
    let config = NodeConfig { limits, ..sim_node::config(number, REPLICAS, 1) };
    machine.start(|machine| mains(machine, 1, config, seen.clone(), handle.clone()));
    (seen, handle)
}

fn topics(partitions: usize) -> impl Iterator<Item = (String, u32)> {
    (0..partitions)
        .step_by(TOPIC_PARTITIONS)
        .map(move |first| (format!("topic-{first}"), TOPIC_PARTITIONS.min(partitions - first) as u32))
}

/// The number of partitions with a leader, and of heartbeats sent so far.
async fn look(backend: &MemBackend, handles: &[Arc<Handle>]) -> (usize, u64) {
    handles.iter().for_each(|handle| handle.request_reports());
    backend.sleep(POLL_INTERVAL).await;
    let statuses = handles.iter().filter_map(|handle| handle.take_report(0)?.shards.pop()?.status);
    statuses.fold((0, 0), |(leads, heartbeats), one| (leads + one.leads, heartbeats + one.heartbeats))
}

async fn until_led(backend: &MemBackend, handles: &[Arc<Handle>], partitions: usize) -> Duration {
    let began = backend.now();
    while look(backend, handles).await.0 < partitions {
        assert!(backend.now().since(began) < TIMEOUT, "some partitions get no leader");
    }
    backend.now().since(began)
}

async fn count_heartbeats(
    backend: &MemBackend,
    handles: &[Arc<Handle>],
    when: &str,
    report: &impl Fn(String),
) {
    backend.sleep(QUIESCES_AFTER).await;
    let (_, before) = look(backend, handles).await;
    report("counting for a second".to_owned());
    backend.sleep(Duration::from_secs(1) - POLL_INTERVAL).await;
    let sent = look(backend, handles).await.1 - before;
    report(format!(
        "{when}: {} heartbeats and responses per second from each node",
        sent / handles.len() as u64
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
        Command::FinalizeFeatures { features: FEATURE_REASSIGNMENTS },
    ];
    let creations = topics(partitions).zip(0..).map(|((name, partitions), id_bits)| {
        let (name, settings, replication) =
            (TopicName::new(&name).expect("a plain name"), Default::default(), Default::default());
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
