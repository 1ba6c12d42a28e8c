//! The write path of segments: flushes of committed batches, their fsync, journal-bypass writes, and the
//! staging of backfilled records.

pub(super) mod batch_stream;
pub(super) mod bypass;
pub(super) mod bypass_state;
pub(super) mod flush;
pub(super) mod staging;
mod sync;
