//! What a leader knows about its source partition. It is not replicated: the next leader finds it out again.

use super::error::CopyError;
use flumen_engine::mirrored::{Fingerprint, MirroredState};
use flumen_model::batch::BatchView;
use flumen_model::{Mono, Offset, UnixMillis};
use flumen_rpc::mirror::CopyReport;
use std::time::Duration;
use uuid::Uuid;

/// A partition counts as stopped once a transient error has lasted this long.
const STOPPED_AFTER: Duration = Duration::from_secs(10);
/// A stopped partition is tried again at this interval, so it continues by itself if the cause goes away.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A doubt about the source that was not renewed for this long has ended.
const DOUBT_PAUSE_MAX: Duration = Duration::from_secs(8);
/// A complete copy has no lag for this many times the wait of a fetch at the source.
const FRESH_WAITS: u32 = 3;

/// Where a partition is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) broker: i32,
    pub(super) leader_epoch: i32,
    pub(super) topic_id: Uuid,
    /// It keeps a response from before an interruption from passing as a later one.
    pub(super) found_at: Mono,
}

/// When a fetch was sent. Its response shows the source at that time or later.
#[derive(Clone, Copy)]
pub(super) struct RequestTime {
    pub(super) mono: Mono,
    pub(super) wall: UnixMillis,
    /// How long it may wait there.
    pub(super) wait: Duration,
}

/// The end of the source's leader epoch that has the last copied batch (KIP-320).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EpochEnd {
    #[default]
    Unknown,
    Needed(i32),
    /// `None` if the source cannot tell.
    Known(Option<Offset>),
}

/// The last time at which the copy had everything that the source had below one of its bounds.
#[derive(Default)]
pub(super) struct CatchUp {
    pub(super) at: UnixMillis,
    /// The next such time, and the offset that the copy must reach for it.
    next: Option<(UnixMillis, Offset)>,
}

impl CatchUp {
    fn confirm(&mut self, end: Offset, bound: Offset, requested: UnixMillis) {
        let (time, offset) = match self.next {
            // A busy source keeps moving its bound, so the copy is measured against an earlier one.
            Some(next) if end < bound => next,
            _ => (requested, bound),
        };
        match end >= offset {
            true => (self.at, self.next) = (time, None),
            false => self.next = Some((time, offset)),
        }
    }
}

/// The source's `delete.retention.ms`. It can change during an outage, so the first gap after each one reads
/// it again.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TombstoneRetention {
    #[default]
    Unknown,
    Needed,
    Known(u64),
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) route: Option<Route>,
    /// The source has had the last copied batch since the last interruption.
    pub(super) is_verified: bool,
    /// The source's log has ended before the copy, so only the identical batch verifies it.
    pub(super) was_truncated: bool,
    /// The partition is fetched alone, because it was in a malformed response.
    pub(super) is_isolated: bool,
    /// An operator has accepted losses until the copy is complete again.
    pub(super) may_skip: bool,
    pub(super) tombstone_retention: TombstoneRetention,
    pub(super) epoch_end: EpochEnd,
    pub(super) source_start: Offset,
    pub(super) source_end: Option<Offset>,
    source_stable: Offset,
    moved_at: Mono,
    confirmed_at: Mono,
    fetch_wait: Duration,
    /// For the high watermark, which a failover is measured against.
    pub(super) complete: CatchUp,
    /// For the last stable offset, beyond which the source compacts nothing.
    pub(super) stable: CatchUp,
    /// When the source first and last seemed to have lost the partition's end or the topic.
    doubt: Option<(Mono, Mono)>,
    /// The offsets that the source has added and that are not copied yet. They do not count as backlog.
    growth: u64,
    /// The latest error, and the time of the first.
    problem: Option<(CopyError, Mono)>,
    is_stopped: bool,
    retry_at: Mono,
}

impl Progress {
    pub(super) fn needs_route(&self, now: Mono) -> bool {
        self.route.is_none() && now >= self.retry_at
    }

    pub(super) fn disconnect(&mut self) {
        self.route = None;
        self.is_verified = false;
        (self.tombstone_retention, self.epoch_end) = Default::default();
    }

    pub(super) fn start_at(&mut self, at: UnixMillis) {
        self.complete.at = at;
        self.stable.at = at;
    }

    /// Records a sign of a loss at the source. An election or a broker's start gives the same for a moment.
    pub(super) fn has_doubt_lasted(&mut self, now: Mono) -> bool {
        let since = self
            .doubt
            .filter(|(_, last)| now.since(*last) <= DOUBT_PAUSE_MAX)
            .map_or(now, |(since, _)| since);
        self.doubt = Some((since, now));
        now.since(since) >= STOPPED_AFTER
    }

    /// Returns whether the partition has stopped with this error.
    pub(super) fn fail(&mut self, error: CopyError, now: Mono) -> bool {
        self.disconnect();
        let since = self.problem.as_ref().map_or(now, |(_, since)| *since);
        let stops = !error.is_transient() || now.since(since) >= STOPPED_AFTER;
        self.problem = Some((error, since));
        self.retry_at = if stops { now.plus(RETRY_INTERVAL) } else { now };
        stops && !std::mem::replace(&mut self.is_stopped, true)
    }

    pub(super) fn accept_loss(&mut self) {
        self.may_skip |= matches!(self.problem, Some((CopyError::Loss(_), _)));
        self.retry_at = Mono::default();
    }

    /// Compares the last copied batch with the first one that the source returns from its offset. An error
    /// says how they differ. The copy stays unverified if that needs another request.
    pub(super) fn verify(
        &mut self,
        state: MirroredState,
        theirs: Option<BatchView<'_>>,
    ) -> Result<(), String> {
        if let Some(last) = state.last {
            if theirs.is_none() && self.source_start < last.next_offset {
                return Ok(());
            }
            // Retention or compaction may have removed or changed the batch at either time.
            let found = theirs
                .as_ref()
                .and_then(Fingerprint::of)
                .filter(|found| found.base_offset < last.next_offset);
            let is_comparable = last.digest.is_some() && found.is_some_and(|found| found.digest.is_some());
            let differs = || Err(format!("has other records at offset {}", last.base_offset));
            if found != Some(last) && (is_comparable || self.was_truncated) {
                return differs();
            }
            // Leader epochs show a truncation that compaction has hidden.
            if !is_comparable
                && self.source_start < last.next_offset
                && let Some(source) = state.source
                && source.leader_epoch >= 0
            {
                let is_older =
                    |batch: BatchView<'_>| (0..source.leader_epoch).contains(&batch.leader_epoch().into());
                if source.epoch_start < last.next_offset && theirs.is_some_and(is_older) {
                    return differs();
                }
                let EpochEnd::Known(end) = self.epoch_end else {
                    self.epoch_end = EpochEnd::Needed(source.leader_epoch as i32);
                    return Ok(());
                };
                if let Some(end) = end.filter(|end| *end < last.next_offset) {
                    return Err(format!("has other records from offset {end} on"));
                }
            }
        }
        self.is_verified = true;
        self.was_truncated = false;
        Ok(())
    }

    /// Takes the source's high watermark and last stable offset.
    pub(super) fn observe(&mut self, end: Offset, stable: Offset, now: Mono) {
        let before = self.source_end.replace(end);
        if before != Some(end) {
            self.moved_at = now;
            self.growth = self.growth.saturating_add(end.0.saturating_sub(before.unwrap_or(end).0));
        }
        self.source_stable = stable;
    }

    /// Whether copying these offsets reduces the lag, as opposed to keeping up with the source.
    pub(super) fn take_backlog(&mut self, offsets: u64) -> bool {
        let is_backlog = offsets > self.growth;
        if !is_backlog {
            self.growth -= offsets;
        }
        is_backlog
    }

    /// Records a successful fetch, after which the copy ends at `end`.
    pub(super) fn confirm(&mut self, end: Offset, requested: RequestTime) {
        assert!(self.is_verified, "only a source with the copy's history confirms it");
        self.confirmed_at = requested.mono;
        self.fetch_wait = requested.wait;
        if end >= self.source_stable {
            self.may_skip = false;
            self.clear_problem();
        }
        self.stable.confirm(end, self.source_stable, requested.wall);
        self.complete.confirm(end, self.source_end.unwrap_or_default(), requested.wall);
    }

    pub(super) fn clear_problem(&mut self) {
        self.problem = None;
        self.doubt = None;
        self.is_stopped = false;
        self.is_isolated = false;
    }

    pub(super) fn describe(&self, report: &mut CopyReport, now: Mono, wall: UnixMillis) {
        debug_assert!(!self.is_stopped || self.problem.is_some(), "a stopped partition has a cause");
        debug_assert!(!self.is_verified || self.source_end.is_some(), "only a response verifies a copy");
        if report.end == Offset(0) {
            report.log_start = self.source_start;
        }
        report.source_end = self.source_end;
        report.source_epoch = self.route.map_or(-1, |route| route.leader_epoch);
        report.age_ms = now.since(self.confirmed_at).as_millis() as u64;
        report.quiet_ms = self.confirmed_at.since(self.moved_at).as_millis() as u64;
        if self.source_end != Some(report.end) || now.since(self.confirmed_at) > FRESH_WAITS * self.fetch_wait
        {
            report.lag_ms = wall.0.saturating_sub(self.complete.at.0).max(0) as u64;
        }
        report.has_open_transaction |= Some(self.source_stable) < self.source_end;
        report.problem = self.problem.as_ref().map(|(error, _)| error.message().to_owned());
        report.is_stopped = self.is_stopped;
    }
}
