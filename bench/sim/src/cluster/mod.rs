//! Three machines, or up to six, with a shipped node on each, under a seed that breaks everything between them: processes are killed and
//! paused, machines lose their power, links are cut one way or both, disks are slow, hang or are full. Clients speak Kafka's
//! protocol and follow the leaders. Then everything heals, and what replication promises is judged.
//!
//! - [`plan`] says what a seed is like; [`trouble`] is what may happen, and does it; `stories` are failures with a name.
//! - `site` is a machine and the node on it; `scene` is what all who take part share.
//! - `guide` finds leaders; `line` sends, `reader` reads, `member` and `group` commit, `operator` makes and deletes, `verify` looks at
//!   everything at the end.
//! - `queue` is a queue beside the topic, with its workers.
//! - [`shape`] lets nodes join, leave and die for good, and moves partitions.
//! - [`scale`] is no seed: it counts what a very large cluster costs.
//! - `judges` has what only several machines can break; the rest is the oracle's, as for a lone node.
//! - [`run`] lives a seed, [`shrink`] makes it small, [`campaign`] runs many, and keeps a `logbook` of them.

pub mod campaign;
mod checks;
mod context;
pub mod fault;
mod group;
mod member;
mod operator;
mod partition_client;
pub mod plan;
mod producer;
mod queue;
mod reader;
mod resume_file;
pub mod run;
pub mod scale;
pub mod shrink;
mod sim_node;
mod targeted;
pub mod topology;
mod verify;

use std::time::Duration;

/// Nodes of a cluster, unless a scenario wants more.
pub const NODES: usize = 3;
/// Copies of each partition.
const REPLICAS: usize = 3;
/// The topic that everything is about.
const TOPIC: &str = "orders";
/// From nothing to a cluster that takes records.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
/// Whatever was broken is whole again so long after the end of all troubles.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// While one node is in trouble, clients are served again after so long, their own patience included.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a client waits for an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
