//! Collection of the cores' reports. The scraper sets a flag, and each core responds with its next heartbeat.
//! A scrape does not wait for a late core, and uses its previous report.

use super::lag::{Lag, LagTracker};
use super::late_cores::LateCores;
use super::metrics::{self, Build, Process, SecurityReport};
use flumen_node::{CoreReport, Handle};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a scrape waits for the report of a core that is not late.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a scrape polls for the reports.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often the heartbeats are checked.
const HEARTBEAT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A handle to the node, with the list of its late cores.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) handle: Arc<Handle>,
    late: watch::Receiver<Vec<usize>>,
}

impl Node {
    /// Returns the handle, and the task that keeps its list of late cores current.
    pub(super) fn watched(handle: Arc<Handle>) -> (Node, impl Future<Output = ()>) {
        let (sender, late) = watch::channel(Vec::new());
        (Node { handle: handle.clone(), late }, watch_cores(handle, sender))
    }

    /// Whether all of these cores are late, so that waiting for them is pointless.
    fn are_late(&self, cores: &[usize]) -> bool {
        let late = self.late.borrow();
        cores.iter().all(|core| late.contains(core))
    }
}

async fn watch_cores(handle: Arc<Handle>, sender: watch::Sender<Vec<usize>>) {
    let began = Instant::now();
    let mut detector = LateCores::new(&handle.heartbeats(), began.elapsed());
    while !sender.is_closed() {
        tokio::time::sleep(HEARTBEAT_CHECK_INTERVAL).await;
        sender.send_replace(detector.observe(&handle.heartbeats(), began.elapsed()));
    }
}

/// The readiness of a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Health {
    /// Whether clients should be sent to the node.
    pub(super) is_ready: bool,
    /// Human-readable descriptions of its problems.
    pub(super) reasons: Vec<String>,
}

/// The latest reports, and the state derived from successive ones.
pub(super) struct Scraper {
    began: Instant,
    process: Option<Process>,
    reports: Vec<CoreReport>,
    lags: LagTracker,
    group_lags: Vec<Lag>,
}

impl Default for Scraper {
    fn default() -> Scraper {
        Scraper {
            began: Instant::now(),
            process: Process::this().ok(),
            reports: Vec::new(),
            lags: LagTracker::default(),
            group_lags: Vec::new(),
        }
    }
}

impl Scraper {
    /// Collects a new report from every core that is not late. A node with a full disk stays ready, because
    /// it still serves consumers.
    pub(super) async fn scrape(&mut self, node: &Node) -> Health {
        let handle = &node.handle;
        let mut missing: Vec<usize> = (0..handle.heartbeats().len()).collect();
        self.reports.resize_with(missing.len(), CoreReport::default);
        // Discard stale reports that arrived too late for the previous scrape.
        missing.iter().for_each(|core| drop(handle.take_report(*core)));
        handle.request_reports();
        let until = Instant::now() + REPORT_TIMEOUT;
        while !node.are_late(&missing) && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            missing.retain(|core| match handle.take_report(*core) {
                Some(report) => {
                    self.reports[*core] = report;
                    false
                }
                None => true,
            });
        }
        self.group_lags = self.lags.observe(self.began.elapsed(), &self.reports);
        let late = missing.iter().map(|core| format!("core {core} does not respond"));
        Health { is_ready: missing.is_empty(), reasons: late.chain(self.problems()).collect() }
    }

    /// Problems with which the node stays ready: it still serves what it can, and directs clients to other
    /// nodes.
    fn problems(&self) -> Vec<String> {
        let shards = || self.reports.iter().flat_map(|core| &core.shards);
        let statuses = || shards().filter_map(|shard| shard.status.as_ref());
        let full = shards().filter(|shard| shard.is_full);
        let full = full.map(|shard| format!("shard {} rejects records: its disk is full", shard.shard));
        let controller = statuses().any(|status| status.lacks_controller).then(|| {
            "no contact with a controller: this node is isolated, or most nodes are offline".to_owned()
        });
        let counts: [(&str, usize); 4] = [
            ("partitions without a leader", statuses().map(|status| status.leaderless).sum()),
            ("replicas that are catching up", statuses().map(|status| status.catching_up).sum()),
            ("replicas with records that their leaders lack", statuses().map(|status| status.diverged).sum()),
            ("corrupt partitions", shards().map(|shard| shard.partitions_corrupt).sum()),
        ];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        full.chain(controller).chain(counts.map(|(what, count)| format!("{what}: {count}"))).collect()
    }

    /// The latest reports in Prometheus format.
    pub(super) fn metrics(&self, commit: &'static str, security: Option<&SecurityReport<'_>>) -> String {
        let usage = self.process.as_ref().map(Process::usage).unwrap_or_default();
        metrics::text(
            Build { version: env!("CARGO_PKG_VERSION"), commit },
            &usage,
            &self.reports,
            &self.group_lags,
            security,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    #[test]
    fn a_scrape_names_late_cores_and_does_not_wait_for_them() {
        let (_sender, late) = watch::channel(vec![0, 1]);
        let node = Node { handle: Arc::new(Handle::new(2)), late };
        let mut scraper = Scraper::default();
        let mut scrape_future = pin!(scraper.scrape(&node));
        let reasons = [0, 1].map(|core| format!("core {core} does not respond")).to_vec();
        let result = scrape_future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(result, Poll::Ready(Health { is_ready: false, reasons }));
    }
}
