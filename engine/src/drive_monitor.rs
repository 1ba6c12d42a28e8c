//! The detection of a drive that is slower than its peers. Once per tick, a shard times one entry that it
//! leads: until its own write is durable, and until the followers alone are a majority. Both store the same
//! entry, so a load that slows all drives shows no difference. It also times one entry that it follows,
//! because a drive may never lead.

mod detector;
mod follower_probe;

use detector::{Detector, Sample};
use flumen_io::{IoBackend, Mono};
use flumen_log::ShardLog;
use flumen_model::RaftGroupId;
use flumen_replication::{Driver, Index, Term};
use follower_probe::FollowerProbe;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The detector gets the journal's write times at this interval.
const WINDOW: Duration = Duration::from_secs(1);
/// The time after which an unfinished probe is dropped. Its followers may be offline.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The entry that is being timed.
#[derive(Clone, Copy)]
struct Probe {
    entry: (Term, Index),
    began: Mono,
    own: Option<Duration>,
    peers: Option<Duration>,
}

/// One shard's view of its drive.
#[derive(Default)]
pub(crate) struct DriveMonitor {
    is_armed: Cell<bool>,
    probe: Cell<Option<(RaftGroupId, Probe)>>,
    follower: FollowerProbe,
    window_end: Cell<Mono>,
    detector: RefCell<Detector>,
    /// Whether this shard has reported the drive as slow, and whether any of the drive's shards has.
    has_reported: Cell<bool>,
    is_slow: Cell<bool>,
}

impl DriveMonitor {
    pub(crate) fn new(lag_min: Duration) -> DriveMonitor {
        let monitor = DriveMonitor::default();
        monitor.set_lag_min(lag_min);
        monitor
    }

    pub(crate) fn set_lag_min(&self, lag_min: Duration) {
        self.detector.borrow_mut().lag_min = lag_min;
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.get()
    }

    /// Call this whenever a replica may have appended an entry, or learned that one is durable somewhere.
    #[inline]
    pub(crate) fn observe(&self, raft_group: RaftGroupId, driver: &Driver, now: impl Fn() -> Mono) {
        if !driver.is_leader() {
            if let Some(sample) = self.follower.observe(raft_group, driver, now) {
                self.detector.borrow_mut().add_followed(sample);
            }
            return;
        }
        let last = driver.last_index();
        match self.probe.get() {
            Some((probed, probe)) if probed == raft_group => {
                self.probe.set(self.advance(probe, driver, now()).map(|probe| (probed, probe)));
            }
            None if self.is_armed.get()
                && driver.members().holding(last).next().is_none()
                && are_majority(driver, |id| driver.members().may_lead(id)) =>
            {
                let probe = Probe { entry: (driver.term(), last), began: now(), own: None, peers: None };
                self.probe.set(Some((raft_group, probe)));
                self.is_armed.set(false);
            }
            _ => {}
        }
    }

    /// Stops timing an entry of this Raft group.
    pub(crate) fn cancel(&self, raft_group: RaftGroupId) {
        self.probe.set(self.probe.get().filter(|(probed, _)| *probed != raft_group));
        self.follower.cancel(raft_group);
    }

    /// Returns the probe unless it has ended.
    fn advance(&self, mut probe: Probe, driver: &Driver, now: Mono) -> Option<Probe> {
        let (term, index) = probe.entry;
        let took = now.since(probe.began);
        probe.own = probe.own.or((driver.persisted_index() >= index).then_some(took));
        probe.peers =
            probe.peers.or(are_majority(driver, |id| driver.matched(id) >= Some(index)).then_some(took));
        match (probe.own, probe.peers) {
            _ if term != driver.term() => {}
            (Some(own), Some(peers)) => self.detector.borrow_mut().add(Sample { own, peers }),
            _ => return Some(probe),
        }
        None
    }

    /// Call this on every tick. Returns whether [`DriveMonitor::is_slow`] has changed.
    pub(crate) fn tick<B: IoBackend>(&self, now: Mono, log: &ShardLog<B>) -> bool {
        let mut detector = self.detector.borrow_mut();
        self.is_armed.set(true);
        self.follower.tick(now).into_iter().for_each(|sample| detector.add_followed(sample));
        if let Some((_, Probe { began, own, peers, .. })) = self.probe.get() {
            let took = now.since(began);
            if let (None, Some(peers)) = (own, peers) {
                detector.add_unfinished(Sample { own: log.writing_for(), peers });
            }
            if took > PROBE_TIMEOUT {
                self.probe.set(None);
                detector.add(Sample { own: own.unwrap_or(took), peers: peers.unwrap_or(took) });
            }
        }
        if now >= self.window_end.get() {
            self.window_end.set(now.plus(WINDOW));
            detector.end_window(log.journal().take_write_times());
            if detector.evidence().is_some() {
                // An idle drive must be able to show that it has recovered.
                log.journal().request_mark();
            }
        }
        let evidence = detector.evidence();
        if self.has_reported.replace(evidence.is_some()) != evidence.is_some() {
            log.device().report_slow(evidence.is_some());
            let directory = log.data_dir().display();
            match evidence.map(|Sample { own, peers }| (own.as_micros() as u64, peers.as_micros() as u64)) {
                Some((write_us, peers_us)) => tracing::warn!(%directory, write_us, peers_us,
                    "the drive is slower than those of the other replicas; leaders avoid it until it \
                     recovers"),
                None => tracing::info!(%directory, "the slow drive has recovered"),
            }
        }
        let is_slow = log.device().is_slow();
        self.is_slow.replace(is_slow) != is_slow
    }
}

/// Whether the followers that pass a test are a majority of the voters.
fn are_majority(leader: &Driver, test: impl Fn(flumen_replication::ReplicaId) -> bool) -> bool {
    let voters = &leader.conf().voters;
    2 * voters.iter().filter(|id| **id != leader.id() && test(**id)).count() > voters.len()
}
