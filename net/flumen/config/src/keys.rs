//! The table of configuration keys: each key's name, value type, description and field. The file reader, the
//! flags, `flumen config`, the sample file and the settings reference all use it. The defaults are those of
//! [`Config::default`].

use super::cluster::{InitialCluster, Join, NodeNumber, Rack};
use super::listener_security::ByListener;
use super::schema_registry::{RegistryUser, UrlOrOff};
use super::security::{LocationOrOff, LoginMethods, MappingRules, PathOrOff, Text};
use super::units::{
    Address, AddressCounts, AddressOrOff, Addresses, AdvertisedList, AdvertisedOrAuto, CoreList, Count,
    Directories, Duration, Filter, Folders, Micros, OneOf, PathOrAuto, Shards, Size, Switch, ValueType,
};
use crate::Config;
use flumen_model::node::racks::LEADER_RACKS;
use flumen_model::node::topic::{
    CLEANUP_POLICY, COMPACTION_KEYS, REPLICATED_MEMORY, SETTINGS, Setting, SettingType, TIERING_KEYS,
    includes_compact,
};
use flumen_model::node::topic::{QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE};

/// Topic settings that are left out of `[topic]` because a node-level key already sets their default.
const NODE_LEVEL_TOPIC_SETTINGS: [&str; 2] = ["segment.bytes", "max.message.bytes"];

/// The name of a key, and its former name. That one is never printed, and is accepted because `flumen config`
/// wrote it into files up to release 0.1.4.
const RENAMED: [(&str, &str); 9] = [
    ("io_backend", "host"),
    ("initial_cluster", "form"),
    ("catch_up_bytes_per_second", "fill_bytes_per_second"),
    ("journal_bypass_bytes_min", "write_once_bytes_min"),
    ("recycled_segments_bytes_max", "spare_bytes_max"),
    ("reassignment_bytes_max", "moving_bytes_max"),
    ("scrub_interval_ms", "scrub_every_ms"),
    ("group_initial_rebalance_delay_ms", "group_first_delay_ms"),
    ("consumer_groups_max", "subscriptions_max"),
];

/// A configuration key.
pub(crate) struct Key {
    /// The TOML table that contains the key; empty for the top level.
    pub(crate) table: &'static str,
    /// The key's name within its table.
    pub(crate) name: &'static str,
    /// The value type, as shown to users.
    pub(crate) kind: &'static str,
    /// The description, as shown to users.
    pub(crate) meaning: &'static str,
    storage: Storage,
}

enum Storage {
    Own { set: fn(&mut Config, &str) -> Result<(), String>, literal: fn(&Config) -> String },
    Topic(&'static Setting),
}

impl Key {
    /// The dotted key, such as `limits.connections_max`.
    pub(crate) fn path(&self) -> String {
        self.path_of(self.name)
    }

    /// Whether `path` is the dotted key, under its name or its former one.
    pub(crate) fn is_named(&self, path: &str) -> bool {
        self.path() == path
            || RENAMED.iter().any(|(name, former)| *name == self.name && self.path_of(former) == path)
    }

    fn path_of(&self, name: &str) -> String {
        if self.table.is_empty() { name.to_owned() } else { format!("{}.{name}", self.table) }
    }

    /// Parses and stores a value. The error describes the expected form.
    pub(crate) fn set(&self, config: &mut Config, text: &str) -> Result<(), String> {
        match self.storage {
            Storage::Own { set, .. } => set(config, text),
            Storage::Topic(setting) if setting.key == CLEANUP_POLICY && includes_compact(text) => Err(
                "cannot include compact; set that on each topic, as in `flumen topic create NAME --compact`"
                    .to_owned(),
            ),
            Storage::Topic(setting) if setting.key == LEADER_RACKS => {
                match text.trim() {
                    "" => Ok(()),
                    _ => Err("must be equal on all nodes; run `flumen config set leader_racks=a,b` instead"
                        .to_owned()),
                }
            }
            Storage::Topic(setting) if [QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE].contains(&setting.key) => {
                match text.trim() {
                    "none" | "false" => Ok(()),
                    _ => Err("must be equal on all nodes; set it on each queue, with \
                              `flumen topic alter NAME --set`"
                        .to_owned()),
                }
            }
            Storage::Topic(_) if text.trim().eq_ignore_ascii_case(REPLICATED_MEMORY) => Err(format!(
                "cannot be {REPLICATED_MEMORY}; set that on each topic, with `--set \
                 durability={REPLICATED_MEMORY}`"
            )),
            Storage::Topic(setting) => {
                let text = to_plain_number(setting.key, text);
                // The model's message starts with the setting's name, which the caller also prints.
                config.topic.set(setting.key, &text).map_err(|error| {
                    error
                        .message
                        .strip_prefix(setting.key)
                        .map_or(error.message.clone(), |m| m.trim().to_owned())
                })
            }
        }
    }

    /// The effective value, as a TOML literal.
    pub(crate) fn literal(&self, config: &Config) -> String {
        match self.storage {
            Storage::Own { literal, .. } => literal(config),
            Storage::Topic(setting) => {
                let effective = config.topic.effective(&config.limits);
                let value = effective.into_iter().find(|candidate| candidate.key == setting.key);
                let value = value.expect("every setting has an effective value").value;
                if value.parse::<i64>().is_ok() { value } else { super::units::quoted(&value) }
            }
        }
    }
}

/// Converts a topic setting such as `7d` or `1GiB` to a plain number. Topic settings have their unit in their
/// name and accept only plain numbers.
pub fn to_plain_number(key: &str, text: &str) -> String {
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

/// The name of value type `K` for a field's type, which the compiler infers from the two closures.
fn kind_name<T, K: ValueType<T>>(_field: fn(&Config) -> &T, _kind: fn(K)) -> &'static str {
    K::NAME
}

/// All keys, in the order of the sample file.
pub(crate) fn keys() -> Vec<Key> {
    let mut keys = node();
    keys.extend(security());
    keys.extend(machine());
    keys.extend(topic());
    keys.extend(tiering());
    keys.extend(client_limits());
    keys.extend(limits());
    keys.extend(producer_and_fetch_limits());
    keys.extend(disk_limits());
    keys
}

fn node() -> Vec<Key> {
    vec![
        key!("" "data", Directories, data,
            "The data directory, or one for each drive, always in the same order. If all are empty or \
             missing, they are formatted at the first start. `flumen expand` adds more."),
        key!("" "require_existing", Switch, require_existing,
            "Refuse to start on an empty or missing data directory, which is what a missing mount \
             looks like. Set it after the first start."),
        key!("" "native", Address, native,
            "Listen address for the native protocol."),
        key!("" "kafka", Addresses, kafka,
            "Listen address for Kafka clients, or a list of addresses. Port 0 picks a free port; off \
             disables the Kafka protocol."),
        key!("" "http", AddressOrOff, http,
            "Listen address for Prometheus metrics (/metrics) and health checks (/healthz, /readyz) \
             over HTTP, such as \"127.0.0.1:9645\". Port 0 picks a free port; off disables HTTP."),
        key!("" "kafka_advertised", AdvertisedList, kafka_advertised,
            "The host, and optionally the port, advertised to Kafka clients, such as \
             \"logs.example.net\" or \"10.0.0.1:19092\" (Kafka's advertised.listeners). auto advertises \
             the listen address. With several listen addresses, give a list in the same order: a client \
             gets the entry of the listener that it connected to."),
        key!("" "native_advertised", AdvertisedOrAuto, native_advertised,
            "The host, and optionally the port, that the other nodes of a cluster advertise to native \
             clients for this node. auto advertises the listen address."),
        key!("" "peer", AddressOrOff, peer,
            "Listen address for the other nodes of a cluster, such as \"10.0.0.1:9300\". off runs a \
             standalone node. Without security, peer traffic is not encrypted."),
        key!("" "initial_cluster", InitialCluster, initial_cluster,
            "The ids and peer addresses of the three initial cluster members, such as \
             \"1=node1:9300,2=node2:9300,3=node3:9300\". Use the same value on all three, at every \
             start. Their data directories belong to the cluster from then on."),
        key!("" "join", Join, join,
            "The peer addresses of one or more nodes of a running cluster, which a node with an empty \
             data directory joins. With neither initial_cluster nor join, a node that has a peer \
             address creates a cluster from its existing data, which other nodes can join."),
        key!("" "node", NodeNumber, node,
            "This node's id. auto uses the id that initial_cluster gives the peer address, otherwise \
             the next free id."),
        key!("" "rack", Rack, rack,
            "This node's rack or zone. The replicas of a partition are placed in different racks."),
        key!("" "default_replicas", Count, limits.default_replicas,
            "Default replication factor for new topics. With 3, a topic has one replica per node, up \
             to three, and gains replicas as the cluster grows; with 1 it keeps one. \
             5 applies while the cluster has at least five nodes. Give this key and \
             the keys replace_after_ms and auto_balance the same value on all nodes."),
        key!("" "replace_after_ms", Duration, limits.replace_after_ms,
            "When a node has been offline for this long, its replicas are rebuilt on other nodes, if \
             any are available. 0 disables this."),
        key!("" "auto_balance", Switch, limits.auto_balance,
            "Reassign partitions automatically to a node that joins or returns with an empty disk, \
             without `flumen cluster balance`."),
        key!("" "peer_secret_file", PathOrAuto, peer_secret_file,
            "A file with the cluster's shared secret for peers without TLS, of at least 16 bytes. auto \
             means no secret, which restricts such peers to loopback addresses."),
        key!("" "mirror_credentials", PathOrAuto, mirror_credentials,
            "The folder in which `flumen mirror create --source-credentials NAME` finds NAME/client.toml. \
             auto is /etc/flumen/mirrors."),
        key!("" "peer_advertised", AdvertisedOrAuto, peer_advertised,
            "The address advertised to the other nodes, if it differs from the one in initial_cluster."),
        key!("" "broker_per_core", Switch, broker_per_core,
            "Present each core to Kafka clients as a separate broker, on consecutive ports, so that \
             requests reach the core that owns the partition directly."),
        key!("" "auto_create_topics", Switch, auto_create_topics,
            "Create a topic when a Kafka client requests one that does not exist."),
        key!("" "default_partitions", Count, limits.default_partitions,
            "Default number of partitions for new topics."),
        key!("" "insecure", Switch, insecure,
            "Allow listening on addresses that other machines can reach, without security. Any client \
             can then read and delete all data, so use it only on a trusted network."),
    ]
}

fn security() -> Vec<Key> {
    vec![
        key!("" "security", PathOrOff, security,
            "This node's folder from `flumen security init`. It enables TLS, logins and ACLs \
             on all ports. The certificates in it are reloaded when they change."),
        key!("" "initial_security_mode", OneOf, initial_security_mode,
            "The mode of an existing node or cluster that gets security for the first time. observe admits \
             all clients until `flumen security enforce`. With auto, a single node enforces; a member of a \
             larger cluster observes if it has insecure, and otherwise refuses to start."),
        key!("" "console", OneOf, console,
            "Whether the http address serves the web console, which shows records. auto serves it with \
             security, or if that address is loopback. With on and no security, every client that reaches \
             the port can read all records."),
        key!("" "console_hosts", Text, console_hosts,
            "Host names under which browsers reach the console, separated by commas. IP addresses, \
             localhost and the advertised hosts are always accepted."),
        key!("" "console_history", Switch, console_history,
            "Whether the console samples the cluster even without a visitor, so that its plots cover the 15 \
             minutes before the first visit. It then takes a sample every 5 to 60 seconds."),
        key!("" "schema_registry", UrlOrOff, schema_registry,
            "The URL of your schema registry, with which the console decodes Avro and Protobuf records."),
        key!("" "schema_registry_ca", PathOrAuto, schema_registry_ca,
            "A PEM file with the CA of the schema registry. auto trusts the system's CAs."),
        key!("" "schema_registry_user", RegistryUser, schema_registry_user,
            "The user or API key at the schema registry, for basic authentication."),
        key!("" "schema_registry_password_file", PathOrOff, schema_registry_password_file,
            "A file with the password of schema_registry_user. It is read for each request."),
        key!("" "login_methods", LoginMethods, login.methods,
            "The accepted logins, of certificate, SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER and \
             GSSAPI. HTTP accepts passwords if any password mechanism is listed."),
        key!("" "kafka_security", ByListener, kafka_security,
            "The protocol of each address in kafka, in the same order: PLAINTEXT, SSL, SASL_PLAINTEXT, \
             SASL_SSL or auto. With security, auto accepts both SSL and SASL_SSL. ACLs apply on all."),
        key!("" "kafka_login_methods", ByListener, kafka_login_methods,
            "The logins of each address in kafka, joined by +, as in [\"auto\", \"PLAIN+SCRAM-SHA-512\"]. \
             auto accepts those of login_methods, except PLAIN and OAUTHBEARER without TLS. An SSL \
             listener accepts clients without a certificate if it lists anonymous."),
        key!("" "tls_client_certificates", OneOf, login.client_certificates,
            "Whether clients present a certificate (Kafka's ssl.client.auth). With required, a password or a \
             token is accepted only together with one."),
        key!("" "tls_client_ca", PathOrAuto, tls_client_ca,
            "A PEM file with the CAs of client certificates, which is reloaded when it changes. auto uses \
             the CAs of the nodes, so every certificate from those can log in."),
        key!("" "tls_crl", PathOrOff, tls_crl,
            "A file with certificate revocation lists, which is reloaded when it changes. The node closes \
             the connections of revoked clients and nodes."),
        key!("" "tls_principal_source", OneOf, login.principal_source,
            "The name in a client certificate that identifies its user. uri takes the URI among its \
             alternative names, such as a SPIFFE id, and the subject if there is none."),
        key!("" "tls_principal_rules", MappingRules, login.principal_rules,
            "The rules that turn that name into a user name (Kafka's ssl.principal.mapping.rules). A \
             certificate that matches none is no login."),
        key!("" "tls_super_users", Text, login.super_users,
            "The certificates' names, separated by semicolons, that may log in if a rule maps them to a super \
             user. This promotes no user."),
        key!("" "session_lifetime_ms", Duration, session_lifetime_ms,
            "How long a SASL login lasts before the client must repeat it on its connection (Kafka's \
             connections.max.reauth.ms). 0 sets no limit. A login with a token also ends with the token."),
        key!("" "oauth_jwks", LocationOrOff, oauth_jwks,
            "The https URL or the file of the keys (JWKS) that sign OAuth tokens. It enables the SASL \
             mechanism OAUTHBEARER, and requires oauth_issuer and oauth_audience."),
        key!("" "oauth_issuer", Text, oauth_issuer,
            "The issuer (iss) that a token must name."),
        key!("" "oauth_audience", Text, oauth_audience,
            "The audiences (aud), separated by commas, of which a token must name one."),
        key!("" "oauth_principal_claim", Text, oauth_principal_claim,
            "The claim that holds a token's user name."),
        key!("" "oauth_principal_prefix", Text, oauth_principal_prefix,
            "Text before a token's user name, such as sso:. Without it, a token has the ACLs of the local user \
             with its name."),
        key!("" "oauth_super_users", Text, oauth_super_users,
            "The tokens' user names, without the prefix and separated by commas, that may log in if their user \
             is a super user. This promotes no user."),
        key!("" "oauth_groups_claim", Text, oauth_groups_claim,
            "The claim that lists a token's groups, for ACLs of the principal Group:NAME. Dots separate the \
             parts of a nested claim."),
        key!("" "oauth_ca", PathOrAuto, oauth_ca,
            "A PEM file with the CA of the server at oauth_jwks. auto trusts the system's CAs."),
        key!("" "kerberos_keytab", PathOrOff, kerberos_keytab,
            "The node's Kerberos keytab, which enables the SASL mechanism GSSAPI for Kafka clients. A \
             replaced file is in use at once."),
        key!("" "kerberos_service", Text, kerberos.service,
            "The service in the node's Kerberos principals (Kafka's sasl.kerberos.service.name)."),
        key!("" "kerberos_principal_rules", MappingRules, kerberos.rules,
            "How a Kerberos principal becomes a user name (Kafka's sasl.kerberos.principal.to.local.rules)."),
        key!("" "kerberos_super_users", Text, kerberos.super_users,
            "The Kerberos principals, with their realms and separated by commas, that may log in if their \
             user is a super user. This promotes no user."),
    ]
}

fn machine() -> Vec<Key> {
    vec![
        key!("" "cores", CoreList, cores,
            "The CPUs that run the shards, such as [2, 3] or \"0-3,6\". They may be CPUs of isolcpus. auto \
             chooses separate physical cores near the drives, among the CPUs that this process is allowed to \
             run on, and up to its cgroup's CPU quota."),
        key!("" "shards", Shards, shards,
            "Number of shards of a new node; `flumen expand` raises it later. auto creates one per core, \
             up to 8 per data directory, and fewer if `flumen tune probe` has found the drive slow."),
        key!("" "spin_us", Micros, spin_us,
            "How long an idle core spins before it sleeps. Spinning avoids 10 to 40 us of wake-up \
             latency and costs power. At most 100, because a core that keeps spinning starves the \
             kernel work that completes its writes."),
        key!("" "cpu_profile", OneOf, cpu_profile,
            "With balanced, an idle core sleeps after spin_us. With latency it keeps polling, except \
             during a durable write, and takes all of its CPU: set cores to CPUs that nothing else \
             uses. The glommio backend always uses balanced."),
        key!("" "io_backend", OneOf, io_backend,
            "The I/O backend for disk and network. ring is Flumen's own io_uring backend, for Linux \
             5.19 and newer; glommio supports older kernels; plain works where io_uring is not allowed, \
             as in most containers. auto picks the first of these that can run."),
        key!("" "durable_write", OneOf, durable_write,
            "How writes are made durable. dsync is one operation (O_DSYNC); flush is a write followed \
             by fdatasync. auto uses dsync on each drive that has FUA or no volatile cache, and flush on \
             the others, where a busy process can delay dsync. Both are equally safe."),
        key!("" "profile", PathOrAuto, profile,
            "The device profile written by `flumen tune probe`. auto is device-profile.toml in the \
             data directory."),
        key!("" "journal_bytes", Size, limits.journal_bytes,
            "Size of each shard's journal (write-ahead log), which is preallocated at the first start. \
             Recovery reads up to three times this much per shard, however much is stored, so a larger \
             journal means fewer checkpoints and a slower restart. If unset, all journals together use \
             at most a quarter of the free disk space, and at most 4 GiB when shards is auto."),
        key!("" "cache_bytes", Size, limits.cache_bytes,
            "Size of each shard's cache of recent records, which serves consumers near the end of the log. \
             If unset, all caches together grow to a fifth of the memory, or to a quarter on a small \
             machine."),
        key!("" "cache_prefault", Switch, limits.prefaults_cache,
            "Whether the caches take all their memory in the background after startup, so that later bursts \
             are cached whole at no extra CPU cost. For dedicated machines. The glommio backend still takes \
             it on demand."),
        key!("" "segment_bytes", Size, limits.segment_bytes,
            "Default size at which a segment is rolled (the topic setting segment.bytes). Retention \
             deletes whole segments."),
        key!("" "log_level", Filter, log_level,
            "The log level: error, warn, info, debug or trace. It can be set per crate or module, as \
             in info,flumen_log=debug."),
        key!("" "log_format", OneOf, log_format,
            "The format of the log on standard error, with one line per event: text or json."),
    ]
}

fn topic() -> impl Iterator<Item = Key> {
    // Queue and compaction settings have no node-level default: which records they remove must not depend on
    // the leader.
    let has_node_default = |setting: &&Setting| {
        setting.has_effect
            && !NODE_LEVEL_TOPIC_SETTINGS.contains(&setting.key)
            && !setting.key.starts_with("queue")
            && !COMPACTION_KEYS.contains(&setting.key)
            && !TIERING_KEYS.contains(&setting.key)
    };
    SETTINGS.iter().filter(has_node_default).map(|setting| Key {
        table: "topic",
        name: setting.key,
        kind: topic_kind(setting),
        meaning: setting.about,
        storage: Storage::Topic(setting),
    })
}

/// The value type of a topic setting, as shown to users.
pub(super) fn topic_kind(setting: &Setting) -> &'static str {
    match setting.setting_type() {
        _ if setting.key.ends_with(".ms") => "duration or milliseconds",
        _ if setting.key.ends_with(".bytes") => "size or bytes",
        SettingType::Int | SettingType::Long | SettingType::Double => "number",
        SettingType::Boolean => "true or false",
        SettingType::String | SettingType::List => "word",
    }
}

fn tiering() -> Vec<Key> {
    vec![
        key!("tiering" "credentials", OneOf, tiering_credentials,
            "The source of the S3 credentials. auto uses credentials_file or the AWS_* variables. Only \
             instance and container contact a cloud metadata service."),
        key!("tiering" "credentials_file", PathOrAuto, tiering_credentials_file,
            "A file with aws_access_key_id and aws_secret_access_key, which is reloaded when it changes. \
             auto uses the AWS_* variables."),
        key!("tiering" "folders", Folders, tiering_folders,
            "The folders of file:// stores, which `flumen service install` makes writable for the service."),
        key!("tiering" "object_bytes", Size, limits.tiering_object_bytes,
            "Size at which a partition uploads its new records. A node's uploads use twice this much \
             memory."),
        key!("tiering" "upload_ms", Duration, limits.tiering_upload_ms,
            "Age at which records are uploaded even if they fill no object. It bounds what a restore lacks."),
        key!("tiering" "read_cache_bytes", Size, limits.tiering_cache_bytes,
            "A node's memory for records that it downloads for consumers."),
    ]
}

fn client_limits() -> Vec<Key> {
    vec![
        key!("limits" "partitions_per_shard_max", Count, limits.partitions_per_shard_max,
            "Maximum number of partitions per shard."),
        key!("limits" "connections_max", Count, limits.connections_max,
            "Maximum number of client connections; further ones are refused. If unset, it is lowered \
             to fit the open file limit (ulimit -n)."),
        key!("limits" "connections_per_address_max", Count, limits.connections_per_address_max,
            "Maximum number of client connections from one IP address (Kafka's max.connections.per.ip). \
             The default is no limit, because clients behind NAT share an address."),
        key!("limits" "connections_per_address_overrides", AddressCounts,
            limits.connections_per_address_overrides,
            "The IP addresses that have another limit, such as \"10.0.0.7:200,[::1]:50\"."),
        key!("limits" "requests_in_flight_per_connection_max", Count,
            limits.requests_in_flight_per_connection_max,
            "Maximum number of in-flight requests per connection. At the limit, the node stops reading \
             from the connection."),
        key!("limits" "consumer_groups_max", Count, limits.consumer_groups_max,
            "Maximum number of consumer groups and named subscriptions."),
        key!("limits" "group_initial_rebalance_delay_ms", Duration, limits.group_initial_rebalance_delay_ms,
            "How long an empty consumer group waits for more members before its first rebalance \
             (Kafka's group.initial.rebalance.delay.ms)."),
        key!("limits" "group_session_ms_min", Duration, limits.group_session_ms_min,
            "Minimum session timeout that a consumer group member can request (Kafka's \
             group.min.session.timeout.ms)."),
        key!("limits" "group_session_ms_max", Duration, limits.group_session_ms_max,
            "Maximum session timeout that a consumer group member can request (Kafka's \
             group.max.session.timeout.ms)."),
        key!("limits" "offsets_retention_ms", Duration, limits.group_retention_ms,
            "How long committed offsets are kept after a group's last member leaves, or after its last \
             commit if it never had members (Kafka's offsets.retention.minutes)."),
        key!("limits" "transaction_timeout_ms_max", Duration, limits.transaction_timeout_ms_max,
            "Maximum transaction timeout that a producer can request (Kafka's transaction.max.timeout.ms)."),
        key!("limits" "transactional_ids_max", Count, limits.transactional_ids_max,
            "Maximum number of transactional ids. Each takes about 300 bytes of memory on every node."),
        key!("limits" "transactional_id_retention_ms", Duration, limits.transactional_id_retention_ms,
            "How long an unused transactional id is kept (Kafka's transactional.id.expiration.ms). While \
             the ids are above 90% of their limit, the applications with the most lose their oldest after \
             an hour."),
    ]
}

fn limits() -> Vec<Key> {
    vec![
        key!("limits" "retention_grace_ms", Duration, limits.retention_grace_ms,
            "Time-based retention keeps a record for this long after it was appended, or for \
             retention.ms if that is shorter, so that consumers can read records with old timestamps. A \
             restart starts the period again. Size-based retention is not delayed."),
        key!("limits" "journal_bypass_bytes_min", Size, limits.journal_bypass_bytes_min,
            "Batches for one partition that arrive together and total at least this size bypass the \
             journal and are written directly to their segment. That halves the bytes written, and adds \
             one flush before the acknowledgement. 0 disables the bypass; a new data directory then \
             uses the original on-disk format."),
        key!("limits" "journal_bypass_delay_ms_max", Duration, limits.journal_bypass_delay_ms_max,
            "While other producers write small batches, the write of such a large one is spread over up to \
             this time, so that their acknowledgements do not wait for all of it. A producer that sends \
             without pauses is not delayed. If unset, it is 0 on drives without a volatile cache or with FUA."),
        key!("limits" "recycled_segments_bytes_max", Size, limits.recycled_segments_bytes_max,
            "Maximum size of the expired segment files that a shard keeps for two minutes, to reuse for \
             new segments. None are kept while the shard is idle or disk space is low."),
        key!("limits" "deletion_bytes_per_second", Size, limits.deletion_bytes_per_second,
            "Rate limit for the deletion of segment files by all shards of a drive, while producers write \
             to the node. It rises by twice their rate, and does not apply while disk space is low. A \
             higher limit frees space sooner and raises produce latency. 0 is unlimited."),
        key!("limits" "read_bytes_per_second_min", Size, limits.read_bytes_per_second_min,
            "While small durable writes take over 1 ms and four times their best latency, each shard \
             slows its reads from disk, down to this rate plus four times that of the node's producers. \
             A higher rate lets consumers catch up sooner and raises produce latency. 0 never slows them."),
        key!("limits" "stall_threshold_ms", Duration, limits.stall_threshold_ms,
            "An acknowledgement that takes this long is logged and counted as a stall, with the time \
             that it spent in each stage. 0 disables this."),
        key!("limits" "slow_drive_ms_min", Duration, limits.slow_drive_ms_min,
            "Leaders leave a drive that takes twice as long as the other replicas for the same records, \
             and at least this much longer. 0 disables this."),
        key!("limits" "catch_up_bytes_per_second", Size, limits.catch_up_bytes_per_second,
            "Per-shard rate limit for replica catch-up after a reassignment or an outage. A higher \
             limit shortens recovery and raises produce latency."),
        key!("limits" "mirror_bytes_per_second_max", Size, limits.mirror_bytes_per_second_max,
            "Per-shard rate limit for all that mirrors copy. 0 means no limit."),
        key!("limits" "mirror_backlog_bytes_per_second", Size, limits.mirror_backlog_bytes_per_second,
            "Per-shard rate at which mirrors reduce their lag while the node has producers. A higher rate \
             shortens the first copy and raises produce latency. 0 means no limit."),
        key!("limits" "job_index_bytes", Size, limits.job_index_bytes,
            "Per-shard memory limit for the unfinished jobs of queues with an order or due times. At the \
             limit, later jobs wait and the status warns. If unset, all shards together get a quarter of the \
             memory."),
        key!("limits" "compaction_map_bytes", Size, limits.compaction_map_bytes,
            "Maximum size of the key map of a compaction pass, at about 30 bytes per key. A pass with \
             more dirty keys takes several rounds, each of which reads the cleaned part again. A node \
             runs at most two passes at a time."),
        key!("limits" "compaction_bytes_per_second", Size, limits.compaction_bytes_per_second,
            "Rate limit for the reads and writes of a compaction pass while producers write to the \
             node. It rises with the rate at which compacted topics grow, and does not apply on a full \
             disk. 0 is unlimited."),
        key!("limits" "reassignment_bytes_max", Size, limits.reassignment_bytes_max,
            "The controller starts no further reassignment to a node while the running ones have this \
             much left to copy to it."),
        key!("limits" "scrub_interval_ms", Duration, limits.scrub_interval_ms,
            "How often a node in a cluster scrubs its data: it reads everything, at 4 MiB/s per shard, \
             and repairs corrupt data from other replicas. 0 disables scrubbing."),
        key!("limits" "batch_bytes_max", Size, limits.batch_bytes_max,
            "Default maximum size of a record batch (the topic setting max.message.bytes). At most 16 MiB."),
        key!("limits" "open_segments_max", Count, limits.open_segments_max,
            "Maximum number of open segment files per shard. Beyond it, the least recently used is \
             closed. If unset, it is lowered to fit the open file limit."),
        key!("limits" "idle_ms_max", Duration, limits.idle_ms_max,
            "A connection that is idle for this long is closed."),
        key!("limits" "handshake_ms_max", Duration, limits.handshake_ms_max,
            "Timeout for a new connection's handshake."),
    ]
}

fn producer_and_fetch_limits() -> Vec<Key> {
    vec![
        key!("limits" "producers_per_partition_max", Count, limits.producers_per_partition_max,
            "Maximum number of idempotent producers that a partition tracks. Beyond it, each new one \
             replaces another, whose retry is then stored twice."),
        key!("limits" "producers_per_shard_max", Count, limits.producers_per_shard_max,
            "Number of producer states per shard, one for each producer in each partition, above which the \
             partitions with the most evict idle ones. At ten times this number, large partitions also \
             evict active ones."),
        key!("limits" "producer_id_retention_ms", Duration, limits.producer_id_retention_ms,
            "How long a partition keeps the state of an idle producer (Kafka's producer.id.expiration.ms). \
             A later retry is stored twice, so keep it above the producers' delivery timeout."),
        key!("limits" "fetch_bytes_max", Size, limits.fetch_bytes_max,
            "Maximum size of a Kafka fetch response (Kafka's fetch.max.bytes). Only a consumer that is \
             catching up gets more than 4 MiB, and only while its core has memory for that."),
    ]
}

fn disk_limits() -> Vec<Key> {
    vec![
        key!("limits" "disk_warn_bytes", Size, limits.disk_warn_bytes,
            "The node logs a warning when free disk space falls below this. If unset, this and the \
             limits disk_refuse_bytes and disk_reserve_bytes are lower on disks smaller than 64 GiB."),
        key!("limits" "disk_refuse_bytes", Size, limits.disk_refuse_bytes,
            "The node rejects produce requests when free disk space falls below this. Consuming and \
             deleting still work."),
        key!("limits" "disk_reserve_bytes", Size, limits.disk_reserve_bytes,
            "Space on each drive that its shards reserve in files and release when the disk is full, so that \
             acknowledged records can be flushed to segments and deletions can finish. Produce requests \
             are rejected until the reserve is restored."),
    ]
}

/// The advice for an unknown key.
pub(crate) fn hint_for(keys: &[Key], path: &str) -> String {
    if path == "import_is_incomplete" {
        return "the import has failed to carry over logins or rights; resolve the first notes at the end of \
                the file before you delete this line"
            .to_owned();
    }
    if ["listen", "listen_address", "bind", "port", "address"].contains(&path) {
        return "the listen addresses are kafka, native, http and peer".to_owned();
    }
    let in_table = path.split_once('.').filter(|(table, _)| keys.iter().any(|key| key.table == *table));
    if let Some(advice) = crate::advice_for_kafka_name(in_table.map_or(path, |(_, name)| name)) {
        return format!("{advice}; see `flumen config import`");
    }
    // Any other dotted name is probably Kafka's too, and a similar key would mean something else.
    let key = match path.split_once('.') {
        Some((prefix, name)) if in_table.is_none() => {
            let is_misspelled_table = |key: &Key| strsim::damerau_levenshtein(key.table, prefix) <= 2;
            keys.iter().find(|key| {
                [path, &path.replace('.', "_")].contains(&key.name)
                    || key.name == name && (!name.contains('.') || is_misspelled_table(key))
            })
        }
        _ => nearest(keys, path),
    };
    // A value for another retention, or in another unit, would delete records. So only a typo gets these
    // keys.
    let is_safe = |key: &&Key| {
        let name = path.split_once('.').map_or(path, |(_, name)| name);
        !key.path().starts_with("topic.retention.")
            || [path, name].iter().any(|typed| strsim::damerau_levenshtein(key.name, typed) <= 1)
    };
    key.filter(is_safe).map_or_else(
        || "`flumen config` lists all keys".to_owned(),
        |key| format!("did you mean {}?", key.path()),
    )
}

/// The key whose name is most similar to `path`. The last component is also compared alone, to find a key
/// placed in the wrong table.
fn nearest<'a>(keys: &'a [Key], path: &str) -> Option<&'a Key> {
    let similarity = |key: &Key| {
        let whole_path = strsim::jaro_winkler(&key.path(), path);
        let last = path.rsplit_once('.').map_or(path, |(_, last)| last);
        whole_path.max(strsim::jaro_winkler(key.name, last) - 0.01)
    };
    let best = keys.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)))?;
    (similarity(best) >= SIMILARITY_MIN).then_some(best)
}

/// Less similar keys are not suggested.
const SIMILARITY_MIN: f64 = 0.75;
