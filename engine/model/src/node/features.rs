//! Release levels, and the feature bits that store them in the superblock, the metadata and the peer handshake.
//! The native protocol negotiates other bits, in `flumen-wire`.

use std::fmt;

/// The newest release whose formats a node may write and send, like Kafka's `metadata.version`. It only rises.
/// Each level has one bit of its own and all bits of the lower ones, so that earlier releases refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u64)]
pub enum Level {
    /// Release 0.1.4, with all of its features.
    V0_1_4 = Feature::TermIds.bit(),
    /// Release 0.2.0.
    V0_2_0 = 1 << 31,
}

impl Level {
    /// The level that every peer supports, and that a node enables unasked.
    pub const OLDEST: Level = Level::V0_1_4;
    /// The level of this release.
    pub const NEWEST: Level = Level::V0_2_0;

    /// The level of a set of bits. A set of an earlier release is about to get the oldest one.
    pub const fn of(features: u64) -> Level {
        if Level::V0_2_0.is_in(features) { Level::V0_2_0 } else { Level::OLDEST }
    }

    /// The bits of this level in the metadata.
    pub const fn features(self) -> u64 {
        ((self as u64) * 2 - 1) & !FEATURES_OF_MEMBERS
    }

    /// The bits of this level in a data directory.
    pub const fn directory_features(self) -> u64 {
        self.features() | FEATURES_OF_DIRECTORIES
    }

    /// Whether a set has all bits of this level.
    pub const fn is_in(self, features: u64) -> bool {
        self.features() & !features == 0
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::V0_1_4 => "0.1.4",
            Level::V0_2_0 => "0.2.0",
        })
    }
}

/// The bits that this build knows.
pub const FEATURES_KNOWN: u64 = Level::NEWEST.features() | FEATURES_OF_MEMBERS;
/// The bits that only a data directory has: large batches, settings as text, and journal bypass.
pub const FEATURES_OF_DIRECTORIES: u64 = 1 | 2 | Feature::JournalBypass.bit();
/// The bits that nodes do not negotiate.
pub const FEATURES_OF_MEMBERS: u64 = FEATURES_OF_DIRECTORIES | Feature::Cluster.bit();

/// A bit that releases up to 0.1.4 enabled separately, and that stored data may therefore lack. The list is
/// closed: a new format belongs to a [`Level`]. `engine/log/FORMAT.md` also has the bits that no code tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Feature {
    /// Data that only a cluster member writes: its identity, and log resets for snapshot installs. It is part
    /// of no level.
    Cluster = 1 << 2,
    /// Kafka's share groups.
    ShareGroups = 1 << 4,
    /// Nodes that join and leave, and replica reassignment.
    Reassignments = 1 << 7,
    /// Large batches that bypass the journal.
    JournalBypass = 1 << 8,
    /// Settings of consumer groups.
    GroupSettings = 1 << 10,
    /// Users, ACLs, quotas and the security mode in the metadata.
    Security = 1 << 11,
    /// Transactional ids, open transactions and their markers.
    Transactions = 1 << 13,
    /// Overrides of live settings in the metadata.
    LiveSettings = 1 << 14,
    /// Several data directories, and shards that were added later.
    ShardLayout = 1 << 15,
    /// Quotas in security tables that were never initialized.
    QuotasWithoutSecurity = 1 << 17,
    /// Failed and replaced drives in the metadata.
    DriveFailures = 1 << 20,
    /// Mirrors in the metadata, and their commands in the logs of partitions.
    Mirroring = 1 << 21,
    /// An object store in the metadata, tiered topics, and their commands in the logs of partitions.
    Tiering = 1 << 22,
    /// New sole replicas avoid the nodes in maintenance. All nodes must compute the same placement.
    MaintenancePlacement = 1 << 24,
    /// The claim on the object store, by which a cluster tells itself from its copies.
    StoreClaims = 1 << 25,
    /// The replicas of a new partition get the same shard number. All nodes must compute the same placement.
    AlignedShards = 1 << 26,
    /// The options of mirrors in the metadata, and what a mirrored partition has stored about its source.
    MirrorOptions = 1 << 27,
    /// The locks of ordered queues in the logs of partitions.
    QueueLocks = 1 << 28,
    /// Queues without the finished jobs between their unfinished ones, and a mirror's copy of which jobs are
    /// finished.
    FinishedJobs = 1 << 29,
    /// The random ids of leaders' terms in all Raft logs, by which replicas and backups compare their histories.
    TermIds = 1 << 30,
}

impl Feature {
    /// The set of only this feature.
    pub const fn bit(self) -> u64 {
        self as u64
    }

    /// Whether a set has this feature.
    pub const fn is_in(self, bits: u64) -> bool {
        bits & self.bit() != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_level_has_exactly_the_bits_of_its_release_and_the_next_has_one_more() {
        assert_eq!(Level::V0_1_4.directory_features() | Feature::Cluster.bit(), 0x7fff_ffff);
        assert_eq!([Level::V0_1_4, Level::V0_2_0].map(Level::features), [0x7fff_fef8, 0xffff_fef8]);
        let sets = [0, 0x3fff_ffff, 0x7fff_ffff, 0xffff_fef8];
        assert_eq!(sets.map(|set| Level::OLDEST.is_in(set)), [false, false, true, true]);
        assert_eq!(sets.map(|set| Level::of(set) > Level::V0_1_4), [false, false, false, true]);
    }
}
