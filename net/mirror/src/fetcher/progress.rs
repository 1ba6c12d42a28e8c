//! What a leader knows about its source partition. It is not replicated: the next leader finds it out again.

use flumen_engine::mirrored::Fingerprint;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Kind, Mono, Offset, Result, UnixMillis};
use flumen_rpc::mirror::CopyReport;
use std::time::Duration;
use uuid::Uuid;

/// A partition counts as stopped once a transient error has lasted this long.
const STOPPED_AFTER: Duration = Duration::from_secs(10);
/// A stopped partition is tried again at this interval, so it continues by itself if the cause goes away.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A complete copy has no lag for this long, since a fetch waits at the source.
const FRESH_MS: u64 = 1500;

/// The code of a stop that `--accept-loss` can end.
pub(super) const LOSS: Code = Code::OffsetOutOfRange;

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
}

/// The source's `delete.retention.ms`. It can change during an outage, so the first gap after each one reads it again.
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
    pub(super) source_start: Offset,
    pub(super) source_end: Option<Offset>,
    source_stable: Offset,
    moved_at: Mono,
    confirmed_at: Mono,
    /// The copy has everything that the source had at this time.
    pub(super) synced_at: UnixMillis,
    /// The next such time, and the offset that the copy must reach for it.
    next_sync: Option<(UnixMillis, Offset)>,
    /// The offsets that the source has added and that are not copied yet. They do not count as backlog.
    growth: u64,
    /// The latest error, and the time of the first.
    problem: Option<(Error, Mono)>,
    is_stopped: bool,
    retry_at: Mono,
}

impl Progress {
    pub(super) fn needs_route(&self, now: Mono) -> bool {
        self.route.is_none() && now >= self.retry_at
    }

    pub(super) fn disconnect(&mut self) {
        (self.route, self.is_verified) = (None, false);
        self.tombstone_retention = TombstoneRetention::Unknown;
    }

    /// Returns whether the partition has stopped with this error.
    pub(super) fn fail(&mut self, error: Error, now: Mono) -> bool {
        self.disconnect();
        let since = self.problem.as_ref().map_or(now, |(_, since)| *since);
        let stops = !matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
            || now.since(since) >= STOPPED_AFTER;
        self.problem = Some((error, since));
        self.retry_at = if stops { now.plus(RETRY_INTERVAL) } else { now };
        stops && !std::mem::replace(&mut self.is_stopped, true)
    }

    pub(super) fn accept_loss(&mut self) {
        self.may_skip |= self.problem.as_ref().is_some_and(|(error, _)| error.code == LOSS);
        self.retry_at = Mono::default();
    }

    /// Compares the last copied batch with the first one that the source returns from its offset.
    pub(super) fn verify(&mut self, last: Option<Fingerprint>, theirs: Option<BatchView<'_>>) -> Result<()> {
        if let Some(last) = last {
            if theirs.is_none() && self.source_start < last.next_offset {
                return Ok(());
            }
            // Retention or compaction may have removed or changed the batch at either time.
            let found = theirs
                .as_ref()
                .and_then(Fingerprint::of)
                .filter(|found| found.base_offset < last.next_offset);
            let is_comparable = last.digest.is_some() && found.is_some_and(|found| found.digest.is_some());
            if found != Some(last) && (is_comparable || self.was_truncated) {
                return Err(diverged(&format!("has other records at offset {}", last.base_offset)));
            }
        }
        (self.is_verified, self.was_truncated) = (true, false);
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
        self.growth.checked_sub(offsets).map(|left| self.growth = left).is_none()
    }

    /// Records a successful fetch, after which the copy ends at `end`.
    pub(super) fn confirm(&mut self, end: Offset, requested: RequestTime) {
        self.confirmed_at = requested.mono;
        if end >= self.source_stable {
            (self.next_sync, self.may_skip) = (None, false);
            self.clear_problem();
        }
        let (time, offset) = *self.next_sync.get_or_insert((requested.wall, self.source_stable));
        if end >= offset {
            (self.synced_at, self.next_sync) = (time, None);
        }
    }

    pub(super) fn clear_problem(&mut self) {
        (self.problem, self.is_stopped, self.is_isolated) = (None, false, false);
    }

    pub(super) fn describe(&self, report: &mut CopyReport, now: Mono, wall: UnixMillis) {
        if report.end == Offset(0) {
            report.log_start = self.source_start;
        }
        report.source_end = self.source_end;
        report.source_epoch = self.route.map_or(-1, |route| route.leader_epoch);
        report.age_ms = now.since(self.confirmed_at).as_millis() as u64;
        report.quiet_ms = self.confirmed_at.since(self.moved_at).as_millis() as u64;
        if self.source_end != Some(report.end) || report.age_ms > FRESH_MS {
            report.lag_ms = wall.0.saturating_sub(self.synced_at.0).max(0) as u64;
        }
        report.has_open_transaction |= Some(self.source_stable) < self.source_end;
        report.problem = self.problem.as_ref().map(|(error, _)| error.message.clone());
        report.is_stopped = self.is_stopped;
    }
}

pub(super) fn diverged(how: &str) -> Error {
    let message = format!(
        "the source was truncated, and {how}; keep the copy with `flumen mirror promote --accept-loss`, or delete the topic here to copy it again"
    );
    Error::new(Code::InvalidBatch, message)
}
