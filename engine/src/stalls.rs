//! The stall recorder: it splits the time of each slow ack into stages, and keeps their totals and the
//! slowest ack. A fast ack is only counted in histograms.

use crate::activity::Latencies;
use flumen_io::Mono;
use flumen_io::local::Notify;
use flumen_log::BusyPeriods;
use flumen_model::RaftGroupId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// What an ack waited for. The stages add up to its latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallStage {
    /// Earlier requests, memory or validation, before the batch had its offset.
    Queueing,
    /// Checkpoints that free a full journal.
    Checkpoint,
    /// The durable write on this node.
    Disk,
    /// The durable write on this node, while the shard also created, allocated, fsynced or deleted segment
    /// files.
    Filesystem,
    /// Other replicas, after the batch was durable here.
    Followers,
    /// A core that did not run its timers.
    Core,
}

impl StallStage {
    /// All stages, in the order of [`StageTimes`].
    pub const ALL: [StallStage; 6] =
        [Self::Queueing, Self::Checkpoint, Self::Disk, Self::Filesystem, Self::Followers, Self::Core];

    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        ["queueing", "checkpoint", "disk", "filesystem", "followers", "core"][self as usize]
    }

    /// What an operator can do about it.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Queueing => {
                "the shard is overloaded or a transaction coordinator is slow; check each node's stalls"
            }
            Self::Checkpoint => "the journal was full; use a faster disk, or fewer partitions per shard",
            Self::Disk => "check the load and the health of this node's disk",
            Self::Filesystem => "check this node's disk, and mount it without discard",
            Self::Followers => "check the other replicas' disks, and the network to them",
            Self::Core => "check for other processes on its CPU, CPU quotas, steal time and swap",
        }
    }
}

/// The time of each stage.
pub type StageTimes = [Duration; StallStage::ALL.len()];

/// One slow ack, or a pause of the core.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    /// `None` for a pause.
    pub(crate) partition: Option<RaftGroupId>,
    pub(crate) times: StageTimes,
}

impl Stall {
    pub(crate) fn total(&self) -> Duration {
        self.times.iter().sum()
    }

    pub(crate) fn longest_stage(&self) -> StallStage {
        StallStage::ALL.into_iter().max_by_key(|stage| self.times[*stage as usize]).expect("there are stages")
    }
}

/// The stalls of a shard since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StallCounts {
    /// The number of stalls, by their longest stage.
    pub stalls: [u64; StallStage::ALL.len()],
    /// The stalls' total time in each stage.
    pub times: StageTimes,
}

/// The stall recorder of one shard.
pub(crate) struct StallRecorder {
    clock: Box<dyn Fn() -> Mono>,
    /// Zero records no stalls.
    pub(crate) threshold: Cell<Duration>,
    /// The stages of all acks.
    pub(crate) latencies: RefCell<Latencies>,
    journal_full: Rc<BusyPeriods>,
    filesystem_work: Rc<BusyPeriods>,
    /// When a timer was overdue.
    pub(crate) pauses: BusyPeriods,
    /// Notified for each append.
    pub(crate) appended: Notify,
    pub(crate) last_append: Cell<Mono>,
    pub(crate) counts: RefCell<StallCounts>,
    /// The slowest of the stalls that are not logged yet, and their number.
    pub(crate) unlogged: Cell<Option<(Stall, u64)>>,
}

impl StallRecorder {
    pub(crate) fn new(
        clock: Box<dyn Fn() -> Mono>,
        threshold: Duration,
        journal_full: Rc<BusyPeriods>,
        filesystem_work: Rc<BusyPeriods>,
    ) -> StallRecorder {
        StallRecorder {
            clock,
            threshold: Cell::new(threshold),
            latencies: RefCell::default(),
            journal_full,
            filesystem_work,
            pauses: BusyPeriods::default(),
            appended: Notify::new(),
            last_append: Cell::default(),
            counts: RefCell::default(),
            unlogged: Cell::new(None),
        }
    }

    /// Starts to time an append that is proposed now.
    #[inline]
    pub(crate) fn start(self: &Rc<Self>, partition: RaftGroupId, received: Mono) -> AckTimer {
        let proposed = (self.clock)();
        self.last_append.set(proposed);
        self.appended.notify_one();
        AckTimer {
            recorder: self.clone(),
            partition,
            received: received.min(proposed),
            proposed,
            persisted: None,
        }
    }

    pub(crate) fn is_stall(&self, time: Duration) -> bool {
        time >= self.threshold.get() && !self.threshold.get().is_zero()
    }

    pub(crate) fn record(&self, stall: Stall) {
        let mut counts = self.counts.borrow_mut();
        counts.stalls[stall.longest_stage() as usize] += 1;
        counts.times.iter_mut().zip(stall.times).for_each(|(total, time)| *total += time);
        let (slowest, count) = self.unlogged.get().unwrap_or((stall, 0));
        self.unlogged.set(Some((std::cmp::max_by_key(slowest, stall, Stall::total), count + 1)));
    }
}

/// The times of one append.
#[derive(Clone)]
pub(crate) struct AckTimer {
    recorder: Rc<StallRecorder>,
    partition: RaftGroupId,
    received: Mono,
    proposed: Mono,
    /// When the batch became durable on this node. A sole replica does not set it.
    pub(crate) persisted: Option<Mono>,
}

impl AckTimer {
    /// Records the append, whether it has succeeded or not.
    pub(crate) fn finish(self) {
        let now = (self.recorder.clock)();
        let mut latencies = self.recorder.latencies.borrow_mut();
        let persisted = self.persisted.unwrap_or(now);
        latencies.ack.count_ns(now.0.saturating_sub(self.received.0));
        latencies.queueing.count_ns(self.proposed.0.saturating_sub(self.received.0));
        latencies.disk.count_ns(persisted.0.saturating_sub(self.proposed.0));
        latencies.followers.count_ns(now.0.saturating_sub(persisted.0));
        if self.recorder.is_stall(now.since(self.received)) {
            self.recorder.record(Stall { partition: Some(self.partition), times: self.stages(now) });
        }
    }

    #[cold]
    fn stages(&self, now: Mono) -> StageTimes {
        let recorder = &self.recorder;
        let persisted = self.persisted.unwrap_or(now);
        let mut times = StageTimes::default();
        for (range, stage, activity) in [
            (
                self.received..self.proposed,
                StallStage::Queueing,
                Some((&*recorder.journal_full, StallStage::Checkpoint)),
            ),
            (
                self.proposed..persisted,
                StallStage::Disk,
                Some((&*recorder.filesystem_work, StallStage::Filesystem)),
            ),
            (persisted..now, StallStage::Followers, None),
        ] {
            let mut left = range.end.since(range.start);
            for (periods, cause) in [(&recorder.pauses, StallStage::Core)].into_iter().chain(activity) {
                let time = periods.within(&range).min(left);
                times[cause as usize] += time;
                left -= time;
            }
            times[stage as usize] = left;
        }
        times
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(time: u64) -> Mono {
        Mono(time * 1_000_000)
    }

    fn recorder() -> (Rc<StallRecorder>, Rc<Cell<u64>>) {
        let now = Rc::new(Cell::new(0));
        let clock = now.clone();
        (
            Rc::new(StallRecorder::new(
                Box::new(move || ms(clock.get())),
                Duration::from_millis(100),
                Rc::default(),
                Rc::default(),
            )),
            now,
        )
    }

    #[test]
    fn an_activity_counts_only_for_the_stage_that_waits_for_it_and_the_stages_add_up() {
        let (recorder, now) = recorder();
        for (periods, from, to) in [
            (&*recorder.journal_full, 0, 130),
            (&*recorder.filesystem_work, 260, 900),
            (&recorder.pauses, 195, 210),
        ] {
            periods.begin(ms(from));
            periods.end(|| ms(to));
        }
        // The ack is the first task to run after this pause.
        recorder.pauses.begin(ms(950));
        now.set(200);
        let timer = AckTimer { persisted: Some(ms(300)), ..recorder.start(RaftGroupId(17), ms(100)) };
        now.set(1_000);
        timer.finish();
        let times = [65, 30, 50, 40, 650, 65].map(Duration::from_millis);
        assert_eq!(*recorder.counts.borrow(), StallCounts { stalls: [0, 0, 0, 0, 1, 0], times });
    }

    #[test]
    fn the_slowest_of_many_stalls_is_kept_for_the_log() {
        let (recorder, now) = recorder();
        now.set(1_000);
        for latency in [99, 100, 700, 300] {
            recorder.start(RaftGroupId(latency), ms(1_000 - latency)).finish();
        }
        assert_eq!(
            recorder.unlogged.get().map(|(stall, count)| (stall.partition, count)),
            Some((Some(RaftGroupId(700)), 3))
        );
    }
}
