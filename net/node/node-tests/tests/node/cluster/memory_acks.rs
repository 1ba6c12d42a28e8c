//! Tests of what an ack waits for: memory acks and conditional appends, with disks that hang.

use super::client::fetch;
use super::nodes::{NATIVE, Nodes, ms};
use super::{each, each_unstarted};
use crate::common::NativeClient;
use flumen_io::IoBackend;
use flumen_kafka::messages::FetchResponse;
use flumen_kafka::{Api, codes};
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_wire::{AlterTopicRequest, CreateTopicRequest};
use std::rc::Rc;

fn topic(durability: &str) -> CreateTopicRequest {
    let settings = [("durability", durability), ("retention.ms", "-1")];
    CreateTopicRequest {
        name: "t".to_owned(),
        partitions: 1,
        settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
    }
}

impl Nodes {
    /// Creates the topic with one record, and returns its leader, a client of that node, and the partition.
    pub async fn leader_with(&self, durability: &str) -> (usize, Rc<NativeClient>, RaftGroupId) {
        self.call_with_retry(&topic(durability)).await.unwrap();
        self.backend.sleep(ms(3_000)).await;
        for node in 0..3 {
            let response: FetchResponse =
                self.call_node(node, Api::Fetch, 11, &fetch("t", 0, 0)).await.unwrap();
            if response.responses[0].partitions[0].error_code == codes::NONE {
                let client = self.forwarding_client(node).await;
                let partition = client.groups("t").await[0];
                client.produce(partition, &["first"]).await.unwrap();
                return (node, client, partition);
            }
        }
        panic!("the partition has no leader");
    }

    async fn forwarding_client(&self, node: usize) -> Rc<NativeClient> {
        NativeClient::connect_to(&self.backend, self.machine(node).address(NATIVE), 0).await
    }

    async fn waits_for_disks<T>(&self, operation: impl Future<Output = T>) -> (bool, T) {
        self.backend.sleep(ms(500)).await;
        (0..3).for_each(|node| self.machine(node).world().hang_disk(ms(200)));
        let began = self.backend.now();
        let result = operation.await;
        (self.backend.now().since(began) > ms(150), result)
    }
}

#[test]
fn only_the_new_setting_acks_from_memory_and_only_with_all_three_replicas() {
    each(2, |nodes| async move {
        let (leader, client, partition) = nodes.leader_with("quorum-memory").await;
        let produce = || nodes.waits_for_disks(client.produce(partition, &["v"]));
        assert_eq!(produce().await, (true, Ok(Offset(1))));
        for (durability, waits) in
            [("replicated-memory", false), ("quorum-durable", true), ("replicated-memory", false)]
        {
            let CreateTopicRequest { name, settings, .. } = topic(durability);
            nodes.call_with_retry(&AlterTopicRequest { name, settings }).await.unwrap();
            assert_eq!(produce().await.0, waits, "{durability}");
        }
        let response: FetchResponse =
            nodes.call_node(leader, Api::Fetch, 11, &fetch("t", 0, 5)).await.unwrap();
        let read = &response.responses[0].partitions[0];
        assert_eq!(
            (read.error_code, read.high_watermark),
            (codes::NONE, 4),
            "a reader behind the ack is not reset"
        );
        nodes.kill((leader + 1) % 3);
        assert_eq!(produce().await, (true, Ok(Offset(5))));
    });
}

#[test]
fn memory_acks_continue_through_a_disk_stall() {
    each(2, |nodes| async move {
        let (_, client, partition) = nodes.leader_with("replicated-memory").await;
        let one_by_one = async {
            for offset in 1..=30 {
                assert_eq!(client.produce(partition, &["v"]).await, Ok(Offset(offset)));
            }
        };
        assert!(!nodes.waits_for_disks(one_by_one).await.0);
    });
}

#[test]
fn a_sole_replica_waits_for_its_disk() {
    each_unstarted(1, |nodes| async move {
        nodes.grow_to(1).await;
        let (_, client, partition) = nodes.leader_with("replicated-memory").await;
        assert_eq!(nodes.waits_for_disks(client.produce(partition, &["v"])).await, (true, Ok(Offset(1))));
    });
}

#[test]
fn a_conditional_append_and_its_refusal_wait_for_disks_also_when_forwarded() {
    each(1, |nodes| async move {
        let (leader, _, partition) = nodes.leader_with("replicated-memory").await;
        let client = nodes.forwarding_client((leader + 1) % 3).await;
        assert_eq!(
            nodes.waits_for_disks(client.produce_at(partition, 1, &["a", "b"])).await,
            (true, Ok(Offset(1)))
        );
        for wrong in [0, 2, 4, u64::MAX] {
            let (waits, refusal) = nodes.waits_for_disks(client.produce_at(partition, wrong, &["no"])).await;
            assert_eq!(
                (waits, refusal.map_err(|error| (error.code, error.end_offset()))),
                (false, Err((Code::OffsetMismatch, Some(Offset(3)))))
            );
        }
        let behind_a_memory_ack = async {
            client.produce(partition, &["c"]).await.unwrap();
            client.produce_at(partition, 3, &["no"]).await.unwrap_err().end_offset()
        };
        assert_eq!(nodes.waits_for_disks(behind_a_memory_ack).await, (true, Some(Offset(4))));
    });
}
