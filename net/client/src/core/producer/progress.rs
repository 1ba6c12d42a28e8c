//! The suspension of the delivery timeout while a producer makes progress, however slowly.

use crate::core::moment::Moment;
use std::time::Duration;

const SUSPENDED: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) suspends_timeout: bool,
    /// A batch has succeeded, or a node has reported throttling.
    pub(super) was_made: bool,
    /// No record times out before this.
    pub(super) until: Option<Moment>,
}

impl Progress {
    /// Returns whether the suspension has just ended.
    pub(super) fn update(&mut self, timeout: Duration, now: Moment) -> bool {
        if self.suspends_timeout && std::mem::take(&mut self.was_made) {
            self.until = Some(now.plus(timeout));
        }
        self.until.take_if(|until| *until <= now).is_some()
    }

    pub(super) fn effective(&self, timeout: Duration) -> Duration {
        self.until.map_or(timeout, |_| SUSPENDED)
    }
}
