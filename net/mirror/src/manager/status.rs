//! A mirror's status, from the reports of its partitions' leaders, and the conditions for a promotion.

use super::Manager;
use crate::Context;
use crate::api::{MirrorStatus, Progress, State, TopicStatus};
use flumen_engine::metadata::{LinkPhase, MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Code, Error, Mono, RaftGroupId, Result};
use flumen_rpc::Request;
use flumen_rpc::mirror::{CopyReport, DescribeCopies};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The source's high watermark must not have moved for this long before a promotion.
pub(super) const QUIET: Duration = Duration::from_secs(3);
/// The time left is estimated from the lag in this window.
const TREND_WINDOW: Duration = Duration::from_secs(30);
const TREND_STEP: Duration = Duration::from_secs(1);
const BLOCKERS_MAX: usize = 20;
pub(super) const PAUSED: &str = "the mirror is paused; run `flumen mirror resume`";

pub(super) type Reports = BTreeMap<RaftGroupId, Result<CopyReport>>;

/// Sends one request to each shard that leads some of the partitions. The result has an entry for every partition.
pub(super) async fn call_leaders<B: IoBackend, T: 'static, R: Request<Response = Vec<Result<T>>>>(
    context: &Context<B>,
    raft_groups: Vec<RaftGroupId>,
    request: impl Fn(Vec<RaftGroupId>) -> R,
) -> Result<BTreeMap<RaftGroupId, Result<T>>> {
    let (router, view, mut by_leader) = (context.router()?, context.view()?, BTreeMap::<_, Vec<_>>::new());
    for raft_group in &raft_groups {
        router
            .leader_of(&view, *raft_group)
            .into_iter()
            .for_each(|leader| by_leader.entry(leader).or_default().push(*raft_group));
    }
    let calls = by_leader.into_iter().map(|((node, shard), some)| {
        (context.backend().spawn(router.call_node(node, shard, request(some.clone()))), some)
    });
    let (mut results, deadline) = (BTreeMap::new(), context.now().plus(LEADER_TIMEOUT));
    for (call, some) in Vec::from_iter(calls) {
        if let Ok(Ok(responses)) = timeout(context.backend(), deadline.since(context.now()), call).await {
            results.extend(some.into_iter().zip(responses));
        }
    }
    for raft_group in raft_groups {
        results.entry(raft_group).or_insert_with(|| {
            Err(Error::new(
                Code::NotReady,
                "its leader in this cluster does not respond; see `flumen cluster status`",
            ))
        });
    }
    Ok(results)
}

pub(super) async fn reports<B: IoBackend>(
    context: &Context<B>,
    topics: &[Arc<Topic>],
    accept_loss: bool,
) -> Result<Reports> {
    let all =
        topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.raft_group).collect();
    call_leaders(context, all, |raft_groups| DescribeCopies { raft_groups, accept_loss }).await
}

/// Why a partition cannot be promoted, the most serious first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Blocker<'a> {
    Stopped(&'a str),
    Failing(&'a str),
    NoResponse,
    Writing,
    OpenTransaction,
    Lag,
}

/// Why a topic cannot be promoted. The source must have confirmed each partition within `age_max`.
pub(super) fn blocker(topic: &Topic, reports: &Reports, age_max: Duration) -> Option<String> {
    let blockers = topic.partitions.iter().filter_map(|partition| {
        let blocker = match reports.get(&partition.raft_group)? {
            Err(error) => Blocker::Failing(&error.message),
            Ok(CopyReport { problem: Some(cause), is_stopped: true, .. }) => Blocker::Stopped(cause),
            Ok(CopyReport { problem: Some(cause), .. }) => Blocker::Failing(cause),
            Ok(report) if report.source_end.is_none() => Blocker::NoResponse,
            Ok(report) if report.has_open_transaction => Blocker::OpenTransaction,
            Ok(report) if report.source_end != Some(report.end) => Blocker::Lag,
            Ok(report) if Duration::from_millis(report.age_ms + 1) > age_max => Blocker::NoResponse,
            Ok(report) if Duration::from_millis(report.quiet_ms) < QUIET => Blocker::Writing,
            Ok(_) => return None,
        };
        Some((blocker, partition.number))
    });
    blockers.min().map(|(blocker, number)| {
        let cause = match blocker {
            Blocker::Stopped(cause) | Blocker::Failing(cause) => cause,
            Blocker::NoResponse => "the source has not confirmed where it ends; check that it is reachable",
            Blocker::Writing => "the source must be idle for 3 s; stop its producers",
            Blocker::OpenTransaction => {
                "a transaction is open; stop the source's producers, and wait until it has ended"
            }
            Blocker::Lag => {
                "it lags behind the source; stop the source's producers, and wait until the lag is 0"
            }
        };
        format!("{}/{number}: {cause}", topic.name)
    })
}

/// Cuts a list of blockers.
pub(super) fn shortened(mut blockers: Vec<String>) -> Vec<String> {
    if let more @ 1.. = blockers.len().saturating_sub(BLOCKERS_MAX) {
        blockers.truncate(BLOCKERS_MAX);
        blockers.push(format!("and {more} more"));
    }
    blockers
}

impl Progress {
    fn new(state: State) -> Progress {
        Progress { state, lag_records: Some(0), ..Progress::default() }
    }

    fn of_partition(report: &CopyReport) -> Progress {
        Progress {
            state: if report.is_stopped { State::Stopped } else { State::Mirroring },
            partitions: 0,
            partitions_stopped: report.is_stopped.into(),
            records: report.end.0.saturating_sub(report.log_start.0),
            lag_records: report
                .source_end
                .map(|end| end.0.saturating_sub(report.end.max(report.log_start).0)),
            lag_ms: report.lag_ms,
        }
    }

    fn add(&mut self, part: &Progress) {
        if self.state != State::Paused {
            self.state = self.state.min(part.state);
        }
        self.partitions += part.partitions;
        self.partitions_stopped += part.partitions_stopped;
        self.records = self.records.saturating_add(part.records);
        self.lag_records = self.lag_records.zip(part.lag_records).map(|(sum, lag)| sum.saturating_add(lag));
        self.lag_ms = self.lag_ms.max(part.lag_ms);
    }
}

pub(super) async fn of<B: IoBackend>(manager: &Manager<B>) -> Result<MirrorStatus> {
    let (view, mirror) = (manager.context.view()?, manager.mirror()?);
    let reports = reports(&manager.context, &manager.unpromoted()?, false).await?;
    let (sync, mut blockers) = (&manager.topics, Vec::new());
    let state = match mirror.phase {
        MirrorPhase::Running => {
            blockers.extend(sync.failure.borrow().clone().or(manager.offsets.failure.borrow().clone()));
            blockers.extend(sync.problems.borrow().iter().map(|(topic, cause)| format!("{topic}: {cause}")));
            State::Mirroring
        }
        MirrorPhase::Paused => State::Paused,
        MirrorPhase::Promoted => State::Promoted,
    };
    let (errors, mut progress, mut topics) = (blockers.len() as u64, Progress::new(state), Vec::new());
    for (topic, link) in view.topics_of_mirror(mirror.id) {
        let mut own = Progress::new(match link.phase {
            LinkPhase::Mirroring => state,
            LinkPhase::Promoting | LinkPhase::PromotingWithLoss => State::Promoting,
            LinkPhase::Promoted => State::Promoted,
        });
        let blocker = blocker(topic, &reports, QUIET).filter(|_| own.state == State::Mirroring);
        own.partitions = topic.partitions.len() as u64;
        for report in topic.partitions.iter().filter_map(|partition| reports.get(&partition.raft_group)) {
            own.add(&report.as_ref().map(Progress::of_partition).unwrap_or_default());
        }
        progress.add(&own);
        topics.push(TopicStatus { name: topic.name.to_string(), progress: own, blocker });
    }
    topics.sort_by_key(|topic| topic.progress.state);
    blockers.extend((state == State::Paused).then(|| PAUSED.to_owned()));
    blockers.extend(topics.iter().filter_map(|topic| topic.blocker.clone()));
    let lag = progress.lag_records.filter(|_| progress.state == State::Mirroring);
    Ok(MirrorStatus {
        name: mirror.name,
        servers: mirror.source.servers,
        topic_patterns: mirror.source.topics,
        group_patterns: mirror.source.groups,
        seconds_left: lag.and_then(|lag| manager.trend.seconds_left(manager.context.now(), lag)),
        progress,
        groups: manager.offsets.groups.get(),
        errors,
        blockers: shortened(blockers),
        topic_count: topics.len() as u64,
        topics,
    })
}

/// The recent lags of a mirror.
#[derive(Default)]
pub(super) struct LagTrend(RefCell<VecDeque<(Mono, u64)>>);

impl LagTrend {
    fn seconds_left(&self, now: Mono, lag: u64) -> Option<u64> {
        let mut samples = self.0.borrow_mut();
        // The estimate starts at the highest lag, since a new topic adds all of its records at once.
        samples.retain(|(time, earlier)| now.since(*time) <= TREND_WINDOW && *earlier >= lag);
        if samples.back().is_none_or(|(time, _)| now.since(*time) >= TREND_STEP) {
            samples.push_back((now, lag));
        }
        let (time, earlier) = samples[0];
        (lag == 0 || earlier > lag).then(|| {
            (now.since(time).as_secs_f64() * lag as f64 / (earlier - lag).max(1) as f64).ceil() as u64
        })
    }
}
