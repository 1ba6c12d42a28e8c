//! The summary of abort markers that each chunk and segment has, so that a fetch reads only those that
//! matter.

use flumen_model::node::transactions::AbortedTransaction;

/// The largest distance in offsets from an abort marker back to the first batch of its transaction. It is 0
/// without abort markers, and `u32::MAX` stands for any distance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AbortSpan(pub(crate) u32);

impl AbortSpan {
    pub(crate) const NONE: AbortSpan = AbortSpan(0);

    /// The span of the batch at the start of `bytes`.
    #[inline]
    pub(crate) fn of(bytes: &[u8]) -> AbortSpan {
        AbortedTransaction::of(bytes).map_or(AbortSpan::NONE, AbortSpan::from)
    }

    /// Whether a marker at or after `marker_offset` may abort a transaction that begins below `end`.
    pub(crate) fn reaches_below(self, marker_offset: u64, end: u64) -> bool {
        self != AbortSpan::NONE && (self.0 == u32::MAX || marker_offset < end.saturating_add(self.0.into()))
    }
}

impl From<AbortedTransaction> for AbortSpan {
    fn from(aborted: AbortedTransaction) -> AbortSpan {
        AbortSpan(u32::try_from(aborted.marker_offset.0 - aborted.first_offset.0).unwrap_or(u32::MAX))
    }
}
