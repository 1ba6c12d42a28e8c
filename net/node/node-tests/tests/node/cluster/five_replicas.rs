//! Tests of five replicas and five metadata voters, in a cluster that began with three.

use super::client::{describe, text};
use super::each;
use super::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_kafka::messages::{InitProducerIdRequest, InitProducerIdResponse, MetadataResponse};
use flumen_kafka::{Api, codes};
use flumen_model::NodeId;
use flumen_model::cluster::AdminOperation;

impl Nodes {
    async fn grow_to_five_replicas(&self) {
        self.within.set(ms(10_000));
        self.create_filled("t", -1, 3).await;
        self.let_join(3).await;
        self.let_join(4).await;
        assert_eq!(self.replica_nodes("t").await.len(), 3, "five are opt-in");
        self.configure(None, "metadata_voters", "5").await.unwrap();
        self.run_operation(AdminOperation::Replicate("t".to_owned(), 5)).await;
        assert_eq!(self.replica_nodes("t").await, [1, 2, 3, 4, 5]);
    }
}

#[test]
fn everything_continues_without_any_two_nodes() {
    each(1, |nodes| async move {
        nodes.grow_to_five_replicas().await;
        for (round, pair) in (0..5).flat_map(|one| (0..one).map(move |other| [one, other])).enumerate() {
            pair.iter().for_each(|node| nodes.lose_power(*node));
            nodes.produce("t", 0, "v").await;
            nodes.commit("t", round as i64, ("", -1)).await;
            let topic = format!("new-{round}");
            nodes.create(&topic, 1, 5).await;
            nodes.produce(&topic, 0, "v").await;
            let init = InitProducerIdRequest::default()
                .with_transactional_id(Some(text("id").into()))
                .with_transaction_timeout_ms(9_000);
            nodes
                .call((Api::InitProducerId, 1), &init, |done: InitProducerIdResponse| {
                    (done.error_code == codes::NONE).then_some(())
                })
                .await;
            pair.iter().for_each(|node| nodes.start(*node));
            nodes.wait_ready().await;
            nodes.backend.sleep(ms(3_000)).await;
        }
        assert!(nodes.count("t").await >= 13);
    });
}

#[test]
fn a_factor_of_four_is_stored_five_times_and_five_nodes_shrink_only_on_request() {
    each(1, |nodes| async move {
        nodes.grow_to_five_replicas().await;
        nodes.create_filled("four", 4, 1).await;
        let listed: MetadataResponse = nodes.call_node(0, Api::Metadata, 9, &describe("four")).await.unwrap();
        assert_eq!(
            (listed.topics[0].partitions[0].replica_nodes.len(), nodes.replica_nodes("four").await.len()),
            (4, 5)
        );
        nodes.run_operation(AdminOperation::Replicate("t".to_owned(), 3)).await;
        let refusal = nodes.admin_operation(AdminOperation::Remove(NodeId(5), false)).await.unwrap_err();
        assert!(refusal.message.contains("--shrink"), "{refusal}");
        nodes.run_operation(AdminOperation::Remove(NodeId(5), true)).await;
        nodes.kill(4);
        assert_eq!(
            (nodes.replica_nodes("t").await.len(), nodes.replica_nodes("four").await),
            (3, vec![1, 2, 3, 4])
        );
        assert_eq!((nodes.count("t").await, nodes.count("four").await), (3, 1));
    });
}

#[test]
fn two_survivors_of_five_can_be_recovered() {
    each(1, |nodes| async move {
        nodes.grow_to_five_replicas().await;
        (0..3).for_each(|node| nodes.lose_power(node));
        nodes.backend.sleep(ms(10_000)).await;
        nodes.recover(&[1, 2, 3], true).await.unwrap();
        nodes.produce("t", 0, "after").await;
        nodes.commit("t", 1, ("", -1)).await;
        assert!(nodes.count("t").await >= 4);
    });
}

#[test]
fn a_dead_letter_topic_gains_replicas_with_its_queue() {
    each(1, |nodes| async move {
        nodes.grow_to_five_replicas().await;
        for name in ["altered", "moved"] {
            nodes.create(name, 1, 3).await;
            let settings = vec![("queue".to_owned(), "true".to_owned())];
            nodes
                .call_with_retry(&flumen_wire::AlterTopicRequest { name: name.into(), settings })
                .await
                .unwrap();
            nodes.create(&format!("dlq.{name}"), 1, 3).await;
        }
        let all = (1..=5).map(|node| (NodeId(node), None)).collect();
        nodes.run_operation(AdminOperation::Move(nodes.partition_of("moved").await.group, all)).await;
        nodes.run_operation(AdminOperation::Replicate("altered".to_owned(), 5)).await;
        for name in ["dlq.altered", "dlq.moved"] {
            assert_eq!(nodes.replica_nodes(name).await, [1, 2, 3, 4, 5], "{name}");
        }
    });
}
