//! Helpers that send the admin operations of `flumen cluster`, and inspect a changing cluster.

use crate::cluster::client::{describe, fetch};
use crate::cluster::nodes::{MACHINES, NATIVE, Nodes, ms};
use crate::common::raw::RawClient;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::Api;
use flumen_kafka::messages::{FetchResponse, MetadataResponse};
use flumen_model::batch::Batches;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_model::{Kind, NodeId, Result};
use flumen_wire::node::ChangeSettingsRequest;
use flumen_wire::{
    AdminOperationRequest, HelloRequest, MetadataRequest, RECOVERY_CLIENT_ID, ReplicasRequest, encode_opening,
};
use flumen_wire::{Request, decode_reply, encode_request};
use std::collections::BTreeSet;

impl Nodes {
    /// Sends a native request to one node; `None` if it does not respond.
    pub async fn native<R: Request>(&self, node: usize, asked: &R) -> Option<Result<R::Reply>> {
        let response = async {
            let raw = RawClient::connect_to(&self.backend, self.machine(node).address(NATIVE)).await.ok()?;
            let mut opening = BytesMut::new();
            let hello = HelloRequest::following(RECOVERY_CLIENT_ID, None);
            encode_opening(0, &hello, &mut opening).unwrap();
            encode_request(1, asked, &mut opening).unwrap();
            raw.send(opening).await.ok()?;
            raw.frame().await.ok()??;
            Some(decode_reply::<R>(&raw.frame().await.ok()??.body))
        };
        timeout(&self.backend, ms(20_000), response).await.ok()?
    }

    /// Tries the nodes in turn until the request succeeds or fails permanently.
    pub async fn call_with_retry<R: Request>(&self, asked: &R) -> Result<R::Reply> {
        for node in (0..MACHINES)
            .cycle()
            .filter(|node| self.runs(*node) && self.avoided.get() != Some(*node))
            .take(300)
        {
            match self.native(node, asked).await {
                Some(response)
                    if response.as_ref().err().is_none_or(|error| error.kind() == Kind::Invalid) =>
                {
                    return response;
                }
                _ => self.backend.sleep(ms(100)).await,
            }
        }
        panic!("{:?} is not answered", R::KIND);
    }

    pub async fn admin_operation(&self, order: AdminOperation) -> Result<ReassignmentProgress> {
        Ok(self.call_with_retry(&AdminOperationRequest { order }).await?.progress)
    }

    /// Submits an admin operation, and waits until no reassignment is in progress.
    pub async fn run_operation(&self, order: AdminOperation) {
        let mut progress = self.admin_operation(order).await.unwrap();
        for _ in 0..300 {
            self.backend.sleep(ms(200)).await;
            if progress == ReassignmentProgress::default() {
                return;
            }
            progress = self.admin_operation(AdminOperation::Look).await.unwrap();
        }
        panic!("it does not end: {progress:?}");
    }

    /// The operation that reassigns a topic's first partition to these nodes.
    pub async fn reassignment_of(&self, topic: &str, to: &[u32]) -> AdminOperation {
        self.backend.sleep(ms(100)).await;
        let metadata =
            self.call_with_retry(&MetadataRequest { topics: vec![topic.to_owned()] }).await.unwrap();
        AdminOperation::Move(
            metadata.topics[0].partitions[0].group,
            to.iter().map(|node| (NodeId(*node), None)).collect(),
        )
    }

    /// Sets a live setting for the cluster, or for the node with an index.
    pub async fn configure(&self, node: Option<usize>, key: &str, value: &str) -> Result<()> {
        let node = node.map(|node| NodeId(node as u32 + 1));
        let set = vec![(key.to_owned(), value.to_owned())];
        self.call_with_retry(&ChangeSettingsRequest { node, set, unset: Vec::new() }).await.map(drop)
    }

    /// The index of each partition's leader, and its leader epoch.
    pub async fn partition_leaders(&self, topic: &str) -> Vec<(usize, i32)> {
        self.call((Api::Metadata, 9), &describe(topic), |response: MetadataResponse| {
            let partitions = Some(&response.topics[0].partitions).filter(|all| !all.is_empty())?.iter();
            partitions
                .map(|one| Some((usize::try_from(one.leader_id.0 - 1).ok()?, one.leader_epoch)))
                .collect()
        })
        .await
    }

    /// The nodes that lead a partition of the topic, the controller or the coordinator.
    pub async fn leading(&self, topic: &str) -> Vec<usize> {
        let partitions = self.partition_leaders(topic).await;
        let (controller, coordinator) = self.leaders().await;
        let all = partitions.into_iter().map(|(node, _)| node).chain(controller).chain(coordinator);
        BTreeSet::from_iter(all).into_iter().collect()
    }

    pub async fn let_join(&self, node: usize) {
        self.start(node);
        self.wait_ready().await;
        self.run_operation(AdminOperation::Look).await;
    }

    /// The nodes that hold a topic's first partition, in ascending order.
    pub async fn replica_nodes(&self, topic: &str) -> Vec<u32> {
        let metadata = self.call_with_retry(&ReplicasRequest { topic: topic.to_owned() }).await.unwrap();
        let mut nodes: Vec<u32> = metadata.partitions[0].wanted.iter().map(|(node, _)| node.0).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Creates a topic with so many records of 20 kB in its one partition.
    pub async fn create_filled(&self, topic: &str, replicas: i16, records: usize) {
        self.create(topic, 1, replicas).await;
        for _ in 0..records {
            self.produce(topic, 0, &"x".repeat(20_000)).await;
        }
    }

    /// The number of batches that a consumer reads from the topic.
    pub async fn count(&self, topic: &str) -> usize {
        let (mut next, mut count) = (0, 0);
        loop {
            let part = |mut response: FetchResponse| {
                response.responses.pop()?.partitions.pop().filter(|part| part.error_code == 0)
            };
            let records =
                self.call((Api::Fetch, 11), &fetch(topic, 0, next), part).await.records.unwrap_or_default();
            let Some(last) = Batches::new(&records).last() else { return count };
            next = last.next_offset().0 as i64;
            count += Batches::new(&records).count();
        }
    }
}
