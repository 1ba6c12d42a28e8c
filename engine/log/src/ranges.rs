//! Arithmetic on sorted lists of half-open offset ranges.

/// The ranges without the offsets in `from..to`.
pub(crate) fn without<T: Ord + Copy>(ranges: &[(T, T)], (from, to): (T, T)) -> Vec<(T, T)> {
    if from >= to {
        return ranges.to_vec();
    }
    let parts = ranges.iter().flat_map(|&(start, end)| [(start, end.min(from)), (start.max(to), end)]);
    parts.filter(|(start, end)| start < end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_shortened_split_or_dropped() {
        let ranges = [(0, 10), (20, 30), (40, 50)];
        assert_eq!(without(&ranges, (5, 45)), [(0, 5), (45, 50)]);
        assert_eq!(without(&ranges, (22, 28)), [(0, 10), (20, 22), (28, 30), (40, 50)]);
        assert_eq!(without(&ranges, (10, 20)), ranges);
        assert_eq!(without(&ranges, (25, 25)), ranges);
    }
}
