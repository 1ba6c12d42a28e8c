//! The one table of configuration keys: name, kind of value, meaning, and where the value is kept. The file's
//! reader, the flags, `flumen config`, the sample file and the documentation all come from it. Defaults are those
//! of [`Config::default`].

use super::cluster::{InitialCluster, Join, NodeNumber, Rack};
use super::units::{
    Address, AddressOrOff, Addresses, AdvertisedList, AdvertisedOrAuto, CoreList, Count, Directory, Duration,
    Filter, Micros, OneOf, PathOrAuto, Shards, Size, Switch, ValueType,
};
use crate::config::Config;
use flumen_model::node::topic::{SETTINGS, Setting};

/// Settings of a topic whose defaults have keys of their own, so that there is one place for each.
const NODE_LEVEL_TOPIC_SETTINGS: [&str; 2] = ["segment.bytes", "max.message.bytes"];

/// One key.
pub(crate) struct Key {
    /// The table that it stands in; empty for the top.
    pub(crate) table: &'static str,
    /// Its name there.
    pub(crate) name: &'static str,
    /// What to write.
    pub(crate) kind: &'static str,
    /// What it does and why it is as it is.
    pub(crate) meaning: &'static str,
    storage: Storage,
}

enum Storage {
    Own { set: fn(&mut Config, &str) -> Result<(), String>, literal: fn(&Config) -> String },
    Topic(&'static Setting),
}

impl Key {
    /// The name with its table: `limits.connections_max`.
    pub(crate) fn path(&self) -> String {
        if self.table.is_empty() { self.name.to_owned() } else { format!("{}.{}", self.table, self.name) }
    }

    /// Takes a value from text, or says what would be right.
    pub(crate) fn set(&self, config: &mut Config, text: &str) -> Result<(), String> {
        match self.storage {
            Storage::Own { set, .. } => set(config, text),
            Storage::Topic(setting) => {
                let text = to_plain_number(setting.key, text);
                // The model's sentence begins with the name of the setting, which the caller says already.
                config.topic.set(setting.key, &text).map_err(|error| {
                    error
                        .message
                        .strip_prefix(setting.key)
                        .map_or(error.message.clone(), |m| m.trim().to_owned())
                })
            }
        }
    }

    /// The value that holds, as a TOML literal.
    pub(crate) fn literal(&self, config: &Config) -> String {
        match self.storage {
            Storage::Own { literal, .. } => literal(config),
            Storage::Topic(setting) => {
                let effective = config.topic.effective(&config.limits);
                let value = effective.into_iter().find(|have| have.key == setting.key);
                let value = value.expect("every setting has an effective value").value;
                if value.parse::<i64>().is_ok() { value } else { super::units::quoted(&value) }
            }
        }
    }
}

/// The value of a topic's setting as topics take it. They carry their unit in their name and take plain numbers; from a
/// person `7d` and `1GiB` are fine too.
pub(crate) fn to_plain_number(key: &str, text: &str) -> String {
    let number = if key.ends_with(".ms") {
        flumen_model::units::millis(text)
    } else if key.ends_with(".bytes") {
        flumen_model::units::bytes(text)
    } else {
        None
    };
    number.map_or_else(|| text.to_owned(), |number| number.to_string())
}

macro_rules! key {
    ($table:literal $name:literal, $kind:ident, $($field:ident).+, $meaning:literal) => {
        Key {
            table: $table,
            name: $name,
            kind: kind_name(|config: &Config| &config.$($field).+, |_: $kind| {}),
            meaning: $meaning,
            storage: Storage::Own {
                set: |config, text| {
                    config.$($field).+ = $kind::parse(text)?;
                    Ok(())
                },
                literal: |config| $kind::literal(&config.$($field).+),
            },
        }
    };
}

/// The name of kind `K` for the field's own type, which the compiler finds out from the two closures.
fn kind_name<T, K: ValueType<T>>(_field: fn(&Config) -> &T, _kind: fn(K)) -> &'static str {
    K::NAME
}

/// All keys, in the order of the sample file.
pub(crate) fn keys() -> Vec<Key> {
    let mut keys = node();
    keys.extend(machine());
    keys.extend(topic());
    keys.extend(limits());
    keys
}

fn node() -> Vec<Key> {
    vec![
        key!("" "data", Directory, data,
            "The data directory. An empty or missing one is formatted at the first start."),
        key!("" "require_existing", Switch, require_existing,
            "Refuse to start on an empty or missing data directory, since a mount that is missing looks like one. \
             Set it after the first start."),
        key!("" "native", Address, native,
            "Where the native protocol listens."),
        key!("" "kafka", Addresses, kafka,
            "Where Kafka's clients are served, on one address or a list of them; port 0 takes a free one, off serves \
             none."),
        key!("" "http", AddressOrOff, http,
            "Where metrics for Prometheus (/metrics) and health (/healthz, /readyz) are served over HTTP, such as \
             \"127.0.0.1:9645\"; port 0 takes a free one, off serves none."),
        key!("" "kafka_advertised", AdvertisedList, kafka_advertised,
            "The host that Kafka's clients are told to connect to, with a port where it differs from here, such as \
             \"logs.example.net\" or \"10.0.0.1:19092\"; auto tells the address that is listened on. With several \
             addresses a list in their order: each client is told that of the one it came through."),
        key!("" "native_advertised", AdvertisedOrAuto, native_advertised,
            "The host, and perhaps the port, that clients of the native protocol are told by the other nodes of a cluster; \
             auto tells the address that is listened on."),
        key!("" "peer", AddressOrOff, peer,
            "Where the other nodes of a cluster are listened to, such as \"10.0.0.1:9300\"; off is a node that is alone. \
             Nothing is encrypted there: keep it in a network of your own."),
        key!("" "form", InitialCluster, form,
            "The three nodes that form a cluster, each with its number and the address of its peer key, such as \
             \"1=node1:9300,2=node2:9300,3=node3:9300\": the same on all of them, and at every start. Their data \
             directories belong to the cluster from then on."),
        key!("" "join", Join, join,
            "The peer addresses of some nodes of a running cluster, which an empty data directory becomes a node of. With \
             neither form nor join, a node with a peer address begins a cluster, with all that it has, for others to join."),
        key!("" "node", NodeNumber, node,
            "This node's number; auto is the one that form has for the address of peer, or else the next free one."),
        key!("" "rack", Rack, rack,
            "What this node fails together with, such as a rack or a zone: a partition's replicas go to different ones."),
        key!("" "default_replicas", Count, limits.default_replicas,
            "Replicas of a topic whose creator does not say how many. 3 is one on each node up to three, and grows with the \
             cluster; 1 stays 1. Give this and the next two keys the same value on all nodes."),
        key!("" "replace_after_ms", Duration, limits.replace_after_ms,
            "The replicas of a node that has been away for so long are made anew on others, where there are any; 0 never."),
        key!("" "auto_balance", Switch, limits.auto_balance,
            "Whether a node that joins, or comes back emptied, takes its share without `flumen cluster balance`."),
        key!("" "peer_secret_file", PathOrAuto, peer_secret_file,
            "A file with the secret that all nodes of a cluster share, of 16 bytes or more; auto is none, and then peers are \
             listened to on loopback addresses alone."),
        key!("" "peer_advertised", AdvertisedOrAuto, peer_advertised,
            "Where the other nodes reach this one, when that is not what form says."),
        key!("" "broker_per_core", Switch, broker_per_core,
            "Shows each core to Kafka's clients as a broker of its own, on ports that follow each other, so that they \
             reach the owning core without a hop."),
        key!("" "auto_create_topics", Switch, auto_create_topics,
            "Creates a topic when a Kafka client asks for one that is not there."),
        key!("" "default_partitions", Count, limits.default_partitions,
            "Partitions of a topic whose creator does not say how many."),
        key!("" "insecure", Switch, insecure,
            "Allow listening on an address that other machines reach. There is neither encryption nor \
             authentication yet, so only do so in a network of your own."),
    ]
}

fn machine() -> Vec<Key> {
    vec![
        key!("" "cores", CoreList, cores,
            "The processors that run the shards, such as [2, 3] or \"0-3,6\"; auto takes those that this process \
             may use, and no more than its control group gives it time for."),
        key!("" "shards", Shards, shards,
            "Shards of a new data directory, which never change afterwards; auto makes one for each core, up to 8."),
        key!("" "spin_us", Micros, spin_us,
            "How long an idle core spins before it sleeps. Spinning saves a wake-up of 10 to 40 us and costs \
             power; at most 100, since a core that spins for ever starves the kernel's work for its own acks."),
        key!("" "host", OneOf, host,
            "What drives disk and network: ring is our own host on io_uring, for Linux 5.19 and newer; glommio the \
             host for older kernels; plain the one for where io_uring is forbidden, as in most containers; auto takes \
             the first of them that can run."),
        key!("" "durable_write", OneOf, durable_write,
            "How a write is made durable: dsync is one operation (O_DSYNC), flush is a write and an fdatasync; \
             auto takes what `flumen tune probe` found faster here, else dsync. Both are equally safe."),
        key!("" "profile", PathOrAuto, profile,
            "The device profile that `flumen tune probe` wrote; auto is device-profile.toml in the data directory."),
        key!("" "journal_bytes", Size, limits.journal_bytes,
            "The journal of a shard, written at the first start. Recovery reads at most this much: 1 GiB takes \
             about a second. Unless it is set, all journals take a quarter of the free disk at most, and 4 GiB where shards \
             is auto."),
        key!("" "cache_bytes", Size, limits.cache_bytes,
            "Memory of a shard for the newest records, which readers near the end are served from. Unless it is set, \
             all shards take a quarter of the memory at most."),
        key!("" "segment_bytes", Size, limits.segment_bytes,
            "A segment is closed at this size unless the topic says otherwise; whole segments are what retention \
             deletes."),
        key!("" "log_level", Filter, log_level,
            "What the log shows: error, warn, info, debug or trace, for all or by part, as in \
             info,flumen_log=debug."),
        key!("" "log_format", OneOf, log_format,
            "One line an event on standard error, for people (text) or for programs (json)."),
    ]
}

fn topic() -> impl Iterator<Item = Key> {
    // Which topics are queues is never the node's to say.
    let here = |setting: &&Setting| {
        setting.has_effect
            && !NODE_LEVEL_TOPIC_SETTINGS.contains(&setting.key)
            && !setting.key.starts_with("queue")
    };
    SETTINGS.iter().filter(here).map(|setting| Key {
        table: "topic",
        name: setting.key,
        kind: topic_kind(setting.key),
        meaning: setting.about,
        storage: Storage::Topic(setting),
    })
}

fn topic_kind(key: &str) -> &'static str {
    if key.ends_with(".ms") {
        "duration or milliseconds"
    } else if key.ends_with(".bytes") {
        "size or bytes"
    } else {
        "word"
    }
}

fn limits() -> Vec<Key> {
    vec![
        key!("limits" "partitions_per_shard_max", Count, limits.partitions_per_shard_max,
            "Partitions of one shard; each may cost 16 KiB of memory."),
        key!("limits" "connections_max", Count, limits.connections_max,
            "Connections of the node; further ones are refused. Unless it is set, no more than there are descriptors \
             for (ulimit -n)."),
        key!("limits" "requests_in_flight_per_connection_max", Count, limits.requests_in_flight_per_connection_max,
            "Requests of one connection that wait for their reply; beyond it the connection is not read."),
        key!("limits" "subscriptions_max", Count, limits.consumer_groups_max,
            "Named subscriptions of the node."),
        key!("limits" "group_first_delay_ms", Duration, limits.group_initial_rebalance_delay_ms,
            "How long an empty consumer group waits for more members before it shares partitions out; Kafka's \
             group.initial.rebalance.delay.ms."),
        key!("limits" "group_session_ms_min", Duration, limits.group_session_ms_min,
            "The shortest session that a member of a consumer group may ask for; Kafka's \
             group.min.session.timeout.ms."),
        key!("limits" "group_session_ms_max", Duration, limits.group_session_ms_max,
            "The longest one; Kafka's group.max.session.timeout.ms."),
        key!("limits" "offsets_retention_ms", Duration, limits.group_retention_ms,
            "What a consumer group has committed is kept for this long after its last member went, or after its last \
             commit when it never had members; Kafka's offsets.retention.minutes."),
        key!("limits" "retention_grace_ms", Duration, limits.retention_grace_ms,
            "Deletion by age spares a record for this long after its append, or for retention.ms if that is shorter, so that \
             consumers get records with old timestamps. A restart begins the period again. Deletion by size does not wait."),
        key!("limits" "write_once_bytes_min", Size, limits.journal_bypass_bytes_min,
            "Batches of one partition that come together go straight to their segment from this size on, and not through the \
             journal: half the writing, for one more flush before their ack. 0 never; a new directory then has the first format."),
        key!("limits" "spare_bytes_max", Size, limits.recycled_segments_bytes_max,
            "Files of expired segments that a shard keeps for 20 seconds, to write such batches into; none while space is short."),
        key!("limits" "fill_bytes_per_second", Size, limits.catch_up_bytes_per_second,
            "What a shard fetches in a second for replicas that move in, or were away. More is sooner done, and felt by producers."),
        key!("limits" "moving_bytes_max", Size, limits.reassignment_bytes_max,
            "The cluster begins no further move to a node while those under way have so much to copy there."),
        key!("limits" "scrub_every_ms", Duration, limits.scrub_interval_ms,
            "So often a node of a cluster reads all that it has stored, at 4 MiB/s a shard, and fetches what has rotted from \
             the others; 0 never."),
        key!("limits" "producers_per_partition_max", Count, limits.producers_per_partition_max,
            "Idempotent producers remembered by a partition; the least recently used is forgotten beyond it."),
        key!("limits" "batch_bytes_max", Size, limits.batch_bytes_max,
            "The largest record batch unless the topic says otherwise; never over 16 MiB."),
        key!("limits" "open_segments_max", Count, limits.open_segments_max,
            "Open segment files of a shard; the least recently used is closed beyond it. Unless it is set, no more than \
             there are descriptors for."),
        key!("limits" "idle_ms_max", Duration, limits.idle_ms_max,
            "A connection without a byte for this long is closed."),
        key!("limits" "handshake_ms_max", Duration, limits.handshake_ms_max,
            "A connection must finish its handshake in this time."),
        key!("limits" "disk_warn_bytes", Size, limits.disk_warn_bytes,
            "With less free space than this a warning is logged. Unless they are set, this and the next two are lower \
             on a disk below 64 GiB."),
        key!("limits" "disk_refuse_bytes", Size, limits.disk_refuse_bytes,
            "With less free space than this users' records are refused; reading and deleting go on."),
        key!("limits" "disk_reserve_bytes", Size, limits.disk_reserve_bytes,
            "Space kept in a file of each shard and given back when the disk is full, so that acked records get to their \
             segments and deleting can finish; users' records are refused until it is whole again."),
    ]
}

/// The key whose name is most like `path`; also by its last part alone, for a key in the wrong table.
pub(crate) fn nearest<'a>(keys: &'a [Key], path: &str) -> Option<&'a Key> {
    let similarity = |key: &Key| {
        let own = strsim::jaro_winkler(&key.path(), path);
        let last = path.rsplit_once('.').map_or(path, |(_, last)| last);
        own.max(strsim::jaro_winkler(key.name, last) - 0.01)
    };
    let best = keys.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)))?;
    (similarity(best) >= SIMILARITY_MIN).then_some(best)
}

/// Below this a suggestion is noise.
const SIMILARITY_MIN: f64 = 0.75;
