//! Core affinity of a connection. When a node is a single broker, a client's connection may land on any core.
//! A connection that keeps using the partitions of one other core migrates there, which saves a cross-core
//! hop in each direction. No I/O.

/// This many consecutive requests for one other core's partitions trigger a migration, which costs about as
/// much as they do. The threshold doubles after each migration, so that a connection cannot migrate
/// constantly.
const REQUESTS_TO_MIGRATE: u32 = 2;
/// Larger requests and responses do not count, because it is better to split their copying between two cores.
const BYTES_MAX: usize = 64 * 1024;

/// The core that a connection's recent requests went to.
#[derive(Debug, Default)]
pub(crate) struct CoreAffinity {
    core: usize,
    requests: u32,
    migrations: u32,
}

impl CoreAffinity {
    /// The affinity of a connection that has already migrated this many times.
    pub(crate) fn after_migrations(migrations: u32) -> CoreAffinity {
        CoreAffinity { migrations, ..CoreAffinity::default() }
    }

    /// How many times the connection has migrated.
    pub(crate) fn migrations(&self) -> u32 {
        self.migrations
    }

    /// Records a request for partitions on the cores `owners`. `bytes` is the size of the request or the
    /// response, whichever is larger.
    pub(crate) fn record(&mut self, owners: impl IntoIterator<Item = usize>, bytes: usize) {
        let mut owners = owners.into_iter();
        let Some(core) = owners.next().filter(|_| bytes <= BYTES_MAX) else { return };
        if owners.any(|other| other != core) {
            self.requests = 0;
        } else if core == self.core {
            self.requests = self.requests.saturating_add(1);
        } else {
            self.core = core;
            self.requests = 1;
        }
    }

    /// The core that a connection on core `here` should migrate to.
    #[inline]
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
    fn a_connection_migrates_to_the_core_that_owns_its_partitions() {
        let mut affinity = CoreAffinity::default();
        assert_eq!(preferred_after(&mut affinity, &[0], 100), None, "it is already on that core");
        assert_eq!(preferred_after(&mut affinity, &[1, 1], REQUESTS_TO_MIGRATE - 1), None);
        assert_eq!(
            preferred_after(&mut affinity, &[], 100),
            None,
            "a request without partitions does not count"
        );
        assert_eq!(preferred_after(&mut affinity, &[1], 1), Some(1));
    }

    #[test]
    fn a_connection_that_uses_several_cores_stays() {
        let mut affinity = CoreAffinity::default();
        for _ in 0..100 {
            assert_eq!(preferred_after(&mut affinity, &[1], REQUESTS_TO_MIGRATE - 1), None);
            assert_eq!(preferred_after(&mut affinity, &[0, 1], 1), None);
        }
    }

    #[test]
    fn each_migration_doubles_the_threshold() {
        let mut affinity = CoreAffinity::after_migrations(1);
        assert_eq!(preferred_after(&mut affinity, &[1], 2 * REQUESTS_TO_MIGRATE - 1), None);
        assert_eq!(preferred_after(&mut affinity, &[1], 1), Some(1));
    }
}
