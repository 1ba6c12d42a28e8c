//! Tests of compaction orders in a cluster: quiesced partitions, wrong clocks, and followers that fall
//! behind.

use crate::cluster::client::{describe, fetch, produce};
use crate::cluster::each;
use crate::cluster::nodes::{NATIVE, Nodes, ms};
use crate::common::NativeClient;
use crate::compaction::{EAGER, PASSES, Update, keyed_batch};
use flumen_io::IoBackend;
use flumen_io::mem::{Faults, Rate};
use flumen_kafka::messages::{FetchResponse, MetadataResponse, ProduceResponse};
use flumen_kafka::{Api, codes};
use flumen_model::PartitionNumber;
use flumen_model::batch::Batches;
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::records::Records;
use flumen_wire::node::DescribeCompactionRequest;
use std::rc::Rc;

const TOPIC: &str = "table";

/// A compacted topic with one partition.
struct Table {
    nodes: Rc<Nodes>,
    follower: usize,
    /// Connected to the leader's node.
    client: Rc<NativeClient>,
}

impl Table {
    async fn create(nodes: &Rc<Nodes>, delete_retention_ms: &str) -> Table {
        let connect =
            |node| NativeClient::connect_newest_to(&nodes.backend, nodes.machine(node).address(NATIVE), 0);
        let settings = [EAGER[0], EAGER[1], ("delete.retention.ms", delete_retention_ms)];
        connect(0).await.create_with(TOPIC, 1, &settings).await;
        let (leader, _) = leader_and_isr(nodes).await;
        Table { nodes: nodes.clone(), follower: (leader + 1) % 3, client: connect(leader).await }
    }

    async fn put(&self, updates: &[Update<'_>]) {
        let mut request = produce(TOPIC, 0, "");
        request.topic_data[0].partition_data[0].records =
            Some(keyed_batch(self.nodes.backend.wall_ms(), updates));
        let acked = |response: ProduceResponse| {
            (response.responses[0].partition_responses[0].error_code == codes::NONE).then_some(())
        };
        self.nodes.call((Api::Produce, 9), &request, acked).await;
    }

    /// The offsets of the records in the leader's first segment.
    async fn offsets(&self) -> Vec<u64> {
        let served = |mut response: FetchResponse| {
            response.responses.pop()?.partitions.pop().filter(|part| part.error_code == codes::NONE)?.records
        };
        let batches = self.nodes.call((Api::Fetch, 11), &fetch(TOPIC, 0, 0), served).await;
        let records = Batches::new(&batches)
            .flat_map(|batch| Records::new(&batch, batch.payload()).collect::<Vec<_>>());
        records.map(|record| record.unwrap().offset.0).collect()
    }

    /// The reports of the replicas, by node.
    async fn reports(&self) -> Vec<CompactionReport> {
        let request = DescribeCompactionRequest { topic: TOPIC.into(), partitions: vec![PartitionNumber(0)] };
        self.client.call_node(&request).await.unwrap().replicas.into_iter().map(|one| one.report).collect()
    }

    /// Makes the follower fail to write cleaned segments, or lets it write them again.
    fn set_failing(&self, is_failing: bool) {
        let names: Vec<_> = (1..100).map(|generation| format!(".{generation}.log")).collect();
        let mut faults = Faults::default();
        if is_failing {
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            faults.disk.write_error = Rate::per_million(1_000_000).on(&names);
        }
        self.nodes.machine(self.follower).world().set_faults(faults);
    }
}

/// The index of the leader's node, and the size of the ISR.
async fn leader_and_isr(nodes: &Nodes) -> (usize, usize) {
    let led = |response: MetadataResponse| {
        let partition = response.topics[0].partitions.first().filter(|one| one.leader_id.0 > 0)?;
        Some((partition.leader_id.0 as usize - 1, partition.isr_nodes.len()))
    };
    nodes.call((Api::Metadata, 9), &describe(TOPIC), led).await
}

#[test]
fn tombstones_of_a_quiesced_partition_go_in_time_on_all_replicas_although_the_leaders_clock_jumps() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, "9000").await;
        table.put(&[("a", Some("1")), ("a", None), ("b", Some("1"))]).await;
        nodes.backend.sleep(ms(1_500)).await;
        nodes.machine((table.follower + 2) % 3).world().set_wall_clock(365 * 24 * 3_600_000, 0);
        nodes.backend.sleep(ms(6_500)).await;
        assert_eq!(table.offsets().await, [1, 2]);
        nodes.backend.sleep(PASSES).await;
        assert_eq!(table.offsets().await, [2]);
        let reports = table.reports().await;
        assert!(reports.iter().all(|one| (one.horizon.0, one.bytes) == (2, reports[0].bytes)), "{reports:?}");
    });
}

#[test]
fn a_follower_that_cannot_clean_delays_no_other_and_is_out_of_sync_while_it_is_behind_the_horizon() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, "6000").await;
        table.set_failing(true);
        table.put(&[("a", Some("1")), ("a", None), ("b", Some("1"))]).await;
        nodes.backend.sleep(PASSES).await;
        assert_eq!(
            (&*table.reports().await[table.follower].hold, leader_and_isr(&nodes).await.1),
            ("failed", 3)
        );
        nodes.backend.sleep(ms(7_000)).await;
        assert_eq!((table.offsets().await, leader_and_isr(&nodes).await.1), (vec![2], 2));
        table.set_failing(false);
        nodes.backend.sleep(ms(4_000)).await;
        assert_eq!((table.reports().await[table.follower].horizon.0, leader_and_isr(&nodes).await.1), (2, 3));
    });
}

#[test]
fn a_follower_that_cleans_after_the_policy_went_back_to_delete_keeps_no_deleted_value() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, "100").await;
        table.set_failing(true);
        table.put(&[("a", Some("1"))]).await;
        // The horizon ends up inside this batch.
        table.put(&[("a", None), ("b", Some("1"))]).await;
        nodes.backend.sleep(PASSES).await;
        table.client.alter_settings(TOPIC, &[("cleanup.policy", "delete")]).await;
        nodes.backend.sleep(ms(500)).await;
        table.set_failing(false);
        nodes.backend.sleep(PASSES).await;
        nodes.run_operation(nodes.reassignment_of(TOPIC, &[table.follower as u32 + 1]).await).await;
        assert_eq!(table.offsets().await, [2]);
    });
}
