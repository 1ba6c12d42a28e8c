//! Parallel calls to the shards that lead or store some partitions.

use crate::context::RequestContext;
use crate::forward::ShardAddress;
use flumen_engine::metadata::Partition;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result};
use flumen_rpc::Request;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node that takes longer to respond counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The partitions to ask each shard about, each with the key of its result.
pub(crate) type Calls<K> = BTreeMap<ShardAddress, Vec<(K, RaftGroupId)>>;

impl<B: IoBackend> RequestContext<B> {
    pub(crate) fn leader_of(&self, partition: &Partition) -> Result<ShardAddress> {
        match self.router.is_alone() {
            true => Ok((self.shard.node(), partition.shard())),
            false => {
                self.remote_leader(partition.raft_group).unwrap_or(Ok((self.shard.node(), self.shard.id())))
            }
        }
    }

    /// Calls all shards at once, and returns each result with its partition and node.
    pub(crate) async fn call_shards<K, T, R: Request<Response = Vec<Result<T>>>>(
        &self,
        calls: Calls<K>,
        request: impl Fn(Vec<RaftGroupId>) -> R,
    ) -> Vec<(K, NodeId, Result<T>)> {
        let backend = self.shard.backend();
        let view = self.shard.view();
        let is_offline = |node| node != self.shard.node() && view.node(node).is_none_or(|node| node.offline);
        let send = |((node, shard), partitions): (ShardAddress, Vec<(K, RaftGroupId)>)| {
            let request = request(partitions.iter().map(|(_, raft_group)| *raft_group).collect());
            (node, partitions, (!is_offline(node)).then(|| self.router.call_node(node, shard, request)))
        };
        let sent: Vec<_> = calls.into_iter().map(send).collect();
        let until = backend.now().plus(NODE_TIMEOUT);
        let mut results = Vec::new();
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
