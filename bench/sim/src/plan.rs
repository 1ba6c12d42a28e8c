//! The plan of a single-node seed: node size, clients, number of steps, and faults. It is derived from seed
//! and scenario. Shrinking removes parts of a plan and leaves the rest unchanged.

use crate::rng;
use crate::scenario::{Fault, Scenario};
use flumen_model::node::limits::{JOURNAL_BYTES_MIN, Limits};
use std::collections::BTreeSet;
use std::fmt;

/// The default number of steps per seed.
pub const STEPS: u64 = 8000;

/// A journal size at which files are recycled several times per seed.
const JOURNAL_BYTES_SMALL: u64 = 16 << 20;

/// The kinds of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Client {
    /// Creates, alters and deletes topics, trims, and queries status.
    Operator,
    /// An idempotent producer with several batches in flight.
    Idempotent(u8),
    /// A producer without idempotence, with one batch in flight.
    Plain,
    /// A producer without idempotence, with several batches in flight and sometimes no acks.
    Free,
    /// A named subscriber that commits its offsets.
    Subscriber(u8),
    /// An unnamed subscriber that seeks and never commits.
    Seeker,
    /// Fetches at random offsets, and looks offsets up by timestamp.
    Fetcher,
    /// An idempotent producer without the client library, which sends duplicates and sequence gaps.
    RawProducer,
    /// An idempotent Kafka producer with several batches in flight.
    KafkaIdempotent,
    /// A Kafka producer that never retries.
    KafkaPlain,
    /// A consumer group member.
    Member(u8),
}

/// All clients. The operator comes first, because it creates the topics.
pub const CLIENTS: [Client; 15] = [
    Client::Operator,
    Client::Idempotent(0),
    Client::Idempotent(1),
    Client::Plain,
    Client::Free,
    Client::Subscriber(0),
    Client::Subscriber(1),
    Client::Seeker,
    Client::Fetcher,
    Client::RawProducer,
    Client::KafkaIdempotent,
    Client::KafkaPlain,
    Client::Member(0),
    Client::Member(1),
    Client::Member(2),
];

/// The plan of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of all random choices.
    pub seed: u64,
    /// The scenario's name.
    pub scenario: &'static str,
    /// The number of cores.
    pub cores: usize,
    /// The number of shards.
    pub shards: u16,
    /// The number of node incarnations; the last one has no faults.
    pub incarnations: u64,
    /// The total number of client steps, over all clients and incarnations.
    pub steps: u64,
    /// The clients.
    pub clients: Vec<Client>,
    /// The enabled faults.
    pub faults: BTreeSet<Fault>,
    /// The percentage of large records.
    pub large: u64,
    /// The maximum number of polls before a kill.
    pub polls_max: u64,
    /// The size of a shard's journal. A smaller journal recycles its files more often.
    pub journal_bytes: u64,
}

impl Plan {
    /// Derives the plan of a seed.
    pub fn of(seed: u64, scenario: &'static Scenario, steps: u64) -> Plan {
        let mut rng = rng::stream(seed, 0x91a);
        let (cores, shards) = [(1, 1), (2, 2), (1, 2), (2, 2), (1, 1), (2, 3)][rng.below(6) as usize];
        let torn = scenario.name == "torn";
        // Every incarnation starts a new journal file, so many incarnations make the journal wrap around
        // however little is written.
        let incarnations = match rng.below(2) {
            0 => rng.between(9, 20),
            _ if torn => rng.between(6, 10),
            _ => rng.between(3, 7),
        };
        Plan {
            seed,
            scenario: scenario.name,
            cores,
            shards,
            incarnations,
            steps,
            clients: CLIENTS.to_vec(),
            faults: scenario.faults.iter().copied().collect(),
            // At the highest percentage the journal wraps around several times. Only then are checkpoints all
            // that remains of old frames.
            large: [0, 3, 16, 40][rng.below(4) as usize],
            polls_max: if torn { 4_000 } else { 30_000 },
            journal_bytes: if rng.one_in(8) { JOURNAL_BYTES_MIN } else { JOURNAL_BYTES_SMALL },
        }
    }

    /// The limits of the node.
    pub fn limits(&self) -> Limits {
        let usual = Limits::simulation();
        // Some nodes turn the journal bypass off.
        let write_once_bytes_min =
            if self.seed.is_multiple_of(4) { 0 } else { usual.journal_bypass_bytes_min };
        Limits {
            journal_bytes: self.journal_bytes,
            journal_bypass_bytes_min: write_once_bytes_min,
            // Producers take new ids after failures. The checks for duplicates hold only while none is evicted.
            producers_per_partition_max: 1_000,
            ..usual
        }
    }

    /// The largest record that fits into a batch that the node accepts: a journal file must hold two batches.
    pub fn record_bytes_max(&self) -> u64 {
        if self.journal_bytes >= JOURNAL_BYTES_MIN { 900_000 } else { 400_000 }
    }

    /// Whether each core appears to Kafka clients as a separate broker.
    pub fn has_broker_per_core(&self) -> bool {
        self.seed.is_multiple_of(3)
    }

    /// Whether a fault is enabled.
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Whether requests from closed connections may take effect late.
    pub fn has_late_requests(&self) -> bool {
        self.has(Fault::Network) || self.has(Fault::Clock) || self.has(Fault::SlowDisk)
    }

    /// Whether the node may exit with an error, because its disk is faulty.
    pub fn may_fail(&self) -> bool {
        self.has(Fault::DiskErrors) || self.has(Fault::FullDisk) || self.has_corruption()
    }

    /// Whether acked data may be corrupted on disk.
    pub fn has_corruption(&self) -> bool {
        self.has(Fault::BitRot) || self.has(Fault::LyingDisk)
    }

    /// Whether no fault slows down or fails the disk, the clock or the cores.
    pub fn is_unhindered(&self) -> bool {
        let hinder = [Fault::SlowDisk, Fault::Clock, Fault::DiskErrors, Fault::FullDisk, Fault::LyingDisk];
        !hinder.iter().any(|fault| self.has(*fault))
    }

    /// Whether the plan has faults, and the node can fully recover without a restart once they end.
    pub fn can_heal(&self) -> bool {
        !self.faults.is_empty() && !self.has_corruption() && !self.has(Fault::DiskErrors)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(Fault::to_string).collect();
        write!(
            f,
            "seed {} scenario {}: {} cores, {} shards, {} incarnations, {} steps, {} clients, faults: {}",
            self.seed,
            self.scenario,
            self.cores,
            self.shards,
            self.incarnations,
            self.steps,
            self.clients.len(),
            if faults.is_empty() { "none".to_string() } else { faults.join(" ") }
        )
    }
}
