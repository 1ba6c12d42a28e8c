//! The state shared by all tasks of a cluster run: clock, partition leaders, checker and action log.

use super::checker::{Checker, Event};
use super::findings::Kind;
use super::pauses::Pauses;
use super::routes::Routes;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The topics and the write rate of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    /// Topics with their partitions.
    pub(super) topics: &'static [(&'static str, i32)],
    /// Concurrent Kafka writers per partition.
    pub(super) writers: usize,
    /// Concurrent native writers per partition. If there are any, a native subscriber runs too.
    pub(super) native_writers: usize,
    /// The interval between a writer's bursts of batches.
    pub(super) burst_every: Duration,
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Records are written.
    Load,
    /// Writers wait for their last acks.
    Finish,
    /// All records are written, and readers read to the end.
    Read,
    /// All clients stop.
    Over,
}

/// One partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicPartition {
    pub(super) topic: &'static str,
    pub(super) number: i32,
}

/// The shared state of a run.
pub(super) struct RunContext {
    began: Instant,
    pub(super) workload: Workload,
    /// Each node's Kafka address.
    pub(super) nodes: Vec<SocketAddr>,
    /// Each node's native protocol address.
    pub(super) natives: Vec<SocketAddr>,
    /// All partitions. Other code refers to them by their index here.
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) routes: watch::Sender<Routes>,
    checker: Mutex<Checker>,
    pauses: Mutex<Pauses>,
    actions: Mutex<Vec<(u32, String)>>,
}

impl RunContext {
    pub(super) fn new(nodes: Vec<SocketAddr>, natives: Vec<SocketAddr>, workload: Workload) -> RunContext {
        let all = |&(topic, partitions)| (0..partitions).map(move |number| TopicPartition { topic, number });
        let places: Vec<TopicPartition> = workload.topics.iter().flat_map(all).collect();
        RunContext {
            began: Instant::now(),
            workload,
            phase: watch::Sender::new(Phase::Load),
            routes: watch::Sender::new(Routes::new(places.len(), nodes.len())),
            nodes,
            natives,
            checker: Mutex::new(Checker::new(places.iter().map(|place| place.name()))),
            pauses: Mutex::new(Pauses::new(places.len())),
            actions: Mutex::default(),
            partitions: places,
        }
    }

    /// Milliseconds since the run began.
    pub(super) fn now(&self) -> u32 {
        self.began.elapsed().as_millis() as u32
    }

    pub(super) fn is(&self, phase: Phase) -> bool {
        *self.phase.borrow() == phase
    }

    /// The node that leads a partition, as far as it is known.
    pub(super) fn leader(&self, partition: usize) -> Option<usize> {
        self.routes.borrow().leader(partition)
    }

    pub(super) fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().expect("the lock is not poisoned")
    }

    pub(super) fn pauses(&self) -> MutexGuard<'_, Pauses> {
        self.pauses.lock().expect("the lock is not poisoned")
    }

    /// Passes an event to the checker.
    pub(super) fn record(&self, event: Event) {
        self.checker().record(self.now(), event);
    }

    /// Reports an anomaly to the checker.
    pub(super) fn report_anomaly(&self, kind: Kind, place: &str, what: String) {
        self.checker().report_anomaly(self.now(), kind, place, what);
    }

    /// Reports a malformed response as an anomaly. A broken connection is not one.
    pub(super) fn check_io_error(&self, node: usize, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.report_anomaly(Kind::Nonsense, &format!("node {}", node + 1), error.to_string());
        }
    }

    /// Logs an action on the nodes, as evidence for later anomalies.
    pub(super) fn log_action(&self, what: String) {
        self.actions.lock().expect("the lock is not poisoned").push((self.now(), what));
    }

    /// The actions so far, with their times.
    pub(super) fn actions(&self) -> Vec<(u32, String)> {
        self.actions.lock().expect("the lock is not poisoned").clone()
    }
}

impl TopicPartition {
    pub(super) fn name(self) -> String {
        format!("{}/{}", self.topic, self.number)
    }
}
