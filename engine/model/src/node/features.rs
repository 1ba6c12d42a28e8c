//! The table of format features. The superblock, the metadata and the peer handshake store sets of them as
//! bits. The native protocol negotiates other bits, in `flumen-wire`.

/// Who decides that a feature is used.
#[derive(Clone, Copy)]
enum Scope {
    /// Each data directory: every release with clusters reads the feature, or no other node sees it.
    Directory,
    /// The cluster finalizes it once all nodes know it, and then each directory enables it.
    Cluster,
}

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $bit:literal, $scope:ident, $description:literal;)*) => {
        /// An extension of the original format. Its bit is never reused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u64)]
        pub enum Feature {
            $($(#[$doc])* $name = $bit,)*
        }

        impl Feature {
            const ALL: &[Feature] = &[$(Feature::$name),*];

            /// A human-readable name.
            pub fn description(self) -> &'static str {
                match self {
                    $(Feature::$name => $description,)*
                }
            }
        }

        /// The bits that this build knows.
        pub const FEATURES_KNOWN: u64 = $($bit)|*;
        /// The bits that nodes need not negotiate.
        pub const FEATURES_OF_MEMBERS: u64 =
            $(if matches!(Scope::$scope, Scope::Directory) { $bit } else { 0 })|*;
        const _: () = assert!($(u64::is_power_of_two($bit))&&*, "a feature has one bit");
    };
}

features! {
    /// Record batches over [`ORDINARY_BATCH_BYTES_MAX`](crate::node::limits::ORDINARY_BATCH_BYTES_MAX).
    LargeBatches = 1, Directory, "record batches over 4 MiB";
    /// Topic settings that are stored as text: lists, which the original format cannot represent.
    SettingsAsText = 2, Directory, "topic settings that are lists";
    /// Data that only a cluster member writes: its identity, and log resets for snapshot installs.
    Cluster = 4, Directory, "cluster membership";
    /// Queue topics.
    Queues = 8, Cluster, "queues";
    /// Kafka's share groups.
    ShareGroups = 16, Cluster, "share groups";
    /// Delayed queues.
    Delays = 32, Cluster, "delayed queues";
    /// Replacement of corrupt replicas.
    ReplicaReplacement = 64, Cluster, "replica replacement";
    /// Nodes that join and leave, and replica reassignment.
    Reassignments = 128, Cluster, "replica reassignment";
    /// Large batches that bypass the journal. It is local to each directory, and does not affect the wire
    /// protocols.
    JournalBypass = 256, Directory, "journal bypass";
    /// The topic setting `compression.validation.enable`.
    CompressionValidation = 512, Cluster, "the topic setting compression.validation.enable";
    /// Settings of consumer groups.
    GroupSettings = 1024, Cluster, "consumer group settings";
    /// Users, ACLs, quotas and the security mode in the metadata.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    Security = 2048, Cluster, "users and ACLs";
    /// Compacted topics, their compaction orders and their replaced segments.
    Compaction = 4096, Cluster, "compacted topics";
    /// Transactional ids, open transactions and their markers.
    Transactions = 8192, Cluster, "transactions";
    /// Overrides of live settings in the metadata.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    LiveSettings = 16384, Cluster, "live settings";
    /// Several data directories, and shards that were added later. A directory enables it when it gets
    /// either, and a cluster finalizes it before its metadata records either.
    ShardLayout = 32768, Cluster, "added shards and data directories";
    /// Topics with `durability=replicated-memory`, and the receipts between their replicas.
    ReplicatedMemory = 65536, Cluster, "durability=replicated-memory";
    /// Quotas in security tables that were never initialized.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    QuotasWithoutSecurity = 131072, Cluster, "quotas without security";
    /// Preferred racks, maintenance mode and fetching from followers, which work only if all nodes follow
    /// them.
    LeaderPlacement = 262144, Cluster, "leader racks, maintenance and follower fetching";
    /// Partitions with more than three replicas, and five metadata voters.
    FiveReplicas = 524288, Cluster, "five replicas";
    /// Failed and replaced drives in the metadata.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    DriveFailures = 1048576, Cluster, "failed and replaced drives";
    /// Mirrors in the metadata, and their commands in the logs of partitions.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    Mirroring = 2097152, Cluster, "mirrors";
    /// An object store in the metadata, tiered topics, and their commands in the logs of partitions.
    ///
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    Tiering = 4194304, Cluster, "tiered storage";
    /// The topic settings `queue.order` and `queue.schedule.enable`, which an older leader would ignore.
    JobOrder = 8388608, Cluster, "ordered queues and scheduled jobs";
    /// New sole replicas avoid the nodes in maintenance. All nodes must compute the same placement.
    MaintenancePlacement = 16777216, Cluster, "placement around nodes in maintenance";
    /// The claim on the object store, by which a cluster tells itself from its copies.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    StoreClaims = 33554432, Cluster, "the claim on the object store";
    /// The replicas of a new partition get the same shard number. All nodes must compute the same placement.
    AlignedShards = 67108864, Cluster, "placement on aligned shards";
    /// The options of mirrors in the metadata, and what a mirrored partition has stored about its source.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    MirrorOptions = 134217728, Cluster, "the options and the source's state of mirrors";
    /// The locks of ordered queues in the logs of partitions.
    /// Its first use finalizes it on a standalone node too, for the cluster that may grow from that node.
    QueueLocks = 268435456, Cluster, "replicated locks of ordered queues";
    /// Queues without the finished jobs between their unfinished ones, and a mirror's copy of which jobs are
    /// finished. Its first use finalizes it on a standalone node too, for the cluster that may grow from that
    /// node.
    FinishedJobs = 536870912, Cluster, "the removal and mirroring of finished jobs";
    /// The random ids of leaders' terms in all Raft logs, by which replicas and backups compare their histories.
    /// A standalone directory has it from its creation, or from `flumen finalize`.
    TermIds = 1073741824, Cluster, "term ids";
}

/// The cluster features of release 0.1.0. Once all are finalized, no node can downgrade to a release without
/// [`Feature::JournalBypass`], so every directory enables that too.
pub const FEATURES_BEFORE_JOURNAL_BYPASS: u64 = (Feature::JournalBypass.bit() - 1) & !FEATURES_OF_MEMBERS;

impl Feature {
    /// The set of only this feature.
    pub const fn bit(self) -> u64 {
        self as u64
    }

    /// Whether a set has this feature.
    pub const fn is_in(self, bits: u64) -> bool {
        bits & self.bit() != 0
    }

    /// The features in `bits` that a cluster finalizes and that this build knows.
    pub fn finalized(bits: u64) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| feature.is_in(bits & !FEATURES_OF_MEMBERS))
    }
}
