//! Cluster simulation: three to six machines, each running the shipped node, under seeded faults. Processes
//! are killed and paused, machines lose power, links are cut in one or both directions, and disks are slow,
//! hung or full. Clients use the Kafka protocol and follow the leaders. Then all faults end and the
//! replication invariants are checked.
//!
//! - [`plan`] derives a seed's parameters; [`fault`] defines and injects the faults; `targeted` has scenarios
//!   for specific failures.
//! - `sim_node` is a machine with its node; `context` is the state that all actors share.
//! - `partition_client` finds leaders. `producer`, `reader`, `member`, `group` and `operator` are the
//!   clients. `verify` has the final checks.
//! - `queue` adds a queue and its workers.
//! - `compaction` adds a compacted topic, its clients and backups.
//! - `transactions` adds a topic with transactional producers, and restores its backups. `backup` takes them.
//! - `combined` lets a seed choose any combination of those features.
//! - `hardware` adds slow and failed drives, racks and five replicas.
//! - `standby` adds a second cluster, which mirrors the first and is promoted.
//! - `tiering` adds an object store.
//! - `impatient` has a script of its own, whose operator waits for nothing. So has `idle`, without a steady
//!   load.
//! - `sequenced` adds a topic with memory acks or conditional appends, written through `native_client`.
//! - `security` adds logins, and users whose rights are granted and revoked.
//! - [`topology`] adds, removes and replaces nodes, and reassigns partitions.
//! - [`scale`] measures the cost of a very large cluster, without faults or seeds.
//! - `checks` has the invariants that involve several nodes; the oracle checks the rest, as for a single
//!   node.
//! - [`run`] runs one seed, [`shrink`] minimizes a failing one, and [`campaign`] runs many and keeps a
//!   `resume_file`.

mod backup;
pub mod campaign;
mod checks;
mod combined;
mod compaction;
mod connections;
mod context;
mod crashing_workers;
mod extra_topic;
pub mod fault;
mod group;
mod hardware;
mod healthy_workers;
mod idle;
mod impatient;
mod member;
mod native_client;
mod native_workers;
mod operator;
mod partition_client;
pub mod plan;
mod producer;
mod queue;
mod reader;
mod resume_file;
pub mod run;
pub mod scale;
mod security;
mod sequenced;
pub mod shrink;
mod sim_node;
mod standby;
mod targeted;
mod tiering;
pub mod topology;
mod transactions;
mod verify;

pub use combined::Feature;
pub use compaction::CompactionPlan;
pub use sequenced::Writers;
pub use transactions::TransactionPlan;

use std::time::Duration;

/// The number of nodes, unless the scenario adds more.
pub const NODES: usize = 3;
/// The default replication factor.
const REPLICAS: usize = 3;
/// The main topic of the workload.
const TOPIC: &str = "orders";
/// The time allowed from empty disks to a cluster that accepts records.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time allowed for full recovery after all faults have ended.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for an ordered queue, which keeps a vanished worker's locks for 150 s after a node has fallen silent.
const ORDERED_RECOVERY_TIMEOUT: Duration = RECOVERY_TIMEOUT.saturating_add(Duration::from_secs(150));
/// The time allowed until clients are served again while one node is faulty, including their own request
/// timeouts.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(7);
/// The default request timeout of the clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
