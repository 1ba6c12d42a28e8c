//! The shard of each partition that a connection fetches. A route lasts until the partition fails,
//! or the metadata or the client's rights change.

use super::Responses;
use crate::budget::Reservation;
use crate::consumer_counts::CountedConsumer;
use crate::context::RequestContext;
use crate::fetch_session::{FetchSession, PartitionResponse};
use crate::handlers::{known_epoch, partition};
use crate::replica_selector::ReplicaSelector;
use flumen_fetch::WatchedFetches;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_model::{Code, Offset};
use flumen_rpc::{FetchPart, FetchSource};
use std::sync::Arc;

/// The routes of one [`FetchSession`] on one core.
pub(crate) struct FetchRoutes<B: IoBackend> {
    pub(super) watched: WatchedFetches<B>,
    /// The versions of the metadata and of the rights for which the routes hold.
    valid_for: Option<(u64, u64)>,
    memory: Reservation,
    consumer: CountedConsumer,
}

impl<B: IoBackend> FetchRoutes<B> {
    pub(super) fn new(context: &RequestContext<B>) -> Box<Self> {
        let memory = context.server.budgets().watches.empty_reservation();
        let consumer = context.server.consumers.add(context.router().core());
        Box::new(FetchRoutes {
            watched: WatchedFetches::new(&context.server.fetches),
            valid_for: None,
            memory,
            consumer,
        })
    }

    /// Records the shards of a response of `bytes` for the connection's migration. It stays on its core while
    /// theirs has many more consumers.
    pub(super) fn record_owners(&self, context: &RequestContext<B>, bytes: usize) {
        if self.watched.shards().all(|shard| self.consumer.may_move_to(context.router().core_of(shard))) {
            context.record_owners(self.watched.shards(), bytes);
        }
    }

    /// Brings the routes up to date with the session, and adds the partitions without one to `refused`.
    pub(super) fn update(
        &mut self,
        context: &RequestContext<B>,
        session: &mut FetchSession,
        rack: &str,
        refused: &mut Responses,
    ) {
        session.take_abandoned().for_each(|raft_group| self.watched.remove(raft_group));

        // The choice of a replica also depends on the ISR, which has no version.
        let selector = ReplicaSelector::new(context, rack);
        let versions = selector
            .is_none()
            .then(|| (context.shard().with_view(|view| view.version()), context.access.version()));
        let is_stale = std::mem::replace(&mut self.valid_for, versions) != versions || versions.is_none();

        // Neighboring partitions mostly have the same topic, which is then authorized once.
        let mut last_topic = None;
        session.take_changed(is_stale, |key, one| {
            let place = || {
                last_topic.take_if(|(named, _)| *named != Arc::as_ptr(&one.topic));
                let (_, topic) = last_topic.get_or_insert_with(|| {
                    (Arc::as_ptr(&one.topic), context.authorized_topic(Api::Fetch, &one.topic))
                });
                let placed = partition(topic.as_ref().map_err(|code| *code)?, one.requested.number)?;
                Ok((context.shard_of(placed)?, placed.raft_group))
            };
            // A consumer that has only advanced its offset keeps its route.
            let kept = one.route.filter(|_| !is_stale && one.sent.is_some());
            let kept = kept.and_then(|raft_group| Some((self.watched.shard_of(raft_group)?, raft_group)));
            let route = kept.map(Ok).unwrap_or_else(place).and_then(|(shard, raft_group)| {
                let part = FetchPart {
                    raft_group,
                    leader_epoch: known_epoch(one.requested.leader_epoch),
                    offset: Offset(
                        u64::try_from(one.requested.offset).or(Err(Code::OffsetOutOfRange.kafka()))?,
                    ),
                    bytes_max: usize::try_from(one.requested.bytes_max).unwrap_or(0),
                    source: selector.as_ref().map_or(FetchSource::Leader, |one| one.source(raft_group)),
                };
                Ok((shard, part))
            });

            let old = std::mem::replace(&mut one.route, route.ok().map(|(_, part)| part.raft_group));
            // The client must get the state of a partition that has failed, even if nothing has changed.
            if let Some(old) = old.filter(|_| old != one.route || one.sent.is_none()) {
                self.watched.remove(old);
            }
            match route {
                Ok((shard, part)) => self.watched.set(key, shard, part),
                Err(code) => refused.push(PartitionResponse::error(key, code)),
            }
        });
    }

    /// Whether to keep the routes, and `more_bytes` with them: not if memory is short, or most are of deleted
    /// partitions.
    pub(super) fn reserve(&mut self, context: &RequestContext<B>, more_bytes: usize) -> bool {
        let partitions = self.watched.partitions();
        partitions <= 2 * context.shard().with_view(|view| view.partition_count())
            && self.memory.resize(partitions * WatchedFetches::<B>::PARTITION_BYTES + more_bytes)
    }
}
