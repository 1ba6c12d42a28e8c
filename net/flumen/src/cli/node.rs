//! Flags of the verbs that work on a node's own machine: start, quickstart, config, check, repair, finalize.

use super::values::{KeyValue, TopicPartition, existing_path, rate};
use crate::config::Override;
use crate::config::units::{address, path};
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The configuration: a file, and flags above it.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ConfigArgs {
    /// The configuration file. Without one the defaults hold.
    #[arg(long, value_name = "FILE", value_parser = existing_path())]
    pub(crate) config: Option<PathBuf>,
    /// The data directory [key: data].
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<String>,
    /// Where the native protocol listens [key: native].
    #[arg(long, value_name = "ADDR")]
    pub(crate) native: Option<String>,
    /// Where Kafka's clients are served, or off [key: kafka].
    #[arg(long, value_name = "ADDR")]
    pub(crate) kafka: Option<String>,
    /// Where metrics and health are served over HTTP, or off [key: http].
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<String>,
    /// Where the other nodes of a cluster are listened to [key: peer].
    #[arg(long, value_name = "ADDR")]
    pub(crate) peer: Option<String>,
    /// The nodes that form the cluster, such as 1=node1:9300,2=node2:9300,3=node3:9300 [key: form].
    #[arg(long, value_name = "N=ADDR,...")]
    pub(crate) form: Option<String>,
    /// Join the running cluster that has a node with this --peer; several with commas between [key: join].
    #[arg(long, value_name = "ADDR")]
    pub(crate) join: Option<String>,
    /// What this node fails together with: replicas go to different racks [key: rack].
    #[arg(long, value_name = "NAME")]
    pub(crate) rack: Option<String>,
    /// This node's number, where --form does not say it or the next free one will not do [key: node].
    // The verbs have a --server whose name inside is this one's.
    #[arg(id = "node_number", long = "node", value_name = "N")]
    pub(crate) node: Option<String>,
    /// The file with the secret that all nodes of the cluster share [key: peer_secret_file].
    #[arg(long, value_name = "FILE")]
    pub(crate) peer_secret_file: Option<String>,
    /// Whether a topic is created by being asked for [key: auto_create_topics].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) auto_create_topics: Option<String>,
    /// Partitions of a topic whose creator does not say how many [key: default_partitions].
    #[arg(long, value_name = "N")]
    pub(crate) default_partitions: Option<String>,
    /// The processors that run the shards, such as 0-3,6, or auto [key: cores].
    #[arg(long, value_name = "LIST")]
    pub(crate) cores: Option<String>,
    /// Shards of a new data directory, or auto [key: shards].
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// What drives disk and network: auto, ring, glommio or plain [key: host].
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Option<String>,
    /// How a write is made durable: auto, dsync or flush [key: durable_write].
    #[arg(long, value_name = "HOW")]
    pub(crate) durable_write: Option<String>,
    /// What the log shows: error, warn, info, debug, trace [key: log_level].
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// How the log is written: text or json [key: log_format].
    #[arg(long, value_name = "FORMAT")]
    pub(crate) log_format: Option<String>,
    /// Refuse an empty or missing data directory [key: require_existing].
    #[arg(long)]
    pub(crate) require_existing: bool,
    /// Allow listening where other machines reach it, without encryption [key: insecure].
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Any other key of the configuration, such as limits.connections_max=100. May be given again.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<KeyValue>,
}

impl ConfigArgs {
    /// What the flags say, by key. A flag of its own stands above --set.
    pub(crate) fn overrides(&self) -> Vec<Override> {
        let mut all: Vec<Override> = self
            .set
            .iter()
            .map(|pair| Override {
                path: pair.key.clone(),
                text: pair.value.clone(),
                flag: "--set".to_owned(),
            })
            .collect();
        let mut add = |path: &str, text: Option<&str>| {
            if let Some(text) = text {
                let flag = format!("--{}", path.replace('_', "-"));
                all.push(Override { path: path.to_owned(), text: text.to_owned(), flag });
            }
        };
        add("data", self.data.as_deref());
        add("native", self.native.as_deref());
        add("kafka", self.kafka.as_deref());
        add("http", self.http.as_deref());
        add("peer", self.peer.as_deref());
        add("form", self.form.as_deref());
        add("join", self.join.as_deref());
        add("rack", self.rack.as_deref());
        add("node", self.node.as_deref());
        add("peer_secret_file", self.peer_secret_file.as_deref());
        add("auto_create_topics", self.auto_create_topics.as_deref());
        add("default_partitions", self.default_partitions.as_deref());
        add("cores", self.cores.as_deref());
        add("shards", self.shards.as_deref());
        add("host", self.host.as_deref());
        add("durable_write", self.durable_write.as_deref());
        add("log_level", self.log_level.as_deref());
        add("log_format", self.log_format.as_deref());
        add("require_existing", self.require_existing.then_some("true"));
        add("insecure", self.insecure.then_some("true"));
        all
    }
}

/// `flumen start`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Runs until SIGTERM or SIGINT, then stops cleanly.

Examples:
  flumen start --data ./data
  flumen start --config /etc/flumen/flumen.toml
  flumen start --data ./data --http 127.0.0.1:9645
  flumen start --data ./data --peer 10.0.0.1:9300 --form 1=10.0.0.1:9300,2=10.0.0.2:9300,3=10.0.0.3:9300 \
      --peer-secret-file /etc/flumen/secret --native 10.0.0.1:9644 --kafka 10.0.0.1:9092 --insecure
  flumen start --data ./two --peer 127.0.0.1:9301 --join 127.0.0.1:9300 --native 127.0.0.1:9654 --kafka off
  flumen start --data ./data --cores 0-1 --set limits.connections_max=100")]
pub(crate) struct StartArgs {
    /// The configuration.
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// `flumen quickstart`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Starts a small node on 127.0.0.1 in a new directory, publishes a log of this machine line by line until the figures
mean something, lets three subscribers read all of it and compare it with the file, and prints what it cost beside
what this machine can do at best. Ends with 0 only if every line came back. The data stays.

Examples:
  flumen quickstart
  flumen quickstart access.log --data ./data --stay")]
pub(crate) struct QuickstartArgs {
    /// A file whose lines are published; without one, a log of this machine that holds nothing of its users.
    #[arg(value_name = "FILE", value_parser = existing_path())]
    pub(crate) file: Option<PathBuf>,
    /// The data directory; without one, a new one here.
    #[arg(long, value_name = "DIR", value_parser = path)]
    pub(crate) data: Option<PathBuf>,
    /// Where the node listens, or its port alone; without it 9644, or any that is free.
    #[arg(long, visible_alias = "port", value_name = "ADDR", value_parser = address)]
    pub(crate) native: Option<SocketAddr>,
    /// Keep the node running afterwards, to try the other verbs.
    #[arg(long)]
    pub(crate) stay: bool,
    /// Publish so many lines; without it at least 200,000, and until the journal has gone round twice.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) lines: Option<u64>,
}

/// `flumen config`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Prints a complete TOML file. Nothing is started or written. Takes the flags of `flumen start`.

Examples:
  flumen config
  flumen config --config /etc/flumen/flumen.toml
  flumen config --sample > flumen.toml")]
pub(crate) struct ShowConfigArgs {
    /// The configuration.
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Print a file to start from, with every key explained and switched off.
    #[arg(long)]
    pub(crate) sample: bool,
}

/// `flumen backup`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Copies topics, records, queues and positions of a running node, or of a whole cluster. The same command again copies only
what is new, and deletes what is gone. `flumen start --data DIR` starts a node from it, which is alone.

Examples:
  flumen backup /backup/flumen
  flumen backup /backup/flumen --rate 200MB --server node1,node2")]
pub(crate) struct BackupArgs {
    /// An empty directory, or an earlier backup of the same node.
    #[arg(value_name = "DIR", value_parser = path)]
    pub(crate) directory: PathBuf,
    /// The most bytes a second.
    #[arg(long, value_name = "BYTES", default_value = "32MiB", value_parser = rate)]
    pub(crate) rate: u64,
}

/// `flumen check`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Reads everything and changes nothing; the node must be stopped. Exit codes: 0 whole, 65 acked data is damaged, or a
backup is not complete.

Examples:
  flumen check /var/lib/flumen")]
pub(crate) struct CheckArgs {
    /// The data directory.
    #[arg(value_name = "DIR", value_parser = existing_path())]
    pub(crate) directory: PathBuf,
}

/// `flumen repair`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Gives up the damaged records of the partitions named, and of no other, so that the rest is served again. What is
lost stays lost: look for another copy first. The node must be stopped.

Examples:
  flumen check /var/lib/flumen
  flumen repair /var/lib/flumen --accept-loss orders/0")]
pub(crate) struct RepairArgs {
    /// The data directory.
    #[arg(value_name = "DIR", value_parser = existing_path())]
    pub(crate) directory: PathBuf,
    /// A partition whose damaged records are given up. May be given again.
    #[arg(long, value_name = "TOPIC/PARTITION", required = true)]
    pub(crate) accept_loss: Vec<TopicPartition>,
}

/// `flumen finalize`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
A directory of an earlier version keeps its format, so that there is a way back: each record is written twice. After this,
long runs of records go to the disk once, as in a new directory, and earlier versions refuse it. Nothing stored is rewritten.
The node must be stopped; `flumen cluster finalize` does the same for all nodes of a running cluster.

Examples:
  flumen finalize /var/lib/flumen")]
pub(crate) struct FinalizeArgs {
    /// The data directory.
    #[arg(value_name = "DIR", value_parser = existing_path())]
    pub(crate) directory: PathBuf,
}
