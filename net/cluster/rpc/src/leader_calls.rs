//! A request to the leaders of many partitions, for a result that is useful even if some leaders do not
//! respond.

use crate::kinds::Request;
use crate::router::Router;
use flumen_engine::metadata::MetadataView;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Code, Error, RaftGroupId, Result};
use std::collections::BTreeMap;
use std::time::Duration;

impl<B: IoBackend> Router<B> {
    /// Sends a request to the shard that leads a partition, without retries.
    ///
    /// # Errors
    /// That of the leader, or [`Code::NotReady`] if none responds within the limit.
    pub async fn call_known_leader<R: Request>(
        &self,
        view: &MetadataView,
        raft_group: RaftGroupId,
        request: R,
        limit: Duration,
    ) -> Result<R::Response> {
        let silent = || {
            Error::new(Code::NotReady, "the partition's leader does not respond; see `flumen cluster status`")
        };
        let (node, shard) = self.leader_of(view, raft_group).ok_or_else(silent)?;
        timeout(self.backend(), limit, self.call_node(node, shard, request)).await.map_err(|_| silent())?
    }

    /// Sends one request to each shard that leads some of the partitions. It leaves out those without a known
    /// leader, and those whose leader has not responded in time.
    pub async fn call_known_leaders<T: 'static, R: Request<Response = Vec<Result<T>>>>(
        &self,
        view: &MetadataView,
        raft_groups: &[RaftGroupId],
        request: impl Fn(Vec<RaftGroupId>) -> R,
        limit: Duration,
    ) -> BTreeMap<RaftGroupId, Result<T>> {
        let backend = self.backend();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for raft_group in raft_groups {
            if let Some(leader) = self.leader_of(view, *raft_group) {
                by_leader.entry(leader).or_default().push(*raft_group);
            }
        }
        let calls = by_leader.into_iter().map(|((node, shard), some)| {
            (backend.spawn(self.call_node(node, shard, request(some.clone()))), some)
        });
        let mut results = BTreeMap::new();
        let deadline = backend.now().plus(limit);
        for (call, some) in Vec::from_iter(calls) {
            if let Ok(Ok(responses)) = timeout(backend, deadline.since(backend.now()), call).await {
                results.extend(some.into_iter().zip(responses));
            }
        }
        results
    }
}
