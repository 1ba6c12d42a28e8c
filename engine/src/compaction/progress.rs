//! A replica's progress on its compaction order, beyond what its segments record. It is kept in memory only:
//! without it, a replica repeats work but removes nothing else.

use super::CompactionOrder;
use super::layout::{Layout, needs_purge};
use flumen_model::{Mono, Offset};
use std::ops::Range;
use std::time::Duration;

/// The work of one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoundPlan {
    /// The offsets whose keys are mapped, as far as they fit. Empty if the round only removes tombstones.
    pub(crate) dirty: Range<Offset>,
    /// Tombstones below this offset are removed.
    pub(crate) horizon: Offset,
}

/// The progress of one replica.
#[derive(Default)]
pub(crate) struct Progress {
    /// The `up_to` of the order that the next two offsets belong to.
    target: Offset,
    /// How far rounds have mapped keys and removed tombstones. A batch that has to stay whole holds back the
    /// offsets in its segment, so the same round would otherwise be repeated forever.
    mapped_to: Offset,
    purged_to: Offset,
    /// All tombstones below `surveyed_to` are below `tombstones_end`.
    surveyed_to: Offset,
    tombstones_end: Offset,
    /// The first dirty offset, and the last time, at which this replica served consumers with values that the
    /// previous leader had removed.
    served_stale: Option<(Offset, Mono)>,
}

impl Progress {
    /// The end of the offsets that rounds have covered.
    pub(crate) fn passed(&self, layout: &Layout) -> Offset {
        layout.first_dirty().max(self.mapped_to)
    }

    /// The next round for an order; `None` if the order is carried out.
    pub(crate) fn next_round(&mut self, order: CompactionOrder, layout: &Layout) -> Option<RoundPlan> {
        if std::mem::replace(&mut self.target, order.up_to) != order.up_to {
            self.retry();
        }
        let from = self.passed(layout);
        let horizon = order.horizon.min(layout.cleaned).min(self.horizon_max(layout)).max(layout.horizon);
        let has_expired = |segment: &_| needs_purge(segment, horizon);
        let mut live = layout.sealed.iter().filter(|segment| segment.end_offset > layout.start);
        (from < order.up_to || (horizon > self.purged_to && live.any(has_expired)))
            .then(|| RoundPlan { dirty: from..order.up_to.max(from), horizon })
    }

    /// Notes a finished round, with the offsets that it mapped and the last tombstone among them.
    pub(crate) fn finish_round(&mut self, done: &RoundPlan, start: Offset, last_tombstone: Option<Offset>) {
        self.purged_to = done.horizon;
        if done.dirty.is_empty() {
            return;
        }
        if done.dirty.start > self.surveyed_to.max(start) {
            self.tombstones_end = self.tombstones_end.max(done.dirty.start);
        }
        self.tombstones_end = self.tombstones_end.max(last_tombstone.map_or(Offset(0), |last| last.plus(1)));
        self.surveyed_to = self.surveyed_to.max(done.dirty.end);
        self.mapped_to = done.dirty.end;
    }

    /// Makes the next round start from what the segments record.
    pub(crate) fn retry(&mut self) {
        self.mapped_to = Offset(0);
        self.purged_to = Offset(0);
    }

    /// An offset from which there is no tombstone up to `up_to`.
    pub(crate) fn tombstones_end(&self, up_to: Offset) -> Offset {
        if self.surveyed_to < up_to { up_to } else { self.tombstones_end }
    }

    /// The highest tombstone horizon that this replica may have.
    pub(crate) fn horizon_max(&self, layout: &Layout) -> Offset {
        self.served_stale.map_or(layout.first_dirty(), |(offset, _)| offset.min(layout.first_dirty()))
    }

    /// Notes whether this replica now leads with values whose tombstones are already expiring. Its consumers
    /// must get those tombstones too, so it keeps them for `retention` from then on.
    pub(crate) fn observe_serving(&mut self, stale_from: Option<Offset>, now: Mono, retention: Duration) {
        let held = self.served_stale.filter(|(_, at)| now.since(*at) < retention);
        self.served_stale = match stale_from {
            Some(from) => Some((held.map_or(from, |(offset, _)| offset.min(from)), now)),
            None => held,
        };
    }
}
