//! What is asked of partitions in the name of a share group: as in `queue.rs`, where the group is always the queue's own.

use crate::queue::{Acknowledge, Acquire, AcquiredRecords, QueueStatus};
use crate::remote::is_retriable;
use crate::request::{CompleteFetch, Request};
use crate::router::Router;
use flumen_engine::metadata::MetadataView;
use flumen_engine::shares::{Holder, Share};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId, TopicId};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// As [`Take`], of as many partitions as fill the answer. Who wants no record is only told when there is one.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct AcquireShared {
    /// In whose name.
    pub share: Share,
    /// What is wanted.
    pub acquire: Acquire,
    /// The rest of the last batch may come too.
    pub whole_batches: bool,
}

/// What the partitions have answered that had something to say.
#[derive(Clone, Debug, Default)]
pub struct AcquireOutcome {
    /// Their records.
    pub acquired: Vec<AcquiredRecords>,
    /// Their refusals.
    pub refused: Vec<(RaftGroupId, Error)>,
}

/// As [`SettleLent`], and as strict as Kafka: only of what the member has at this moment.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct AcknowledgeShared {
    /// In whose name.
    pub share: Box<str>,
    /// What is said.
    pub acknowledge: Acknowledge,
}

/// Asks how a share group stands in partitions; answered with none where it has not begun.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct CountShared {
    /// The group.
    pub share: Box<str>,
    /// The partitions.
    pub raft_groups: Vec<RaftGroupId>,
}

/// Has partitions forget a share group, which begins anew where an offset is named.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ResetShared {
    /// The group.
    pub share: Box<str>,
    /// The partitions.
    pub starts: Vec<(RaftGroupId, Option<Offset>)>,
}

/// What a member of a share group wants of a node.
#[derive(Clone, Debug)]
pub struct ShareAcquireParams {
    /// Its group.
    pub share: Share,
    /// Itself.
    pub holder: Holder,
    /// The partitions by their shards, in the order in which they are looked at.
    pub raft_groups: Vec<(ShardId, Vec<RaftGroupId>)>,
    /// As in [`Take`].
    pub records_max: u32,
    /// As in [`Take`].
    pub bytes_max: usize,
    /// As in [`TakeShared`].
    pub whole_batches: bool,
}

impl<B: IoBackend> Router<B> {
    /// Has the first shard of this node lend records that has any within `wait`. One alone does, so that the bounds hold.
    pub async fn acquire_shared(&self, params: &ShareAcquireParams, wait: Duration) -> AcquireOutcome {
        let until = self.backend().now().plus(wait);
        loop {
            let mut found = AcquireOutcome::default();
            for (shard, raft_groups) in &params.raft_groups {
                let wait = if params.raft_groups.len() == 1 { wait } else { Duration::ZERO };
                match self.call(*shard, self.request_of(params, raft_groups, params.records_max, wait)).await
                {
                    Ok(mut more) => {
                        found.acquired = more.acquired;
                        found.refused.append(&mut more.refused);
                    }
                    Err(error) => found
                        .refused
                        .extend(raft_groups.iter().map(|raft_group| (*raft_group, error.clone()))),
                }
                if !found.acquired.is_empty() {
                    return found;
                }
            }
            let left = until.since(self.backend().now());
            if !found.refused.is_empty() || left.is_zero() || params.raft_groups.len() <= 1 {
                return found;
            }
            self.wait_for_any(params, left).await;
            self.backend().yield_now().await;
        }
    }

    fn request_of(
        &self,
        params: &ShareAcquireParams,
        raft_groups: &[RaftGroupId],
        records_max: u32,
        wait: Duration,
    ) -> AcquireShared {
        let ShareAcquireParams { holder, bytes_max, whole_batches, .. } = *params;
        let acquire = Acquire {
            fetch_id: self.next_fetch_id(),
            raft_groups: raft_groups.to_vec(),
            holder,
            records_max,
            bytes_max,
            wait,
        };
        AcquireShared { share: params.share.clone(), acquire, whole_batches }
    }

    /// Waits until some shard has something to say. All are asked, so the group begins in every partition now.
    pub async fn wait_for_any(&self, params: &ShareAcquireParams, wait: Duration) {
        let (responded, mut fetch_ids) = (LocalQueue::unbounded(), Vec::new());
        for (shard, raft_groups) in &params.raft_groups {
            let request = self.request_of(params, raft_groups, 0, wait);
            fetch_ids.push((*shard, request.acquire.fetch_id));
            let (call, responded) = (self.call(*shard, request), responded.clone());
            drop(self.backend().spawn(async move { responded.try_push(call.await.is_ok()) }));
        }
        if !fetch_ids.is_empty() {
            responded.pop().await;
        }
        fetch_ids.into_iter().for_each(|(shard, fetch_id)| {
            drop(self.backend().spawn(self.call(shard, CompleteFetch(fetch_id))))
        });
    }

    /// How a share group stands in partitions, wherever they are led.
    pub async fn count_shared(
        &self,
        view: &MetadataView,
        share: &str,
        raft_groups: impl Iterator<Item = RaftGroupId>,
    ) -> BTreeMap<RaftGroupId, Result<Option<QueueStatus>>> {
        self.call_leaders(view, raft_groups, |raft_groups| CountShared { share: share.into(), raft_groups })
            .await
    }

    /// [`ResetShared`], wherever the partitions are led.
    pub async fn reset_shared(
        &self,
        view: &MetadataView,
        share: &str,
        starts: &BTreeMap<RaftGroupId, Option<Offset>>,
    ) -> BTreeMap<RaftGroupId, Result<()>> {
        let request = |raft_groups: Vec<RaftGroupId>| ResetShared {
            share: share.into(),
            starts: raft_groups.into_iter().map(|raft_group| (raft_group, starts[&raft_group])).collect(),
        };
        self.call_leaders(view, starts.keys().copied(), request).await
    }

    /// Has all partitions of topics forget a share group.
    ///
    /// # Errors
    /// One has not: it may be asked again.
    pub async fn forget_shared(&self, view: &MetadataView, share: &str, topics: &[TopicId]) -> Result<()> {
        let topics = topics.iter().filter_map(|topic| view.topic_by_id(*topic));
        let all =
            topics.flat_map(|topic| topic.partitions.iter()).map(|partition| (partition.raft_group, None));
        self.reset_shared(view, share, &all.collect()).await.into_values().collect()
    }

    /// Asks each leader once about its partitions. Of those without a replica here it is not known who that is: all are tried.
    async fn call_leaders<A, R: Request<Response = Vec<Result<A>>>>(
        &self,
        view: &MetadataView,
        raft_groups: impl Iterator<Item = RaftGroupId>,
        request: impl Fn(Vec<RaftGroupId>) -> R,
    ) -> BTreeMap<RaftGroupId, Result<A>> {
        let unled =
            || Err(Error::new(Code::NotReady, "the partition has no leader now: ask again after a moment"));
        let mut responses: BTreeMap<RaftGroupId, Result<A>> =
            raft_groups.map(|raft_group| (raft_group, unled())).collect();
        for rank in 0.. {
            let mut by_place: BTreeMap<_, Vec<RaftGroupId>> = BTreeMap::new();
            let open = responses.iter().filter(|(_, response)| response.as_ref().is_err_and(is_retriable));
            for raft_group in open.map(|(raft_group, _)| *raft_group) {
                let replica =
                    view.partition(raft_group).and_then(|(_, partition)| partition.replicas.get(rank));
                let Some(replica) = replica else { continue };
                let known = self.leaders().of(raft_group).and_then(|known| known.leader);
                by_place.entry(known.unwrap_or((replica.node, replica.shard))).or_default().push(raft_group);
            }
            if by_place.is_empty() {
                break;
            }
            for ((node, shard), raft_groups) in by_place {
                match Box::pin(self.call_node(node, shard, request(raft_groups.clone()))).await {
                    Ok(given) => responses.extend(raft_groups.into_iter().zip(given)),
                    Err(error) => responses
                        .extend(raft_groups.into_iter().map(|raft_group| (raft_group, Err(error.clone())))),
                }
            }
        }
        responses
    }
}
