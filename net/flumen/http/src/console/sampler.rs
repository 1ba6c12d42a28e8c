//! The threads that sample the cluster for the console. Pages are served from their latest results, so
//! neither a dead node nor many browsers slow anything down. Groups have their own thread, since they wait
//! for a coordinator.

use super::pool::Pool;
use crate::probe::Probe;
use flumen_admin::groups::{GroupSummary, summaries};
use flumen_admin::monitor::{Latency, Monitor, Overview, Sample};
use flumen_admin::node_client::now;
use flumen_engine::activity::Traffic;
use flumen_model::node::limits::GROUPS_SHOWN_MAX;
use flumen_model::{Code, Error, Result};
use flumen_wire::ListSubscriptionsRequest;
use flumen_wire::node::DescribeMembersRequest;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The length of the plots, and the time for which sampling continues without a visitor.
const HISTORY: Duration = Duration::from_secs(15 * 60);
const INTERVAL: Duration = Duration::from_secs(2);
/// Without a visitor, a thread pauses this many times as long as its sample took, so that it overlaps too few
/// acks to move their p99. The pause stays within these bounds.
const UNWATCHED_PAUSE_FACTOR: u32 = 200;
const UNWATCHED_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));
/// The time between the first two samples, which the first page waits for.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
const FIRST_RESULT_TIMEOUT: Duration = Duration::from_secs(8);

/// A state that a thread keeps current.
pub(super) trait Sampling: Send + Sync + Sized + 'static {
    /// Returns the function that takes each sample.
    fn sampler(probe: Probe) -> impl FnMut() -> Result<Self>;
}

/// The latest result of a sampling thread.
pub(super) struct Sampled<T> {
    slot: Mutex<Slot<T>>,
    sampled: Condvar,
    /// Whether the thread continues without a visitor.
    is_permanent: bool,
}

struct Slot<T> {
    is_running: bool,
    /// `None` without a recent visitor.
    last_used: Option<Instant>,
    latest: Option<Result<Arc<T>>>,
}

impl<T: Sampling> Sampled<T> {
    pub(super) fn new(is_permanent: bool) -> Self {
        Sampled {
            slot: Mutex::new(Slot { is_running: false, last_used: None, latest: None }),
            sampled: Condvar::new(),
            is_permanent,
        }
    }

    fn slot(&self) -> MutexGuard<'_, Slot<T>> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread if it needs no visitor.
    pub(super) fn start_if_permanent(self: &Arc<Self>, probe: &Probe) {
        if self.is_permanent {
            self.start(&mut self.slot(), probe);
        }
    }

    fn start(self: &Arc<Self>, slot: &mut Slot<T>, probe: &Probe) {
        let this = self.clone();
        let probe = probe.clone();
        slot.is_running = slot.is_running
            || std::thread::Builder::new().name("console".to_owned()).spawn(move || this.run(probe)).is_ok();
    }

    /// Notes a visit. The first one waits for a new sample.
    pub(super) fn touch(self: &Arc<Self>, probe: &Probe) {
        let mut slot = self.slot();
        if slot.last_used.replace(Instant::now()).is_none() {
            slot.latest = None;
            self.sampled.notify_all();
        }
        self.start(&mut slot, probe);
    }

    /// As [`Sampled::latest`], without waiting.
    pub(super) fn current(&self) -> Option<Arc<T>> {
        self.slot().latest.clone()?.ok()
    }

    pub(super) fn latest(&self) -> Result<Arc<T>> {
        let waited =
            self.sampled.wait_timeout_while(self.slot(), FIRST_RESULT_TIMEOUT, |slot| slot.latest.is_none());
        let latest = waited.unwrap_or_else(PoisonError::into_inner).0.latest.clone();
        latest.unwrap_or_else(|| Err(Error::new(Code::Timeout, "the cluster has not responded yet")))
    }

    fn run(&self, probe: Probe) {
        // Where this is forbidden, sampling works all the same.
        let _ = flumen_io::lower_priority();
        let mut sample = T::sampler(probe);
        loop {
            let began = Instant::now();
            let result = sample().map(Arc::new);
            let mut slot = self.slot();
            slot.last_used.take_if(|used| used.elapsed() > HISTORY);
            slot.is_running = self.is_permanent || slot.last_used.is_some();
            slot.latest = slot.is_running.then_some(result);
            if !slot.is_running {
                return;
            }
            self.sampled.notify_all();
            let unwatched =
                (began.elapsed() * UNWATCHED_PAUSE_FACTOR).clamp(UNWATCHED_INTERVAL.0, UNWATCHED_INTERVAL.1);
            let pause = if slot.last_used.is_some() { INTERVAL } else { unwatched };
            drop(self.sampled.wait_timeout_while(slot, pause, |slot| slot.latest.is_some()));
        }
    }
}

fn is_recent(time_ms: i64, now_ms: i64) -> bool {
    (0..HISTORY.as_millis() as i64).contains(&(now_ms - time_ms))
}

pub(super) struct ClusterState {
    pub(super) sample: Arc<Sample>,
    pub(super) overview: Overview,
    pub(super) history: Vec<Point>,
}

#[derive(Clone, Serialize)]
pub(super) struct Point {
    time_ms: i64,
    per_second: Traffic,
    latency: Latency,
    /// The p99 of each node's journal writes.
    journal_us: BTreeMap<u64, u64>,
}

impl Sampling for ClusterState {
    fn sampler(probe: Probe) -> impl FnMut() -> Result<Self> {
        let mut monitor = Monitor::new(vec![probe.address.to_string()], probe.connector());
        let mut before = Arc::new(monitor.sample().unwrap_or_default());
        let mut history = Vec::<Point>::new();
        std::thread::sleep(FIRST_INTERVAL);
        move || {
            let sample = Arc::new(monitor.sample()?);
            let overview = Overview::between(&before, &sample);
            before = sample.clone();
            let Overview { time_ms, per_second, latency, .. } = overview;
            let journal_us = overview
                .nodes
                .iter()
                .filter_map(|node| Some((node.node, node.latency.journal?.p99_us)))
                .collect();
            history.retain(|point| is_recent(point.time_ms, time_ms));
            history.push(Point { time_ms, per_second, latency, journal_us });
            Ok(ClusterState { sample, overview, history: history.clone() })
        }
    }
}

/// Times in milliseconds, and the lag if it was known.
pub(super) type LagHistory = Vec<(i64, Option<u64>)>;

pub(super) struct GroupsState {
    pub(super) groups: Vec<(GroupSummary, LagHistory)>,
    pub(super) is_truncated: bool,
}

impl Sampling for GroupsState {
    fn sampler(probe: Probe) -> impl FnMut() -> Result<Self> {
        let pool = Pool::default();
        let mut histories = BTreeMap::<String, LagHistory>::new();
        move || {
            let names = pool.with(&probe, |client| client.call(&ListSubscriptionsRequest {}))?.names;
            let mut found =
                pool.with(&probe, |client| summaries(client, &names[..names.len().min(GROUPS_SHOWN_MAX)]))?;
            // A share group has no committed offsets that would name its topics.
            for group in found.iter_mut().filter(|group| group.topics.is_empty()) {
                if let Ok(live) = pool.with(&probe, |client| {
                    client.call_node(&DescribeMembersRequest { group: group.name.clone() })
                }) {
                    group.members = live.count as usize;
                    group.topics.extend(
                        live.members.into_iter().flat_map(|member| member.assignment).map(|(topic, _)| topic),
                    );
                }
            }
            let mut earlier = std::mem::take(&mut histories);
            let now_ms = now().0;
            let groups = found.into_iter().map(|group| {
                let mut history = earlier.remove(&group.name).unwrap_or_default();
                history.retain(|(time_ms, _)| is_recent(*time_ms, now_ms));
                history.push((now_ms, group.lag_known.then_some(group.lag_records)));
                histories.insert(group.name.clone(), history.clone());
                (group, history)
            });
            Ok(GroupsState { groups: groups.collect(), is_truncated: names.len() > GROUPS_SHOWN_MAX })
        }
    }
}
