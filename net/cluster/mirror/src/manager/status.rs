//! A mirror's status, from the reports of its partitions' leaders, and the conditions for a promotion.

use super::Manager;
use crate::api::{GroupKind, GroupState, MirrorStatus, Progress, ROWS_MAX, State, TopicStatus};
use crate::{Context, advice};
use flumen_engine::metadata::{LinkPhase, Mirror, MirrorPhase, Topic};
use flumen_engine::offset_gaps::{OFFSET_STEP, OffsetGaps};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Mono, RaftGroupId, Result};
use flumen_rpc::mirror::{CopyReport, DescribeCopies};
use flumen_rpc::{DescribeGaps, Request};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The source's high watermark must not have moved for this long before a promotion.
pub(super) const QUIET: Duration = Duration::from_secs(3);
/// The time left is estimated from the lag in this window.
const TREND_WINDOW: Duration = Duration::from_secs(30);
const TREND_STEP: Duration = Duration::from_secs(1);
const BLOCKERS_MAX: usize = 20;
/// A fetch that shows the source's end may be this many of its waits old.
pub(super) const FETCH_WAITS_MAX: u32 = 3;

pub(super) fn paused(mirror: &str) -> String {
    format!("the mirror is paused; run {}", advice::command("mirror resume", &[mirror], ""))
}

pub(super) type Reports = BTreeMap<RaftGroupId, Result<CopyReport>>;

/// Sends one request to each shard that leads some of the partitions. The result has an entry for every
/// partition.
pub(super) async fn call_leaders<B: IoBackend, T: 'static, R: Request<Response = Vec<Result<T>>>>(
    context: &Context<B>,
    raft_groups: Vec<RaftGroupId>,
    request: impl Fn(Vec<RaftGroupId>) -> R,
) -> Result<BTreeMap<RaftGroupId, Result<T>>> {
    let mut results =
        context.router()?.call_known_leaders(&context.view()?, &raft_groups, request, LEADER_TIMEOUT).await;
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

/// The gaps of the partitions that may have any.
pub(super) async fn gaps<B: IoBackend>(
    context: &Context<B>,
    reports: &Reports,
) -> Result<BTreeMap<RaftGroupId, OffsetGaps>> {
    let long = reports
        .iter()
        .filter(|(_, report)| report.as_ref().is_ok_and(|one| OffsetGaps::may_be_in(one.log_start..one.end)));
    let found =
        call_leaders(context, long.map(|(raft_group, _)| *raft_group).collect(), DescribeGaps).await?;
    Ok(found
        .into_iter()
        .filter_map(|(raft_group, gaps)| Some((raft_group, OffsetGaps(gaps.ok()?))))
        .collect())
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

/// Why a topic cannot be promoted. The source must have confirmed each partition within `age_max`, and must
/// not have added to it within `quiet_min`.
pub(super) fn blocker(
    topic: &Topic,
    reports: &Reports,
    age_max: Duration,
    quiet_min: Duration,
) -> Option<String> {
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
            Ok(report) if Duration::from_millis(report.quiet_ms + report.age_ms) < quiet_min => {
                Blocker::Writing
            }
            Ok(_) => return None,
        };
        Some((blocker, partition.number))
    });
    blockers.min().map(|(blocker, number)| {
        let cause = match blocker {
            Blocker::Stopped(cause) | Blocker::Failing(cause) => cause,
            Blocker::NoResponse => "the source has not confirmed where it ends; check that it is reachable",
            Blocker::Writing => {
                "the mirror has not seen the source idle for 3 s; stop any producers there, and retry"
            }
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

    fn of_partition(report: &CopyReport, gaps: &OffsetGaps) -> Progress {
        Progress {
            state: if report.is_stopped { State::Stopped } else { State::Mirroring },
            partitions: 0,
            partitions_stopped: report.is_stopped.into(),
            records: gaps.count(report.log_start..report.end),
            lag_records: report
                .source_end
                .map(|end| end.0.saturating_sub(report.end.max(report.log_start).0))
                .filter(|lag| *lag < OFFSET_STEP / 4),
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

/// The status of each topic, the stopped ones first.
async fn of_topics<B: IoBackend>(manager: &Manager<B>, state: State) -> Result<Vec<TopicStatus>> {
    let context = &manager.context;
    let mut topics = Vec::new();
    let view = context.view()?;
    let reports = reports(context, &manager.unpromoted()?, false).await?;
    let gaps = gaps(context, &reports).await?;
    let age_max = QUIET.max(FETCH_WAITS_MAX * context.fetch_wait(&manager.client().source));
    for (topic, link) in view.topics_of_mirror(manager.id) {
        let mut own = Progress::new(match link.phase {
            LinkPhase::Mirroring => state,
            LinkPhase::Promoting | LinkPhase::PromotingWithLoss => State::Promoting,
            LinkPhase::Promoted => State::Promoted,
        });
        let blocker = blocker(topic, &reports, age_max, QUIET).filter(|_| own.state == State::Mirroring);
        own.partitions = topic.partitions.len() as u64;
        for (raft_group, report) in
            topic.partitions.iter().filter_map(|partition| reports.get_key_value(&partition.raft_group))
        {
            let gaps = gaps.get(raft_group).cloned().unwrap_or_default();
            own.add(&report.as_ref().map(|report| Progress::of_partition(report, &gaps)).unwrap_or_default());
        }
        topics.push(TopicStatus { name: topic.name.to_string(), progress: own, blocker });
    }
    topics.sort_by_key(|topic| topic.progress.state);
    Ok(topics)
}

pub(super) async fn of<B: IoBackend>(manager: &Manager<B>) -> Result<MirrorStatus> {
    let mirror = manager.mirror()?;
    let state = match mirror.phase {
        MirrorPhase::Running => State::Mirroring,
        MirrorPhase::Paused => State::Paused,
        MirrorPhase::Promoted => State::Promoted,
    };
    let topics = of_topics(manager, state).await?;
    let offsets = manager.offsets.latest();
    let sync = &manager.topics;
    let mut progress = Progress::new(state);
    let mut blockers = Vec::new();
    let mut warnings = manager.late_writes.warnings();
    topics.iter().for_each(|topic| progress.add(&topic.progress));
    if state != State::Promoted
        && let Some(lag_ms) = sync.lag_ms(manager, mirror.options.created)
    {
        progress.add(&Progress { lag_ms, lag_records: None, ..Progress::new(state) });
    }
    let group_blockers = |of| {
        offsets
            .groups
            .iter()
            .filter(move |group| group.status.state == of)
            .filter_map(|group| group.blocker())
    };
    if state == State::Mirroring {
        let failure = sync.failure.borrow().clone().or(offsets.failure.clone());
        blockers.extend(failure.clone());
        blockers.extend(sync.problems.borrow().iter().map(|(topic, cause)| format!("{topic}: {cause}")));
        if failure.is_none() {
            blockers.extend(group_blockers(GroupState::Failed));
        }
        warnings.extend(offsets.losses().chain(offsets.warnings.clone()).chain(manager.security.warnings()));
    }
    let errors = blockers.len() as u64;
    if state == State::Paused {
        blockers.push(paused(&mirror.name));
    }
    blockers.extend(topics.iter().filter_map(|topic| topic.blocker.clone()));
    if state == State::Mirroring {
        blockers.extend(group_blockers(GroupState::Active));
        blockers.extend(offsets.unmatched.blocker(|name| {
            topics.iter().any(|topic| topic.name == name && topic.progress.state != State::Promoted)
        }));
    }
    // While a topic lags, so do its groups.
    if blockers.is_empty() && state == State::Mirroring {
        blockers.extend(group_blockers(GroupState::Behind));
        if !offsets.is_read {
            blockers.push("the source's groups are not read yet; retry".to_owned());
        }
    }
    let lag = progress.lag_records.filter(|_| progress.state == State::Mirroring);
    let groups = || offsets.groups.iter().map(|group| &group.status);
    Ok(MirrorStatus {
        seconds_left: lag.and_then(|lag| manager.trend.seconds_left(manager.context.now(), lag)),
        progress,
        groups: groups()
            .filter(|one| {
                one.kind != GroupKind::Queue
                    && ![GroupState::Failed, GroupState::Deleted].contains(&one.state)
            })
            .count() as u64,
        group_statuses: groups().filter(|_| state != State::Promoted).take(ROWS_MAX).cloned().collect(),
        errors,
        blockers: shortened(blockers),
        warnings: shortened(warnings),
        topic_count: topics.len() as u64,
        topics,
        ..definition(mirror)
    })
}

fn definition(Mirror { name, source, options, .. }: Mirror) -> MirrorStatus {
    let flags = [
        (options.drops_deleted_groups, "drop-deleted-groups"),
        (options.follows_acls, "follow-acls"),
        (options.follows_users, "follow-users"),
        (options.accepts_one_replica, "accept-one-replica"),
    ];
    MirrorStatus {
        name,
        servers: source.servers,
        topic_patterns: source.topics,
        group_patterns: source.groups,
        excluded_topic_patterns: options.excluded_topics,
        excluded_group_patterns: options.excluded_groups,
        options: flags.into_iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| flag.to_owned()).collect(),
        ..MirrorStatus::default()
    }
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
