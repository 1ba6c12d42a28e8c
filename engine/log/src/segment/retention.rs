//! Retention: finding the expired segments, dropping them from the state, and deleting or recycling their
//! files.

pub(super) mod delete;
mod expiry;
mod orphans;
pub(super) mod pace;
pub(super) mod recycle;
pub(super) mod retained;
pub(super) mod trim;
