//! Startup progress. The cores record it, and the main thread reports it to systemd, as a bar on a terminal,
//! or as a log line every few seconds.

use super::notify;
use flumen_cli::print::{progress, units};
use indicatif::ProgressBar;
use sd_notify::NotifyState;
use std::fmt;
use std::io::IsTerminal;
use std::mem::{Discriminant, discriminant};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How often systemd is notified.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);
/// How often progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// A startup that is shorter than this shows no progress bar.
const BAR_DELAY: Duration = Duration::from_secs(1);
/// The extension of systemd's start timeout while the node is doing disk I/O, in microseconds.
const EXTENSION_USEC: u32 = 120_000_000;

/// Work done, and total work.
#[derive(Default)]
struct Count(AtomicU64, AtomicU64);

impl Count {
    fn set(&self, done: u64, total: u64) {
        self.0.store(done, Relaxed);
        self.1.store(total, Relaxed);
    }
}

/// The progress that the cores have recorded.
#[derive(Default)]
pub(super) struct StartupWork {
    formatted: Count,
    recovered: Count,
    needs_peers: AtomicBool,
}

impl StartupWork {
    pub(super) fn formatting(&self, done: u64, total: u64) {
        self.formatted.set(done, total);
    }

    pub(super) fn recovering(&self, done: u64, total: u64) {
        self.recovered.set(done, total);
    }

    pub(super) fn waiting_for_peers(&self) {
        self.needs_peers.store(true, Relaxed);
    }

    fn stage(&self) -> Stage {
        let read = |Count(done, total): &Count| (done.load(Relaxed), total.load(Relaxed));
        match (read(&self.recovered), read(&self.formatted)) {
            ((done, total), _) if done == total && self.needs_peers.load(Relaxed) => Stage::WaitingForPeers,
            ((done, total @ 1..), _) => Stage::Recovering { done, total },
            (_, (done, total @ 1..)) => Stage::Formatting { done, total },
            _ => Stage::Beginning,
        }
    }
}

/// A stage of startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Beginning,
    Formatting { done: u64, total: u64 },
    Recovering { done: u64, total: u64 },
    WaitingForPeers,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Stage::Beginning => write!(f, "starting"),
            Stage::WaitingForPeers => write!(f, "waiting for the other nodes of the cluster"),
            Stage::Formatting { done, total } => {
                write!(f, "formatting a new directory: {} of {}", units::bytes(done), units::bytes(total))
            }
            Stage::Recovering { done, total } => {
                write!(f, "recovering: {done} of {} ready", units::counted(total, "shard"))
            }
        }
    }
}

/// Where progress is reported.
enum Sink {
    Systemd { notified: Option<Discriminant<Stage>>, bytes_moved: String },
    Terminal { bar: Option<ProgressBar> },
    Log,
}

/// Reports startup progress.
pub(super) struct Progress {
    sink: Sink,
    next: Instant,
}

impl Progress {
    pub(super) fn new() -> Progress {
        let now = Instant::now();
        if std::env::var_os("NOTIFY_SOCKET").is_some() {
            Progress { sink: Sink::Systemd { notified: None, bytes_moved: String::new() }, next: now }
        } else if std::io::stderr().is_terminal() {
            Progress { sink: Sink::Terminal { bar: None }, next: now + BAR_DELAY }
        } else {
            Progress { sink: Sink::Log, next: now + LOG_INTERVAL }
        }
    }

    /// Reports the progress if a report is due.
    pub(super) fn show(&mut self, work: &StartupWork) {
        let now = Instant::now();
        let stage = work.stage();
        let is_time = now >= self.next;
        match &mut self.sink {
            Sink::Systemd { notified, bytes_moved } => {
                if is_time || *notified != Some(discriminant(&stage)) {
                    *notified = Some(discriminant(&stage));
                    self.next = now + NOTIFY_INTERVAL;
                    notify_systemd(stage, bytes_moved);
                }
            }
            Sink::Terminal { bar } => {
                if let Stage::Formatting { done, total } | Stage::Recovering { done, total } = stage
                    && is_time
                {
                    let bar = bar.get_or_insert_with(|| progress::fraction("starting"));
                    bar.set_position((done as f64 / total as f64 * progress::FRACTION_STEPS as f64) as u64);
                    bar.set_message(stage.to_string());
                } else if let Some(bar) = bar {
                    bar.set_message(stage.to_string());
                }
            }
            Sink::Log if is_time => {
                self.next = now + LOG_INTERVAL;
                tracing::info!("{stage}");
            }
            Sink::Log => {}
        }
    }
}

/// Notifies systemd, which kills a start that times out. The timeout is extended only while the node reads or
/// writes.
fn notify_systemd(stage: Stage, bytes_moved: &mut String) {
    let status = stage.to_string();
    let moved = bytes_moved_now();
    if moved == *bytes_moved {
        return notify(&[NotifyState::Status(&status)]);
    }
    *bytes_moved = moved;
    notify(&[NotifyState::Status(&status), NotifyState::ExtendTimeoutUsec(EXTENSION_USEC)]);
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Sink::Terminal { bar: Some(bar) } = &self.sink {
            bar.finish_and_clear();
        }
    }
}

/// This process's disk I/O counters, as text; empty if the kernel has no I/O accounting.
fn bytes_moved_now() -> String {
    let counters = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    let of_disks = |line: &&str| line.starts_with("read_bytes") || line.starts_with("write_bytes");
    counters.lines().filter(of_disks).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_stage_is_reported_with_its_progress() {
        let work = StartupWork::default();
        assert_eq!(work.stage().to_string(), "starting");
        work.formatting(3 << 29, 4 << 30);
        assert_eq!(work.stage().to_string(), "formatting a new directory: 1.5 GiB of 4.0 GiB");
        work.recovering(0, 4);
        assert_eq!(work.stage().to_string(), "recovering: 0 of 4 shards ready");
    }

    #[test]
    fn a_node_that_needs_its_peers_is_waiting_whenever_it_has_no_local_work() {
        let work = StartupWork::default();
        work.formatting(4, 4);
        work.waiting_for_peers();
        assert_eq!(work.stage(), Stage::WaitingForPeers);
        work.recovering(1, 2);
        assert_eq!(work.stage(), Stage::Recovering { done: 1, total: 2 });
        work.recovering(2, 2);
        assert_eq!(work.stage(), Stage::WaitingForPeers);
    }
}
