//! A schedule of keys by due time. Each key appears once, at the earliest time that was requested.

use crate::core::moment::Moment;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Keys ordered by due time. Scheduling a known key allocates nothing.
#[derive(Debug)]
pub(crate) struct Schedule<K> {
    /// An entry that differs from `moments` is outdated. The first never is.
    by_moment: BinaryHeap<Reverse<(Moment, K)>>,
    moments: BTreeMap<K, Option<Moment>>,
}

impl<K: Ord> Default for Schedule<K> {
    fn default() -> Schedule<K> {
        Schedule { by_moment: BinaryHeap::new(), moments: BTreeMap::new() }
    }
}

impl<K: Copy + Ord> Schedule<K> {
    pub(crate) fn schedule(&mut self, key: K, at: Moment) {
        let scheduled = self.moments.entry(key).or_default();
        if scheduled.is_some_and(|scheduled| scheduled <= at) {
            return;
        }
        *scheduled = Some(at);
        self.by_moment.push(Reverse((at, key)));
        if self.by_moment.len() > 2 * self.moments.len() {
            self.by_moment.clear();
            self.by_moment.extend(self.moments.iter().filter_map(|(key, at)| Some(Reverse(((*at)?, *key)))));
        }
    }

    pub(crate) fn remove(&mut self, key: K) {
        self.moments.remove(&key);
        self.drop_outdated();
    }

    /// Removes and returns a key that is due.
    pub(crate) fn take_due(&mut self, now: Moment) -> Option<K> {
        let Reverse((_, key)) = *self.by_moment.peek().filter(|Reverse((at, _))| *at <= now)?;
        self.moments.insert(key, None);
        self.drop_outdated();
        Some(key)
    }

    /// The earliest due time.
    pub(crate) fn first(&self) -> Option<Moment> {
        self.by_moment.peek().map(|Reverse((at, _))| *at)
    }

    fn drop_outdated(&mut self) {
        while self
            .by_moment
            .peek()
            .is_some_and(|Reverse((at, key))| self.moments.get(key) != Some(&Some(*at)))
        {
            self.by_moment.pop();
        }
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
