//! A schedule of keys by due time. Each key appears once, at the earliest time that was requested.

use crate::core::moment::Moment;
use std::collections::{BTreeMap, BTreeSet};

/// Keys ordered by due time.
#[derive(Debug)]
pub(crate) struct Schedule<K> {
    by_moment: BTreeSet<(Moment, K)>,
    moments: BTreeMap<K, Moment>,
}

impl<K> Default for Schedule<K> {
    fn default() -> Schedule<K> {
        Schedule { by_moment: BTreeSet::new(), moments: BTreeMap::new() }
    }
}

impl<K: Copy + Ord> Schedule<K> {
    pub(crate) fn schedule(&mut self, key: K, at: Moment) {
        match self.moments.get(&key) {
            Some(scheduled) if *scheduled <= at => return,
            Some(scheduled) => self.by_moment.remove(&(*scheduled, key)),
            None => false,
        };
        self.moments.insert(key, at);
        self.by_moment.insert((at, key));
    }

    pub(crate) fn remove(&mut self, key: K) {
        if let Some(at) = self.moments.remove(&key) {
            self.by_moment.remove(&(at, key));
        }
    }

    /// Removes and returns a key that is due.
    pub(crate) fn take_due(&mut self, now: Moment) -> Option<K> {
        let (at, key) = *self.by_moment.first()?;
        if at > now {
            return None;
        }
        self.remove(key);
        Some(key)
    }

    /// The earliest due time.
    pub(crate) fn first(&self) -> Option<Moment> {
        self.by_moment.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn each_key_is_scheduled_once_at_its_earliest_time() {
        let at = |seconds| Moment(Duration::from_secs(seconds));
        let mut schedule = Schedule::default();
        for (key, moment) in [(1, 5), (2, 3), (1, 4), (1, 9), (2, 3)] {
            schedule.schedule(key, at(moment));
        }
        assert_eq!((schedule.first(), schedule.take_due(at(2))), (Some(at(3)), None));
        let due: Vec<i32> = std::iter::from_fn(|| schedule.take_due(at(100))).collect();
        assert_eq!((due, schedule.first()), (vec![2, 1], None));
    }
}
