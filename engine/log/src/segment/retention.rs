//! Retention: finding the expired segments, dropping them from the state, and deleting or recycling their
//! files.

pub(super) mod delete;
pub(super) mod expiry;
mod orphans;
pub(super) mod pace;
pub(super) mod recycle;
pub(super) mod retained;
mod trim;

use crate::segment::retention::trim::Trimmed;
use crate::segment::segments::Segments;
use flumen_io::IoBackend;

/// Finds expired segments, trims them, and deletes or recycles their files.
pub struct Retention<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for Retention<'_, B> {}

impl<B: IoBackend> Clone for Retention<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The retention of this partition.
    pub fn retention(&self) -> Retention<'_, B> {
        Retention { segments: self }
    }
}

/// The state of a partition's [`Retention`].
#[derive(Default)]
pub(super) struct RetentionState {
    /// See [`Retention::set_recycling`].
    recycles: bool,
    /// The trimmed segments whose deletion is deferred, because they are still referenced.
    deferred_deletes: Vec<Trimmed>,
}
