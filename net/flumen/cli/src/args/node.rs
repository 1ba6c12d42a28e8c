//! Arguments of the subcommands that run on a node's own machine: start, quickstart, config, backup, check,
//! repair, finalize, expand.

use super::values::{KeyValue, TopicPartition, existing_path, rate};
use clap::Args;
use flumen_config::units::{address, path};
use flumen_config::{Override, PATH_SEPARATOR, unquoted};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The configuration file, and the flags that override it.
#[derive(Args, Clone, Debug, Default)]
pub struct ConfigArgs {
    /// The configuration file. Without one, the defaults apply.
    #[arg(long, value_name = "FILE", value_parser = existing_path())]
    pub config: Option<PathBuf>,
    /// The data directory. Repeat it for several drives [key: data].
    #[arg(long, value_name = "DIR")]
    pub data: Vec<String>,
    /// Listen address for the native protocol [key: native].
    #[arg(long, value_name = "ADDR")]
    pub native: Option<String>,
    /// Listen address for Kafka clients, or off [key: kafka].
    #[arg(long, value_name = "ADDR")]
    pub kafka: Option<String>,
    /// Listen address for metrics, health checks and the web console over HTTP, or off [key: http].
    #[arg(long, value_name = "ADDR")]
    pub http: Option<String>,
    /// Serve the web console on --http even without security on a network address, or not at all with off
    /// [key: console].
    #[arg(long, value_name = "WHEN", num_args = 0..=1, default_missing_value = "on")]
    pub console: Option<String>,
    /// Listen address for the other nodes of a cluster [key: peer].
    #[arg(long, value_name = "ADDR")]
    pub peer: Option<String>,
    /// The initial cluster members, such as 1=node1:9300,2=node2:9300,3=node3:9300 [key: initial_cluster].
    #[arg(long, value_name = "N=ADDR,...")]
    pub initial_cluster: Option<String>,
    /// Join a running cluster: the comma-separated --peer addresses of one or more of its nodes [key: join].
    #[arg(long, value_name = "ADDR")]
    pub join: Option<String>,
    /// This node's rack or zone. The replicas of a partition are placed in different racks [key: rack].
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,
    /// This node's id [default: from --initial-cluster, otherwise the next free id] [key: node].
    // The global --server already has the clap id `node`.
    #[arg(id = "node_number", long = "node", value_name = "N")]
    pub node: Option<String>,
    /// This node's folder from `flumen security init`: enables TLS, logins and ACLs [key: security].
    #[arg(long, value_name = "FOLDER")]
    pub security: Option<String>,
    /// The file that holds the cluster's shared secret, for peers without TLS [key: peer_secret_file].
    #[arg(long, value_name = "FILE")]
    pub peer_secret_file: Option<String>,
    /// Create a topic when a Kafka client requests one that does not exist [key: auto_create_topics].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub auto_create_topics: Option<String>,
    /// Default number of partitions for new topics [key: default_partitions].
    #[arg(long, value_name = "N")]
    pub default_partitions: Option<String>,
    /// The CPUs that run the shards, such as 0-3,6, or auto [key: cores].
    #[arg(long, value_name = "LIST")]
    pub cores: Option<String>,
    /// Number of shards of a new or expanded node, or auto [key: shards].
    #[arg(long, value_name = "N")]
    pub shards: Option<String>,
    /// The I/O backend for disk and network: auto, ring, glommio or plain [key: io_backend].
    #[arg(long, value_name = "BACKEND")]
    pub io_backend: Option<String>,
    /// How writes are made durable: auto, dsync or flush [key: durable_write].
    #[arg(long, value_name = "HOW")]
    pub durable_write: Option<String>,
    /// The log level: error, warn, info, debug or trace [key: log_level].
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// The log format: text or json [key: log_format].
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Refuse to start on an empty or missing data directory [key: require_existing].
    #[arg(long)]
    pub require_existing: bool,
    /// Allow listening on non-loopback addresses, without encryption or authentication [key: insecure].
    #[arg(long)]
    pub insecure: bool,
    /// Set any configuration key, such as limits.connections_max=100. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<KeyValue>,
}

impl ConfigArgs {
    /// The settings given by flags, in the order in which they apply. A dedicated flag overrides --set.
    pub fn overrides(&self) -> Vec<Override> {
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
        let data = Vec::from_iter(self.data.iter().map(|path| unquoted(path))).join(PATH_SEPARATOR);
        add("data", (!self.data.is_empty()).then_some(&data));
        add("native", self.native.as_deref());
        add("kafka", self.kafka.as_deref());
        add("http", self.http.as_deref());
        add("console", self.console.as_deref());
        add("peer", self.peer.as_deref());
        add("initial_cluster", self.initial_cluster.as_deref());
        add("join", self.join.as_deref());
        add("rack", self.rack.as_deref());
        add("node", self.node.as_deref());
        add("security", self.security.as_deref());
        add("peer_secret_file", self.peer_secret_file.as_deref());
        add("auto_create_topics", self.auto_create_topics.as_deref());
        add("default_partitions", self.default_partitions.as_deref());
        add("cores", self.cores.as_deref());
        add("shards", self.shards.as_deref());
        add("io_backend", self.io_backend.as_deref());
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
Runs until SIGTERM or SIGINT, then shuts down cleanly. SIGHUP reloads the live settings and the certificates.

Examples:
  flumen start --data ./data
  flumen start --config /etc/flumen/flumen.toml
  flumen start --data ./data --http 127.0.0.1:9645
  flumen start --data ./data --peer 10.0.0.1:9300 --initial-cluster 1=10.0.0.1:9300,2=10.0.0.2:9300,3=10.0.0.3:9300 \
      --security /etc/flumen/security --native 10.0.0.1:9644 --kafka 10.0.0.1:9092
  flumen start --data ./two --peer 127.0.0.1:9301 --join 127.0.0.1:9300 --native 127.0.0.1:9654 --kafka off
  flumen start --data ./data --cores 0-1 --set limits.connections_max=100")]
pub struct StartArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Let an empty directory replace a lost node that has the only replica of a partition, or that had another
    /// address. Discards those records. Use it for one start only.
    #[arg(long)]
    pub accept_loss: bool,
}

/// `flumen quickstart`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Starts a small node on 127.0.0.1 in a new directory, and produces a system log to it, one record per line, repeating the
file until there is enough to measure. Three consumers read all records and compare them with the file. Prints latency and
throughput beside this machine's baseline. Exits with 0 only if every line was read back. The data directory is kept.

Examples:
  flumen quickstart
  flumen quickstart access.log --data ./data --keep-running")]
pub struct QuickstartArgs {
    /// The file whose lines are produced [default: a system log that contains no user data].
    #[arg(value_name = "FILE", value_parser = existing_path())]
    pub file: Option<PathBuf>,
    /// The data directory [default: a new one in the current directory].
    #[arg(long, value_name = "DIR", value_parser = path)]
    pub data: Option<PathBuf>,
    /// The node's listen address or port [default: 9644, or a free port if that is in use].
    #[arg(long, visible_alias = "port", value_name = "ADDR", value_parser = address)]
    pub native: Option<SocketAddr>,
    /// Keep the node running afterwards, to try other subcommands.
    #[arg(long)]
    pub keep_running: bool,
    /// Number of lines to produce [default: at least 200,000, and until the journal has wrapped around
    /// twice; 200,000 in an unoptimized build].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub lines: Option<u64>,
}

/// `flumen config`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Prints a complete TOML file, without starting or writing anything. Accepts the flags of `flumen start`.

Examples:
  flumen config
  flumen config --config /etc/flumen/flumen.toml
  flumen config --sample > flumen.toml")]
#[command(args_conflicts_with_subcommands = true)]
pub struct ShowConfigArgs {
    /// A subcommand for a running cluster.
    #[command(subcommand)]
    pub command: Option<super::operations::ConfigCommand>,
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Print a sample file in which every key is documented and commented out.
    #[arg(long)]
    pub sample: bool,
}

/// `flumen backup`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Copies the topics, records, queues and committed offsets of a running node or cluster. Repeating the command copies only
new data, and removes deleted records. It keeps a deleted topic until you pass --prune. `flumen start --data DIR` restores
the backup as a standalone node.

Examples:
  flumen backup /backup/flumen
  flumen backup /backup/flumen --rate 200MB --server node1,node2")]
pub struct BackupArgs {
    /// An empty directory, or an earlier backup of the same node.
    #[arg(value_name = "DIR", value_parser = path)]
    pub directory: PathBuf,
    /// Rate limit, in bytes per second.
    #[arg(long, value_name = "BYTES", default_value = "32MiB", value_parser = rate)]
    pub rate: u64,
    /// Leave out the records of tiered topics that are only in the object store.
    #[arg(long)]
    pub local_only: bool,
    /// Delete the backup's copies of the topics that the source has deleted.
    #[arg(long)]
    pub prune: bool,
}

/// `flumen check`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Reads all data and changes nothing. The node must be stopped. Exits with 0 if the data is intact, and with 65 if
acknowledged data is corrupt or a backup is incomplete.

Examples:
  flumen check /var/lib/flumen")]
pub struct CheckArgs {
    /// The node's data directories, in their configured order.
    #[arg(value_name = "DIR", required = true, value_parser = existing_path())]
    pub directories: Vec<PathBuf>,
}

/// `flumen repair`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Discards the corrupt records of the named partitions only, so that their other records can be served again. Irreversible:
look for another copy of the data first. The node must be stopped. Transactions may lose some of their records, and if an
abort marker is lost, the records of its transaction pass as committed.

Examples:
  flumen check /var/lib/flumen
  flumen repair /var/lib/flumen --accept-loss orders/0")]
pub struct RepairArgs {
    /// The node's data directories, in their configured order.
    #[arg(value_name = "DIR", required = true, value_parser = existing_path())]
    pub directories: Vec<PathBuf>,
    /// A partition whose corrupt records are discarded. Can be repeated.
    #[arg(long, value_name = "TOPIC/PARTITION", required = true)]
    pub accept_loss: Vec<TopicPartition>,
}

/// `flumen finalize`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
An upgraded node writes only what the previous release can read, so that you can downgrade. After this command, it
works like a new node, and earlier releases refuse to open its directory. No stored data is rewritten. The node must be
stopped. For a node that was started with --peer, run `flumen cluster finalize` instead.

Examples:
  flumen finalize /var/lib/flumen")]
pub struct FinalizeArgs {
    /// The node's first data directory.
    #[arg(value_name = "DIR", value_parser = existing_path())]
    pub directory: PathBuf,
}

/// `flumen expand`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Takes the configuration of `flumen start`, with a higher --shards, or with new directories at the end of the list. Without
--shards, the shard count grows in proportion to the directories. The node must be stopped. In a cluster, partitions move to
the new shards after the next start. Irreversible: shards cannot be removed.

Examples:
  flumen expand --data /var/lib/flumen --shards 16
  flumen expand --data /mnt/nvme0/flumen --data /mnt/nvme1/flumen
  flumen expand --config /etc/flumen/flumen.toml")]
pub struct ExpandArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
}
