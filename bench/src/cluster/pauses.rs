//! Write unavailability: the longest gap between acks in each partition while a majority of the nodes was
//! running. Does no I/O.

/// The ack times of each partition.
#[derive(Debug)]
pub(super) struct Pauses {
    last_ack_ms: Vec<u32>,
    longest_ms: Vec<u32>,
    counted_from_ms: u32,
}

impl Pauses {
    pub(super) fn new(partitions: usize) -> Pauses {
        Pauses { last_ack_ms: vec![0; partitions], longest_ms: vec![0; partitions], counted_from_ms: 0 }
    }

    /// Records an ack.
    pub(super) fn acked(&mut self, partition: usize, now_ms: u32) {
        let last = std::mem::replace(&mut self.last_ack_ms[partition], now_ms);
        let pause = now_ms.saturating_sub(last.max(self.counted_from_ms));
        self.longest_ms[partition] = self.longest_ms[partition].max(pause);
    }

    /// Counts gaps only from `now_ms` on, because a majority has just returned or a leader is about to be
    /// killed.
    pub(super) fn count_from(&mut self, now_ms: u32) {
        self.counted_from_ms = now_ms;
    }

    /// For each partition, the longest gap that ended since the last call.
    pub(super) fn take_each(&mut self) -> Vec<u32> {
        let none = vec![0; self.longest_ms.len()];
        std::mem::replace(&mut self.longest_ms, none)
    }

    /// The longest gap of any partition since the last call.
    pub(super) fn take_longest(&mut self) -> u32 {
        self.take_each().into_iter().max().unwrap_or(0)
    }

    /// The partitions that have had no ack since a time.
    pub(super) fn silent_since(&self, time_ms: u32) -> impl Iterator<Item = usize> {
        let all = self.last_ack_ms.iter().enumerate();
        all.filter(move |(_, last)| **last <= time_ms).map(|(partition, _)| partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_counts_only_while_a_majority_runs() {
        let mut pauses = Pauses::new(2);
        (100..=200).step_by(10).for_each(|now| pauses.acked(0, now));
        pauses.acked(1, 200);
        pauses.take_longest();
        pauses.acked(0, 210);
        pauses.acked(1, 1300);
        assert_eq!(pauses.silent_since(1200).collect::<Vec<_>>(), [0]);
        pauses.acked(0, 1250);
        assert_eq!((pauses.silent_since(1200).count(), pauses.take_each()), (0, vec![1040, 1100]));
        // Two of three nodes are down from 1300 to 5000.
        pauses.count_from(5000);
        pauses.acked(0, 5400);
        assert_eq!((pauses.take_longest(), pauses.take_longest()), (400, 0));
    }
}
