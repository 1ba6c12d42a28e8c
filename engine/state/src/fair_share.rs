//! Max-min fair division of a limit, so that only its largest users lose anything.

/// The largest share such that the sizes, each capped at it, add up to at most `limit`. `None` if they fit as
/// they are.
pub fn fair_share(mut sizes: Vec<u64>, mut limit: u64) -> Option<u64> {
    sizes.sort_unstable();
    for (place, size) in sizes.iter().enumerate() {
        let share = limit / (sizes.len() - place) as u64;
        if *size > share {
            return Some(share);
        }
        limit -= size;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_users_leave_the_rest_of_their_share_to_large_ones() {
        assert_eq!(fair_share(vec![100, 0, 2, 50], 22), Some(10));
        assert_eq!(fair_share(vec![20, 2], 22), None);
        assert_eq!(fair_share(vec![1, 1, 1], 2), Some(0));
    }
}
