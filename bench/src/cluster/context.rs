//! What everybody in a run shares: its clock, who leads which partition, what is known, and what happened when.

use super::checker::{Checker, Event};
use super::findings::Kind;
use super::pauses::Pauses;
use super::routes::Routes;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// What is written, and how often.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    /// Topics with their partitions.
    pub(super) topics: &'static [(&'static str, i32)],
    /// Writers of each partition at a time.
    pub(super) writers: usize,
    /// The same for our own protocol; with any there is a subscriber too.
    pub(super) native_writers: usize,
    /// Between two bursts of batches of a writer.
    pub(super) burst_every: Duration,
}

/// How far a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Records are written.
    Load,
    /// Writers wait for their last acks.
    Finish,
    /// All is written: readers come to the end.
    Read,
    /// Nobody goes on.
    Over,
}

/// One partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicPartition {
    pub(super) topic: &'static str,
    pub(super) number: i32,
}

/// See the head of this file.
pub(super) struct RunContext {
    began: Instant,
    pub(super) workload: Workload,
    /// Where each node's Kafka clients are served.
    pub(super) nodes: Vec<SocketAddr>,
    /// Where each serves native ones.
    pub(super) natives: Vec<SocketAddr>,
    /// All partitions; everybody names them by their places here.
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
        self.checker.lock().expect("whoever held it has not failed")
    }

    pub(super) fn pauses(&self) -> MutexGuard<'_, Pauses> {
        self.pauses.lock().expect("whoever held it has not failed")
    }

    /// Tells the checker what happened.
    pub(super) fn record(&self, event: Event) {
        self.checker().record(self.now(), event);
    }

    /// Tells the checker what else went wrong.
    pub(super) fn report_anomaly(&self, kind: Kind, place: &str, what: String) {
        self.checker().report_anomaly(self.now(), kind, place, what);
    }

    /// A connection that breaks is no anomaly; an answer that cannot be read is one.
    pub(super) fn check_io_error(&self, node: usize, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.report_anomaly(Kind::Nonsense, &format!("node {}", node + 1), error.to_string());
        }
    }

    /// Notes what was done to the nodes, for whoever looks at an anomaly later.
    pub(super) fn log_action(&self, what: String) {
        self.actions.lock().expect("nobody fails while it is held").push((self.now(), what));
    }

    /// What was done so far, and when.
    pub(super) fn actions(&self) -> Vec<(u32, String)> {
        self.actions.lock().expect("nobody fails while it is held").clone()
    }
}

impl TopicPartition {
    pub(super) fn name(self) -> String {
        format!("{}/{}", self.topic, self.number)
    }
}
