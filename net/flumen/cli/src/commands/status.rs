//! `flumen status`: a node's identity and the status of each of its shards.

mod placement;
mod shard_keys;

use super::cluster::findings;
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, units};
use flumen_admin::health::{self, limits, snapshot, warnings};
use flumen_admin::node_client::NodeClient;
use flumen_admin::status::of_shards;
use flumen_client::Servers;
use flumen_model::Result;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
struct Status {
    server: String,
    /// The id of the cluster, or of a standalone node.
    cluster_id: String,
    /// `None` if the node's release does not report it.
    node_id: Option<u64>,
    version: String,
    /// The release level.
    level: String,
    topics: usize,
    partitions: usize,
    problems: Vec<String>,
    warnings: Vec<String>,
    /// The status of each shard, in order.
    #[serde(serialize_with = "shard_keys::serialize")]
    shards: Vec<Value>,
}

/// `flumen status`
pub(crate) fn run(servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    let topics = node_client.topics()?;
    let mut shards = of_shards(&mut node_client)?;
    if super::credentials::security().is_enabled() {
        let is_visible = |name: &str| topics.binary_search_by_key(&name, |topic| &topic.name).is_ok();
        shards.iter_mut().for_each(|shard| snapshot::hide_names(shard, &is_visible));
    }
    let status = Status {
        server: node_client.server().to_owned(),
        cluster_id: node_client.hello().node.to_string(),
        node_id: snapshot::node_id(&shards),
        version: node_client.hello().server_version.clone(),
        level: snapshot::level(shards.first().unwrap_or(&Value::Null)).to_owned(),
        topics: topics.len(),
        partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
        problems: problems(&shards),
        warnings: warnings::of_nodes(&[&shards]),
        shards,
    };
    output.print(&status, Status::text);
    Ok(())
}

/// The problems that a node can see by itself. `flumen cluster check` reports those of all nodes.
fn problems(shards: &[Value]) -> Vec<String> {
    let view = snapshot::view(shards);
    let counts = [
        ("/cluster/leaderless", "partitions without an available leader"),
        ("/cluster/records_missing", "records left to copy from other nodes"),
        ("/partitions_damaged", "corrupt partitions"),
    ];
    let counts = counts.into_iter().filter_map(|(pointer, what)| {
        let count = snapshot::total(shards, pointer);
        (count > 0).then(|| format!("{what}: {}", units::count(count)))
    });
    let lacks_controller = !view.is_null() && view["controller"].is_null();
    let controller =
        lacks_controller.then(|| "no contact with a controller; see `flumen cluster status`".to_owned());
    let replication = health::replication_problems(&Vec::from_iter(shards));
    let full = shards.iter().any(|shard| shard["full"] == true).then(|| health::full_disk(shards));
    controller
        .into_iter()
        .chain(health::hardware::failed_drives(shards))
        .chain(counts)
        .chain(shards.iter().flat_map(limits::problems))
        .chain(shards.iter().flat_map(health::security::problems))
        .chain(full)
        .chain(replication)
        .chain(health::tiering::problem(&Vec::from_iter(shards)))
        .collect()
}

/// A number in a shard's status; a node of another version may not report it.
fn number(status: &Value, pointer: &str) -> Option<u64> {
    status.pointer(pointer)?.as_u64()
}

impl Status {
    fn text(&self) -> String {
        let count = |status: &Value, pointer: &str| {
            number(status, pointer).map_or(units::UNKNOWN.to_owned(), units::count)
        };
        let bytes = |status: &Value, pointer: &str| {
            number(status, pointer).map_or(units::UNKNOWN.to_owned(), units::bytes)
        };
        let mut table = Table::new(&[
            ("SHARD", Align::Right),
            ("PARTITIONS", Align::Right),
            ("JOURNAL WRAPS", Align::Right),
            ("FREE FILES", Align::Right),
            ("WRITES", Align::Right),
            ("WRITTEN", Align::Right),
            ("FLUSHED", Align::Right),
            ("CACHED", Align::Right),
            ("DISK", Align::Left),
        ]);
        for shard in &self.shards {
            let full = shard.get("full").and_then(Value::as_bool);
            table.row([
                count(shard, "/shard"),
                count(shard, "/partitions"),
                count(shard, "/journal/turns"),
                count(shard, "/journal/free_files"),
                count(shard, "/journal/writes"),
                bytes(shard, "/journal/bytes"),
                bytes(shard, "/spread_bytes"),
                bytes(shard, "/cached_bytes"),
                match full {
                    _ if shard["offline"].is_string() => "OFFLINE",
                    Some(true) => "FULL",
                    Some(false) => "free",
                    None => units::UNKNOWN,
                }
                .to_owned(),
            ]);
        }
        let name = match snapshot::view(&self.shards).is_null() {
            true => self.cluster_id.clone(),
            false => {
                let id = self.node_id.map_or(units::UNKNOWN.to_owned(), |id| id.to_string());
                format!("{id} of cluster {}", self.cluster_id)
            }
        };
        format!(
            "node {name} on {}, version {}\n{}, {}\n{}\n{}\n{table}{}{}",
            self.server,
            self.version,
            units::counted(self.topics as u64, "topic"),
            units::counted(self.partitions as u64, "partition"),
            self.release_level(),
            findings(&self.problems, &self.warnings),
            self.directories(),
            placement::text(&self.shards)
        )
    }

    fn release_level(&self) -> String {
        let advice =
            snapshot::next_level(&self.shards).map(|next| match snapshot::view(&self.shards).is_null() {
                true => format!("; `flumen finalize` raises it to {next}, which prevents a downgrade"),
                false => format!("; `flumen cluster status` says when it can rise to {next}"),
            });
        format!("release level {}{}", self.level, advice.unwrap_or_default())
    }

    /// The table of the data directories, if there are several.
    fn directories(&self) -> String {
        let mut directories = std::collections::BTreeMap::<&str, Vec<&Value>>::new();
        for shard in &self.shards {
            directories.entry(shard["directory"].as_str().unwrap_or_default()).or_default().push(shard);
        }
        let mut table =
            Table::new(&[("DIRECTORY", Align::Left), ("FREE", Align::Right), ("SHARDS", Align::Left)]);
        for (path, shards) in &directories {
            let free = number(shards[0], "/disk_free_bytes").map_or(units::UNKNOWN.to_owned(), units::bytes);
            table.row([
                (*path).to_owned(),
                free,
                Vec::from_iter(shards.iter().map(|shard| shard["shard"].to_string())).join(","),
            ]);
        }
        if directories.len() > 1 { format!("\n{table}") } else { String::new() }
    }
}
