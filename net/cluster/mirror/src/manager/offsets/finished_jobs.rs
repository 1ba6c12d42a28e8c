//! The copy of which jobs a Flumen source has finished beyond the log start offsets of a queue.

use super::Round;
use crate::manager::refusal;
use crate::manager::status::LEADER_TIMEOUT;
use crate::source::{check_code, only};
use flumen_engine::Feature;
use flumen_engine::metadata::{Partition, Topic};
use flumen_engine::share_partitions::FinishedPage;
use flumen_io::IoBackend;
use flumen_kafka::source::{DescribeConfigs, MIRROR_FINISHED, ResourceKind};
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::mirror::StoreFinishedJobs;
use std::cell::RefCell;
use std::collections::BTreeMap;

const NEWEST: Offset = Offset(u64::MAX);
/// The pages of one partition in a round in the background, and in one that needs all.
const PAGES_MAX: (usize, usize) = (4, 400);
/// The partitions whose requests share a pipeline. It bounds the pages that wait in memory.
const PARTITIONS_AT_ONCE: usize = 16;

/// The pages of an ordered partition that are read and not stored yet. They are stored oldest first, or a
/// failover could repeat a job without the later ones of its key.
type Unstored = Vec<FinishedPage>;

/// The finished offsets of a partition on both sides.
#[derive(Clone, Copy)]
pub(super) struct Totals {
    pub(super) source: u64,
    pub(super) copied: u64,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    copied: u64,
    /// Where the older pages continue in the next round in the background.
    resume_before: Option<Offset>,
}

#[derive(Default)]
pub(super) struct FinishedJobSync(RefCell<BTreeMap<RaftGroupId, Progress>>);

impl FinishedJobSync {
    /// The result lacks the partitions whose source cannot report its finished jobs.
    pub(super) async fn run<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        queue: &Topic,
        partitions: &[&Partition],
    ) -> Result<BTreeMap<RaftGroupId, Totals>> {
        let mut totals = BTreeMap::new();
        for some in partitions.chunks(PARTITIONS_AT_ONCE) {
            totals.extend(self.copy(round, queue, some).await?);
        }
        Ok(totals)
    }

    async fn copy<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        queue: &Topic,
        partitions: &[&Partition],
    ) -> Result<BTreeMap<RaftGroupId, Totals>> {
        let is_ordered = queue.settings.names_key_order();
        let mut unstored = BTreeMap::<_, Unstored>::new();
        let id = queue.active_link().map(|link| link.source_topic).unwrap_or_default();
        // The first request is only for the total, which is all that an idle queue needs.
        let mut totals = BTreeMap::new();
        let mut pending = Vec::from_iter(partitions.iter().map(|one| (*one, Offset(0))));
        for _ in 0..=if round.is_exhaustive || is_ordered { PAGES_MAX.1 } else { PAGES_MAX.0 } {
            let keys = Vec::from_iter(
                pending.iter().map(|(one, before)| format!("{MIRROR_FINISHED}{id}.{}.{before}", one.number)),
            );
            let names = [queue.name.as_str()];
            let mut next = Vec::new();
            let mut result = Ok(());
            let requests = Vec::from_iter(
                keys.iter().map(|key| DescribeConfigs(ResourceKind::Topic, &names, Some(key))),
            );
            let handle = async |at: usize, response| {
                let (partition, before) = pending[at];
                let (error, entries) = only(response);
                let step = async {
                    check_code(error, "DescribeConfigs on the topic")?;
                    let Some(entry) = entries.iter().find(|entry| entry.key == keys[at]) else {
                        return Ok(None);
                    };
                    let page = FinishedPage::from_text(&entry.value)
                        .ok_or_else(|| refusal("the source's list of finished jobs is malformed"))?;
                    let unstored = is_ordered.then_some(unstored.entry(partition.raft_group).or_default());
                    Box::pin(self.add(round, partition.raft_group, page, before, unstored)).await
                };
                match step.await {
                    Ok(Some((both, before))) => {
                        totals.insert(partition.raft_group, both);
                        next.extend(before.map(|before| (partition, before)));
                    }
                    Ok(None) => drop(totals.remove(&partition.raft_group)),
                    Err(error) => result = Err(error),
                }
            };
            round.client.call_each(None, &requests, handle).await?;
            result?;
            pending = next;
            if pending.is_empty() {
                break;
            }
        }
        Ok(totals)
    }

    /// Stores a page, and returns the totals and the offset for the next page.
    async fn add<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        raft_group: RaftGroupId,
        page: FinishedPage,
        before: Offset,
        unstored: Option<&mut Unstored>,
    ) -> Result<Option<(Totals, Option<Offset>)>> {
        let context = round.context;
        let source = page.total;
        let known =
            self.0.borrow().get(&raft_group).copied().filter(|_| !round.is_exhaustive).unwrap_or_default();
        if before == Offset(0) {
            let copied =
                round.reports[&raft_group].as_ref().map_or(0, |report| report.log_start.0).max(known.copied);
            // Without later ranges, the fetcher only has to follow the log start offset.
            return Ok(Some((
                Totals { source, copied },
                (source > copied.max(page.start.0)).then_some(NEWEST),
            )));
        }
        context.view()?.require(Feature::FinishedJobs)?;
        let older = page
            .ranges
            .first()
            .map(|(from, _)| *from)
            .filter(|_| page.ranges.len() == FinishedPage::RANGES_MAX);
        let mut copied = known.copied;
        match unstored {
            Some(unstored) if older.is_some() => {
                unstored.push(page);
                return Ok(Some((Totals { source, copied }, older)));
            }
            unstored => {
                for page in [page].into_iter().chain(unstored.map(std::mem::take).into_iter().flatten().rev())
                {
                    (copied, _) = store(round, raft_group, page).await?;
                }
            }
        }
        let next =
            older.filter(|_| copied < source).map(|older| older.min(known.resume_before.unwrap_or(NEWEST)));
        self.0.borrow_mut().insert(raft_group, Progress { copied, resume_before: next });
        Ok(Some((Totals { source, copied }, next)))
    }

    pub(super) fn forget_deleted<B: IoBackend>(&self, round: &Round<'_, B>) {
        let view = round.context.shard.view();
        self.0.borrow_mut().retain(|raft_group, _| view.partition(*raft_group).is_some());
    }
}

async fn store<B: IoBackend>(
    round: &Round<'_, B>,
    raft_group: RaftGroupId,
    page: FinishedPage,
) -> Result<(u64, u64)> {
    let context = round.context;
    let request = StoreFinishedJobs { raft_group, page };
    context.router()?.call_known_leader(&context.view()?, raft_group, request, LEADER_TIMEOUT).await
}

/// The jobs that a former source has finished, and the present one has not. The copy must be complete.
pub(super) async fn only_here<B: IoBackend>(
    round: &Round<'_, B>,
    queue: &Topic,
    partition: &Partition,
) -> Result<u64> {
    if queue.active_link().is_none_or(|link| link.end_of(partition.number) == Offset(0)) {
        return Ok(0);
    }
    store(round, partition.raft_group, FinishedPage::default()).await.map(|(_, only_here)| only_here)
}
