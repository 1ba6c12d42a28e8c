//! Handlers that start and observe compaction. They call the leaders or all replicas of a topic's partitions, and
//! report an error for each one that does not respond.

use crate::connection::Connection;
use crate::forward::ShardAddress;
use flumen_engine::metadata::Partition;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Error, NodeId, PartitionNumber, RaftGroupId, Result};
use flumen_rpc::{Compact, DescribeCompaction, Request};
use flumen_wire::node::{
    COMPACTION_PARTITIONS_MAX, CompactReply, CompactRequest, CompactionTarget, DescribeCompactionReply,
    DescribeCompactionRequest, ReplicaCompaction,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that takes longer to respond counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The partitions to ask each shard about.
type Calls = BTreeMap<ShardAddress, Vec<(PartitionNumber, RaftGroupId)>>;

impl<B: IoBackend> Connection<B> {
    pub(crate) async fn compact(&self, request: &CompactRequest) -> Result<CompactReply> {
        let (mut calls, mut results) = (Calls::new(), BTreeMap::new());
        for partition in self.compacted_partitions(&request.topic, &request.partitions)? {
            match self.leader_of(&partition) {
                Ok(leader) => calls.entry(leader).or_default().push((partition.number, partition.raft_group)),
                Err(error) => drop(results.insert(partition.number, Err(error))),
            }
        }
        self.access.audit("compact topic", &request.topic);
        let responses = self.call_shards(calls, Compact).await;
        results.extend(responses.into_iter().map(|(partition, _, result)| (partition, result)));
        let target = |(partition, result)| {
            let ((up_to, high_watermark), error) = value_or_message(result);
            CompactionTarget { partition, error, up_to, high_watermark }
        };
        Ok(CompactReply { partitions: results.into_iter().map(target).collect() })
    }

    pub(crate) async fn describe_compaction(
        &self,
        request: &DescribeCompactionRequest,
    ) -> Result<DescribeCompactionReply> {
        let mut calls = Calls::new();
        for partition in self.compacted_partitions(&request.topic, &request.partitions)? {
            for replica in &partition.replicas {
                calls.entry(replica.place()).or_default().push((partition.number, partition.raft_group));
            }
        }
        let mut responses = self.call_shards(calls, DescribeCompaction).await;
        responses.sort_by_key(|(partition, node, _)| (*partition, *node));
        let replica = |(partition, node, result)| {
            let (report, error) = value_or_message(result);
            ReplicaCompaction { partition, node, error, report }
        };
        Ok(DescribeCompactionReply { replicas: responses.into_iter().map(replica).collect() })
    }

    fn leader_of(&self, partition: &Partition) -> Result<ShardAddress> {
        match self.router.is_alone() {
            true => Ok((self.shard.node(), partition.shard())),
            false => {
                self.remote_leader(partition.raft_group).unwrap_or(Ok((self.shard.node(), self.shard.id())))
            }
        }
    }

    /// The named partitions of a compacted topic, each once.
    fn compacted_partitions(&self, name: &str, numbers: &[PartitionNumber]) -> Result<Vec<Partition>> {
        if numbers.len() > COMPACTION_PARTITIONS_MAX {
            let message =
                format!("the request may name at most {COMPACTION_PARTITIONS_MAX} partitions; split it");
            return Err(Error::new(Code::InvalidRequest, message));
        }
        check_name("topic", name)?;
        let view = self.shard.view();
        let topic = view
            .topic(name)
            .ok_or_else(|| Error::new(Code::UnknownTopic, format!("topic {name} does not exist")))?;
        if !topic.settings.is_compacted() {
            let message = format!("topic {name} is not compacted; set cleanup.policy=compact first");
            return Err(Error::new(Code::InvalidRequest, message));
        }
        let partition = |&number: &PartitionNumber| {
            let unknown =
                || Error::new(Code::UnknownTopic, format!("topic {name} has no partition {number}"));
            topic.partition(number).cloned().ok_or_else(unknown)
        };
        numbers.iter().collect::<BTreeSet<_>>().into_iter().map(partition).collect()
    }

    /// Calls all shards at once, and returns each result with its partition and node.
    async fn call_shards<T, R: Request<Response = Vec<Result<T>>>>(
        &self,
        calls: Calls,
        request: fn(Vec<RaftGroupId>) -> R,
    ) -> Vec<(PartitionNumber, NodeId, Result<T>)> {
        let (backend, view) = (self.shard.backend(), self.shard.view());
        let is_offline = |node| node != self.shard.node() && view.node(node).is_none_or(|node| node.offline);
        let send = |((node, shard), partitions): (ShardAddress, Vec<(PartitionNumber, RaftGroupId)>)| {
            let request = request(partitions.iter().map(|(_, raft_group)| *raft_group).collect());
            (node, partitions, (!is_offline(node)).then(|| self.router.call_node(node, shard, request)))
        };
        let sent: Vec<_> = calls.into_iter().map(send).collect();
        let (until, mut results) = (backend.now().plus(NODE_TIMEOUT), Vec::new());
        for (node, partitions, call) in sent {
            let silent = |what| Err(Error::new(Code::NotReady, format!("node {node} {what}")));
            let response = match call {
                Some(call) => timeout(backend, until.since(backend.now()), call)
                    .await
                    .unwrap_or_else(|_| silent("does not respond")),
                None => silent("is offline"),
            };
            let each =
                response.unwrap_or_else(|error| partitions.iter().map(|_| Err(error.clone())).collect());
            results.extend(
                partitions.into_iter().zip(each).map(|((partition, _), result)| (partition, node, result)),
            );
        }
        results
    }
}

fn value_or_message<T: Default>(result: Result<T>) -> (T, String) {
    result.map_or_else(|error| (T::default(), error.message), |value| (value, String::new()))
}
