//! Where the workers of a source's queues continue, and where a redrive of their dead letters does. Both are
//! log start offsets there. The fetchers move that of a queue. Dead letters stay here, so an offset tells a
//! redrive which to skip.

use super::activity::{self, Activity};
use super::finished_jobs::{FinishedJobSync, only_here};
use super::selection::Selection;
use super::{GroupOutcome, Outcome, Round, consumers, missing};
use crate::advice;
use crate::api::{GroupKind, GroupState};
use crate::manager::client::Bounds;
use flumen_engine::groups::{CommittedOffset, FetchOffsets};
use flumen_engine::metadata::{Partition, Topic};
use flumen_io::IoBackend;
use flumen_kafka::source::{Bound, GroupOffsets, SourceGroup};
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, REDRIVE_GROUP_PREFIX};
use flumen_model::{Offset, Result};
use std::cell::RefCell;
use std::collections::BTreeMap;

const REDRIVEN: &str = "earlier records were redriven or deleted at the source";

#[derive(Default)]
pub(super) struct QueueSync {
    activity: RefCell<Activity>,
    finished: FinishedJobSync,
}

fn is_queue(topic: &Topic) -> bool {
    topic.active_link().is_some_and(|link| link.source_settings.is_queue())
}

impl QueueSync {
    /// `listed` has each broker's groups.
    pub(super) async fn run<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &[(i32, Vec<SourceGroup>)],
        outcome: &mut Outcome,
    ) {
        let is_relevant =
            |topic: &&Topic| is_queue(topic) || topic.name.as_str().starts_with(DEAD_LETTER_PREFIX);
        // The fetchers report a topic that the source no longer has.
        let (topics, sources): (Vec<&Topic>, Vec<_>) = round
            .topics
            .values()
            .copied()
            .filter(is_relevant)
            .filter_map(|topic| Some((topic, round.source.topic(topic.name.as_str())?)))
            .unzip();
        let starts = round.client.bounds(Bound::Start, &sources).await;
        self.finished.forget_deleted(round);
        for topic in topics {
            let mut own = GroupOutcome::new(topic.name.as_str(), GroupKind::Queue);
            own.topics.insert(topic.name.to_string());
            let result = match is_queue(topic) {
                true => {
                    let consumed = Box::pin(check_local_commits(round, topic, &mut own)).await;
                    consumed.and(Box::pin(self.check_queue(round, topic, &starts, &mut own)).await)
                }
                false => Box::pin(mark_redriven(round, topic, &starts, listed, &mut own)).await,
            };
            result.unwrap_or_else(|error| own.fail(error));
            if is_queue(topic) || own.status.state == GroupState::Failed {
                outcome.groups.push(own);
            }
        }
    }

    async fn check_queue<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        topic: &Topic,
        starts: &Bounds,
        outcome: &mut GroupOutcome,
    ) -> Result<()> {
        let name = topic.name.as_str();
        let mut all = Vec::new();
        let mut jobs = 0;
        let mut skipped = 0;
        // With a problem, the source may have given these offsets to other jobs.
        let has_jobs = |one: &&Partition| {
            round.reports[&one.raft_group].as_ref().is_ok_and(|report| {
                report.problem.is_none() && report.source_end.is_some() && report.log_start < report.end
            })
        };
        let finished = self
            .finished
            .run(round, topic, &Vec::from_iter(topic.partitions.iter().filter(has_jobs)))
            .await?;
        for partition in topic.partitions.iter() {
            let start = starts.of(name, partition.number)?;
            outcome.loss = outcome.loss.take().or_else(|| missing::loss_at(round, topic, partition, start));
            let totals = finished.get(&partition.raft_group);
            all.push((partition.number.0 as i32, totals.map_or(start.0, |totals| totals.source) as i64));
            match (&round.reports[&partition.raft_group], totals) {
                (Ok(report), Some(totals)) if report.log_start >= start && totals.copied >= totals.source => {
                    skipped += only_here(round, topic, partition).await?
                }
                (Ok(report), None) if report.log_start >= start => {
                    jobs += round
                        .gaps
                        .get(&partition.raft_group)
                        .cloned()
                        .unwrap_or_default()
                        .count(report.log_start..report.end)
                }
                _ => {
                    outcome.set(GroupState::Behind);
                    outcome.unsettled.insert(name.to_owned());
                }
            }
        }
        self.activity.borrow_mut().observe(
            name,
            activity::digest(all.into_iter()),
            false,
            round.context.now(),
            outcome,
        );
        report_jobs(name, skipped, jobs, outcome);
        Ok(())
    }
}

/// Reports the jobs that a queue's workers would skip after a promotion, and those that they may repeat.
fn report_jobs(name: &str, skipped: u64, jobs: u64, outcome: &mut GroupOutcome) {
    if skipped > 0 && outcome.loss.is_none() {
        outcome.loss = Some(format!(
            "its workers skip {skipped} jobs that were accepted or cancelled only in this cluster; to \
             get them, before the promotion {}",
            advice::delete(name)
        ));
    }
    if jobs > 0 && outcome.status.state != GroupState::Local {
        outcome.note(format!(
            "its workers get the {jobs} jobs from the first unfinished one on, even those among them \
             that are finished, unless the source runs Flumen 0.1.3 or later"
        ));
    }
}

/// The promotion makes the topic a queue, which deletes what its own consumer group has committed, even in a
/// rehearsal.
async fn check_local_commits<B: IoBackend>(
    round: &Round<'_, B>,
    queue: &Topic,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let view = round.context.view()?;
    let request = FetchOffsets { group: queue.name.to_string(), partitions: None };
    let local = round.context.router()?.call_coordinator(request).await?;
    let consumed = |one: &CommittedOffset| {
        let report =
            round.reports[&queue.partitions.get(one.partition.0 as usize)?.raft_group].as_ref().ok()?;
        one.committed.offset.0.checked_sub(report.log_start.0)
    };
    let own = local.iter().filter(|one| one.topic == queue.id && round.is_local_commit(&view, one));
    if own.filter_map(consumed).any(|offsets| offsets > 0) {
        outcome.set(GroupState::Local);
        outcome.note("its consumer group has committed offsets in this cluster".to_owned());
        outcome.loss = Some(format!(
            "the promotion deletes the jobs that its consumer group has committed in this cluster; before \
             it, {} discards that group's offsets here, and keeps the jobs",
            advice::command("group delete", &[queue.name.as_str()], "")
        ));
    }
    Ok(())
}

async fn mark_redriven<B: IoBackend>(
    round: &Round<'_, B>,
    topic: &Topic,
    starts: &Bounds,
    listed: &[(i32, Vec<SourceGroup>)],
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let name_of = |id: uuid::Uuid| format!("{REDRIVE_GROUP_PREFIX}{}", id.simple());
    // A source that was a standby has kept such dead letters too.
    let theirs = topic.active_link().map(|link| name_of(link.source_topic));
    let mut marks = BTreeMap::new();
    for (broker, groups) in listed {
        let groups =
            Vec::from_iter(groups.iter().filter(|group| Some(&group.name) == theirs.as_ref()).cloned());
        let add = async |_: &SourceGroup, found: GroupOffsets| {
            let offsets = found.topics.into_iter().flat_map(|(_, offsets)| offsets);
            marks.extend(offsets.map(|one| (one.partition as u32, Offset(one.offset.max(0) as u64))));
        };
        round.client.offsets(*broker, &groups, false, add).await?;
    }
    let mut selected = Selection::default();
    for partition in topic.partitions.iter() {
        let start = starts
            .of(topic.name.as_str(), partition.number)?
            .max(marks.get(&partition.number.0).copied().unwrap_or_default());
        selected.at_source.insert((topic.id, partition.number));
        if round.reports[&partition.raft_group].as_ref().map_or(true, |report| report.log_start < start) {
            selected.add(round, (topic, partition), start, REDRIVEN, outcome)?;
        }
    }
    if selected.offsets.is_empty() {
        return Ok(());
    }
    let group = SourceGroup { name: name_of(topic.id.0), protocol: String::new(), has_members: false };
    consumers::copy(round, &group, selected, outcome).await
}
