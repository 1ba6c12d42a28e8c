//! Tests of preferred racks and of fetching from followers. The third node is in the distant rack `b`.

use super::client::{describe, fetch, text};
use super::each_unstarted;
use super::nodes::{MACHINES, Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::Link;
use flumen_kafka::messages::fetch_response::PartitionData;
use flumen_kafka::messages::{FetchRequest, FetchResponse, MetadataResponse};
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use flumen_model::batch::Batches;
use flumen_model::cluster::AdminOperation;
use flumen_wire::AlterTopicRequest;
use std::rc::Rc;

const FAR: usize = 2;

fn with_racks<F: Future<Output = ()> + 'static>(script: impl Fn(Rc<Nodes>) -> F + Copy + 'static) {
    each_unstarted(1, move |nodes| async move {
        (0..3).for_each(|node| nodes.start_in_rack(node));
        for near in (0..MACHINES).filter(|node| *node != FAR) {
            nodes.cluster.set_links(
                nodes.machine(near),
                nodes.machine(FAR),
                Link { delay: ms(10), ..Link::default() },
            );
        }
        nodes.wait_ready().await;
        nodes.configure(None, "leader_racks", "a").await.unwrap();
        nodes.create_spread().await;
        nodes.backend.sleep(ms(12_000)).await;
        nodes.produce("t", 0, "first").await;
        script(nodes).await;
    });
}

fn from_b(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    fetch(topic, partition, offset).with_rack_id(text("b")).with_min_bytes(1).with_max_wait_ms(400)
}

/// The error, the broker to fetch from instead, and the number of batches.
fn outcome(response: Option<FetchResponse>) -> (i16, i32, usize) {
    let PartitionData { error_code, preferred_read_replica, records, .. } =
        response.unwrap().responses[0].partitions.remove(0);
    (error_code, preferred_read_replica.0, Batches::new(&records.unwrap_or_default()).count())
}

impl Nodes {
    fn start_in_rack(&self, node: usize) {
        self.start_with(node, |config| {
            config.cluster.as_mut().unwrap().rack = if node == FAR { "b" } else { "a" }.to_owned()
        });
    }

    /// Returns the first partition's leader.
    async fn set_follower_fetch(&self, is_on: bool) -> usize {
        self.configure(None, "follower_fetch", &is_on.to_string()).await.unwrap();
        self.backend.sleep(ms(500)).await;
        self.partition_leaders("t").await[0].0
    }

    async fn fetch_from_b(&self, node: usize, offset: i64) -> (i16, i32, usize) {
        outcome(self.call_node(node, Api::Fetch, 11, &from_b("t", 0, offset)).await)
    }
}

#[test]
fn leaders_stay_in_the_preferred_rack_through_a_restart_a_join_and_a_balance() {
    with_racks(|nodes| async move {
        let assert_local = async || {
            nodes.wait_ready().await;
            nodes.run_operation(AdminOperation::Balance).await;
            nodes.backend.sleep(ms(15_000)).await;
            assert!(!nodes.leading("t").await.contains(&FAR));
            assert!(nodes.produce_for(ms(500)).await < ms(15));
        };
        for node in [0, FAR] {
            nodes.kill(node);
            nodes.produce_for(ms(3_000)).await;
            nodes.start_in_rack(node);
            assert_local().await;
        }
        nodes.start_in_rack(3);
        assert_local().await;
    });
}

#[test]
fn a_topics_racks_override_the_default_and_never_prevent_an_election() {
    with_racks(|nodes| async move {
        let settings = vec![("leader.racks".to_owned(), "typo, b".to_owned())];
        nodes.call_with_retry(&AlterTopicRequest { name: "t".to_owned(), settings }).await.unwrap();
        nodes.produce_for(ms(15_000)).await;
        assert!(nodes.partition_leaders("t").await.iter().all(|(node, _)| *node == FAR));
        nodes.kill(FAR);
        nodes.produce_for(ms(3_000)).await;
    });
}

#[test]
fn a_follower_serves_its_rack_only_while_that_is_enabled() {
    with_racks(|nodes| async move {
        assert_eq!(nodes.fetch_from_b(FAR, 0).await, (codes::NOT_LEADER_OR_FOLLOWER, -1, 0));
        let leader = nodes.set_follower_fetch(true).await;
        assert_eq!(
            [nodes.fetch_from_b(leader, 0).await, nodes.fetch_from_b(FAR, 0).await],
            [(0, 3, 0), (0, -1, 1)]
        );
        assert_eq!(nodes.fetch_from_b(1 - leader, 0).await, (codes::NOT_LEADER_OR_FOLLOWER, -1, 0));
        nodes.set_follower_fetch(false).await;
        assert_eq!(
            [nodes.fetch_from_b(FAR, 0).await, nodes.fetch_from_b(leader, 0).await],
            [(0, leader as i32 + 1, 0), (0, -1, 1)]
        );
    });
}

#[test]
fn a_consumer_that_knows_the_leader_in_its_rack_is_redirected_from_a_distant_follower() {
    with_racks(|nodes| async move {
        let leader = nodes.set_follower_fetch(true).await;
        let epoch = nodes.partition_leaders("t").await[0].1;
        for (epoch, expected) in
            [(epoch, (0, leader as i32 + 1, 0)), (-1, (codes::NOT_LEADER_OR_FOLLOWER, -1, 0))]
        {
            let mut request = from_b("t", 0, 0).with_rack_id(text("a"));
            request.topics[0].partitions[0].current_leader_epoch = epoch;
            assert_eq!(outcome(nodes.call_node(FAR, Api::Fetch, 11, &request).await), expected);
        }
    });
}

#[test]
fn an_idle_partition_redirects_at_once_also_in_an_incremental_fetch() {
    with_racks(|nodes| async move {
        let client = nodes.connect(nodes.set_follower_fetch(false).await).await;
        let first: FetchResponse =
            client.call(Api::Fetch, 11, &from_b("t", 0, 1).with_session_epoch(0)).await.unwrap();
        nodes.set_follower_fetch(true).await;
        let next =
            from_b("t", 0, 1).with_topics(Vec::new()).with_session_id(first.session_id).with_session_epoch(1);
        let began = nodes.backend.now();
        assert_eq!(outcome(client.call(Api::Fetch, 11, &next).await), (0, 3, 0));
        assert!(nodes.backend.now().since(began) < ms(10));
    });
}

#[test]
fn a_followers_consumer_gets_a_record_without_waiting_for_a_heartbeat() {
    with_racks(|nodes| async move {
        nodes.set_follower_fetch(true).await;
        for offset in 1..8 {
            let began = nodes.backend.now();
            assert_eq!(
                join2(nodes.fetch_from_b(FAR, offset), nodes.produce("t", 0, "v")).await.0,
                (0, -1, 1)
            );
            assert!(offset == 1 || nodes.backend.now().since(began) < ms(25));
            nodes.backend.sleep(ms(330)).await;
        }
    });
}

#[test]
fn only_the_leader_reports_an_offset_as_out_of_range() {
    with_racks(|nodes| async move {
        let leader = nodes.set_follower_fetch(true).await;
        assert_eq!(nodes.fetch_from_b(FAR, 9).await, (0, -1, 0));
        nodes.backend.sleep(ms(3_000)).await;
        assert_eq!(nodes.fetch_from_b(FAR, 9).await, (0, leader as i32 + 1, 0));
        assert_eq!(nodes.fetch_from_b(leader, 9).await.0, Code::OffsetOutOfRange.kafka());
    });
}

#[test]
fn consumers_leave_a_follower_that_is_cut_off_or_whose_disk_hangs() {
    for is_cut in [true, false] {
        with_racks(move |nodes| async move {
            let leader = nodes.set_follower_fetch(true).await;
            match is_cut {
                true => nodes.cut_off(FAR),
                false => nodes.machine(FAR).world().hang_disk(ms(60_000)),
            }
            nodes.produce_for(ms(10_000)).await;
            assert_eq!(nodes.fetch_from_b(FAR, 1).await, (0, leader as i32 + 1, 0), "{is_cut}");
            assert!(matches!(nodes.fetch_from_b(leader, 1).await, (0, -1, 1..)), "{is_cut}");
        });
    }
}

#[test]
fn the_hidden_replica_of_factor_two_is_never_named() {
    with_racks(|nodes| async move {
        nodes.set_follower_fetch(true).await;
        nodes.create("two", 6, 2).await;
        nodes.backend.sleep(ms(15_000)).await;
        let metadata: MetadataResponse =
            nodes.call_node(0, Api::Metadata, 9, &describe("two")).await.unwrap();
        for one in &metadata.topics[0].partitions {
            let request = from_b("two", one.partition_index, 0);
            let (_, named, _) =
                outcome(nodes.call_node(one.leader_id.0 as usize - 1, Api::Fetch, 11, &request).await);
            assert_eq!(named == 3, one.replica_nodes.contains(&3.into()));
        }
    });
}
