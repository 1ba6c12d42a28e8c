//! Tests of the log events for leader changes and node liveness, and of the partition names in errors.

use crate::common::log::{self, Line};
use crate::replicas::cluster::{Cluster, NODES};
use crate::replicas::node::id;
use crate::replicas::run;
use bytes::BytesMut;
use flumen_engine::Acks;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_model::Code;
use tracing::Level;

const ELECTED: &str = "leader change: this node was elected";
const STEPPED_DOWN: &str = "leader change: this node stepped down";
const LEADER_LOST: &str = "leader lost; waiting for an election";

/// Runs a test on one seed, and captures its log.
fn captured<F: Future<Output = ()> + 'static>(main: impl Fn(Cluster) -> F + Copy + 'static) {
    log::capture();
    run(0..1, main);
}

/// The lines since the last call, after enough time for elections and their summaries: those at `info` and
/// above, and those at `debug`.
async fn take_log(cluster: &Cluster) -> (Vec<Line>, Vec<Line>) {
    cluster.sleep(6_000, 6_001).await;
    let of_engine = log::take().into_iter().filter(|line| line.target.starts_with("flumen_engine"));
    of_engine.partition(|line| line.level <= Level::INFO)
}

fn with_message<'a>(lines: &'a [Line], message: &'a str) -> impl Iterator<Item = &'a Line> {
    lines.iter().filter(move |line| line.get("message") == message)
}

/// The number of events that the summaries with this message and cause report.
fn count(lines: &[Line], message: &str, cause: &str) -> usize {
    let summaries = with_message(lines, message).filter(|line| line.get("cause") == cause);
    summaries.map(|line| line.get("count").parse::<usize>().unwrap()).sum()
}

fn led_by(cluster: &Cluster, topic: &Topic, node: usize) -> usize {
    let shard = cluster.network.shard(node).unwrap();
    topic.partitions.iter().filter(|placed| shard.partition(placed.raft_group).unwrap().is_serving()).count()
}

/// A topic whose partitions have their first leaders, on a lossless network and with an empty log.
async fn settled_topic(cluster: &Cluster, partitions: u32) -> std::sync::Arc<Topic> {
    cluster.network.stop_dropping();
    take_log(cluster).await;
    let topic = cluster.create_topic("orders", partitions).await;
    let (info, debug) = take_log(cluster).await;
    assert!(info.is_empty(), "creating a topic must not log each election: {info:?}");
    assert_eq!(with_message(&debug, ELECTED).count(), partitions as usize);
    topic
}

#[test]
#[ignore = "slow"]
fn a_failover_of_a_thousand_partitions_logs_a_few_summaries_and_each_partition_at_debug() {
    captured(|cluster| async move {
        let topic = settled_topic(&cluster, 3_000).await;
        let moved = led_by(&cluster, &topic, 0);
        assert_eq!(moved, 1_000);
        cluster.kill(0, false);
        cluster.network.shards().iter().for_each(|shard| shard.on_node_down(id(0)));
        let (info, debug) = take_log(&cluster).await;
        assert!(info.len() <= 16, "{} lines: {:?}", info.len(), &info[..16]);
        assert_eq!(count(&info, ELECTED, "leader offline"), moved, "{info:?}");
        assert_eq!(count(&info, LEADER_LOST, "leader offline"), 2 * moved, "{info:?}");
        let examples: Vec<_> =
            with_message(&info, ELECTED).next().unwrap().get("examples").split(',').collect();
        assert!(
            examples.len() == 3 && examples.iter().all(|name| name.starts_with("orders/")),
            "{examples:?}"
        );
        assert_eq!(with_message(&debug, ELECTED).filter(|line| line.get("topic") == "orders").count(), moved);
    });
}

#[test]
fn an_isolated_leader_logs_its_lost_quorum_and_its_successor_the_election_timeout() {
    captured(|cluster| async move {
        let topic = settled_topic(&cluster, 1).await;
        cluster.network.cut(cluster.leader(&topic, 0).await, true, true);
        let (info, _) = take_log(&cluster).await;
        assert_eq!(count(&info, ELECTED, "election timeout"), 1, "{info:?}");
        let line = with_message(&info, STEPPED_DOWN).next().unwrap();
        assert_eq!(line.level, Level::WARN);
        assert_eq!(["cause", "topic", "partition"].map(|key| line.get(key)), ["lost quorum", "orders", "0"]);
    });
}

#[test]
fn a_leadership_transfer_logs_its_reason_on_the_old_leader() {
    captured(|cluster| async move {
        let topic = settled_topic(&cluster, 1).await;
        let preferred = cluster.network.shard(cluster.leader(&topic, 0).await).unwrap();
        preferred.transfer_all_leaderships().await;
        let (info, _) = take_log(&cluster).await;
        assert_eq!(count(&info, STEPPED_DOWN, "node shutdown"), 1, "{info:?}");
        assert_eq!(count(&info, ELECTED, "leadership transfer"), 1, "{info:?}");
        let successor = cluster.network.shard(cluster.leader(&topic, 0).await).unwrap();
        assert_eq!(
            successor.jobs().leaders.elect_preferred(&[topic.partitions[0].raft_group]).await,
            [Ok(())]
        );
        let (info, _) = take_log(&cluster).await;
        assert_eq!(count(&info, STEPPED_DOWN, "preferred leader election"), 1, "{info:?}");
    });
}

#[test]
fn every_node_logs_a_new_controller_and_a_new_group_coordinator() {
    captured(|cluster| async move {
        settled_topic(&cluster, 1).await;
        let roles = [
            (flumen_model::RaftGroupId::METADATA, "controller elected", "__cluster_metadata"),
            (flumen_model::RaftGroupId::OFFSETS, "group coordinator elected", "__consumer_offsets"),
        ];
        for (raft_group, message, topic) in roles {
            let leader = || cluster.network.shards()[0].leader_of(raft_group).unwrap().0;
            cluster.network.shards()[leader() as usize - 1].transfer_all_leaderships().await;
            let (info, _) = take_log(&cluster).await;
            let logged = with_message(&info, message)
                .map(|line| ["topic", "leader", "cause"].map(|key| line.get(key)));
            let logged: Vec<_> = logged.collect();
            assert_eq!(logged.len(), NODES, "{info:?}");
            assert!(logged.iter().all(|line| line[..2] == [topic, &leader().to_string()]), "{logged:?}");
            assert!(logged.iter().any(|line| line[2] == "node shutdown"), "{logged:?}");
        }
    });
}

#[test]
fn the_other_nodes_log_that_a_node_goes_offline_and_returns() {
    captured(|cluster| async move {
        for shard in cluster.network.shards() {
            drop(shard.clone().backend().spawn(async move { shard.start_in_cluster().await }));
        }
        settled_topic(&cluster, 1).await;
        cluster.network.cut(2, true, true);
        let (info, _) = take_log(&cluster).await;
        let offline = with_message(&info, "node is offline: it does not respond to the controller");
        assert_eq!(
            offline.map(|line| (line.level, line.get("node"))).collect::<Vec<_>>(),
            [(Level::WARN, "3"); 2]
        );
        cluster.network.heal();
        let (info, _) = take_log(&cluster).await;
        assert_eq!(
            with_message(&info, "node is online").map(|line| line.get("node")).collect::<Vec<_>>(),
            ["3"; 3]
        );
    });
}

#[test]
fn errors_name_the_topic_and_partition() {
    captured(|cluster| async move {
        let topic = settled_topic(&cluster, 4).await;
        let follower = cluster.network.shard((cluster.leader(&topic, 3).await + 1) % NODES).unwrap();
        let error =
            follower.produce(topic.partitions[3].raft_group, BytesMut::new(), Acks::None, None).unwrap_err();
        assert_eq!(error.code, Code::NotLeader);
        assert_eq!(
            error.message,
            "partition orders/3: this node is not the leader; refresh metadata and retry"
        );
    });
}
