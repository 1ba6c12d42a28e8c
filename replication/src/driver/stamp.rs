//! The stamp that a leader puts on its messages, and that a follower returns in its responses. It tells the
//! leader when the follower has last heard it, however long the response was delayed.

/// A stamp that is behind the newest one by more than this is from a later round of the counter. No connection
/// delays a message that long.
const REORDERED_TICKS_MAX: u32 = 1_000;

/// The leader's clock in the upper 31 bits, and in the lowest whether it was quiesced. So within one tick, a
/// quiesced stamp is the newer one. A message without a stamp has 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp(pub(crate) u32);

impl Stamp {
    pub(super) fn new(ticks: u64, is_quiesced: bool) -> Stamp {
        // Once in 248 days, a stamp is 0, and counts as missing.
        Stamp(((ticks + 1) as u32) << 1 | u32::from(is_quiesced))
    }

    pub(super) fn is_missing(self) -> bool {
        self.0 == 0
    }

    pub(super) fn is_quiesced(self) -> bool {
        self.0 & 1 == 1
    }

    /// The ticks from its creation until `now_ticks`, by the same clock.
    pub(super) fn age(self, now_ticks: u64) -> u64 {
        (Stamp::new(now_ticks, true).0.wrapping_sub(self.0) >> 1).into()
    }

    pub(super) fn is_older_than(self, other: Stamp) -> bool {
        !other.is_missing() && (1..=2 * REORDERED_TICKS_MAX).contains(&other.0.wrapping_sub(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_and_order_hold_where_the_counter_wraps_around() {
        for start in [0, (1 << 31) - 3, (1 << 40) - 3] {
            let early = Stamp::new(start, false);
            let late = Stamp::new(start + 5, false);
            assert_eq!((early.age(start + 7), Stamp::new(start, true).age(start)), (7, 0));
            assert!(early.is_older_than(late) && !late.is_older_than(early));
            assert!(early.is_older_than(Stamp::new(start, true)));
            assert!(!Stamp::new(start + (3 << 29), false).is_older_than(early), "after a long quiescence");
        }
    }
}
