//! Which core a connection belongs to. A node may be one broker to its clients, and then they connect to any core of
//! it: whoever keeps asking for the partitions of one other core moves there, and saves a hop each way. Pure.

/// So many requests in a row for one other core's partitions move a connection: a move costs about as much as they do. After
/// each it takes twice as many, so that no client keeps its connection on the road.
const REQUESTS_TO_MIGRATE: u32 = 2;
/// Larger requests and answers do not count: their copying is better shared between two cores.
const BYTES_MAX: usize = 64 * 1024;

/// How strongly another core pulls at a connection.
#[derive(Debug, Default)]
pub(crate) struct CoreAffinity {
    core: usize,
    requests: u32,
    migrations: u32,
}

impl CoreAffinity {
    /// That of a connection that has moved so often.
    pub(crate) fn after_migrations(migrations: u32) -> CoreAffinity {
        CoreAffinity { migrations, ..CoreAffinity::default() }
    }

    /// How often it has moved.
    pub(crate) fn migrations(&self) -> u32 {
        self.migrations
    }

    /// A request went to partitions of these cores; the larger of it and its answer has so many bytes.
    pub(crate) fn record(&mut self, owners: impl IntoIterator<Item = usize>, bytes: usize) {
        let mut owners = owners.into_iter();
        let Some(core) = owners.next().filter(|_| bytes <= BYTES_MAX) else { return };
        if owners.any(|other| other != core) {
            self.requests = 0;
        } else if core == self.core {
            self.requests = self.requests.saturating_add(1);
        } else {
            (self.core, self.requests) = (core, 1);
        }
    }

    /// Where a connection shall go that is `here`.
    pub(crate) fn preferred_core(&self, here: usize) -> Option<usize> {
        let wanted = REQUESTS_TO_MIGRATE.saturating_mul(1 << self.migrations.min(16));
        (self.core != here && self.requests >= wanted).then_some(self.core)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preferred_after(affinity: &mut CoreAffinity, owners: &[usize], times: u32) -> Option<usize> {
        (0..times).for_each(|_| affinity.record(owners.iter().copied(), 100));
        affinity.preferred_core(0)
    }

    #[test]
    fn a_connection_goes_where_all_that_it_asks_for_is() {
        let mut affinity = CoreAffinity::default();
        assert_eq!(preferred_after(&mut affinity, &[0], 100), None, "it is there already");
        assert_eq!(preferred_after(&mut affinity, &[1, 1], REQUESTS_TO_MIGRATE - 1), None);
        assert_eq!(preferred_after(&mut affinity, &[], 100), None, "what is nowhere pulls nowhere");
        assert_eq!(preferred_after(&mut affinity, &[1], 1), Some(1));
    }

    #[test]
    fn whoever_asks_everywhere_stays() {
        let mut affinity = CoreAffinity::default();
        for _ in 0..100 {
            assert_eq!(preferred_after(&mut affinity, &[1], REQUESTS_TO_MIGRATE - 1), None);
            assert_eq!(preferred_after(&mut affinity, &[0, 1], 1), None);
        }
    }

    #[test]
    fn each_move_makes_the_next_one_rarer() {
        let mut affinity = CoreAffinity::after_migrations(1);
        assert_eq!(preferred_after(&mut affinity, &[1], 2 * REQUESTS_TO_MIGRATE - 1), None);
        assert_eq!(preferred_after(&mut affinity, &[1], 1), Some(1));
    }
}
