//! Node configuration: defaults, overridden by one TOML file, overridden by flags. All keys are defined in
//! one table (`keys.rs`). After startup, only the live settings change.
#![forbid(unsafe_code)]

mod cluster;
mod cpus;
mod directory_list;
pub mod display;
mod file;
#[cfg(test)]
mod golden;
pub mod import;
mod kafka_names;
mod keys;
mod listener_security;
mod live;
mod log_targets;
#[cfg(test)]
mod reference;
pub mod schema_registry;
mod security;
mod service;
mod show;
pub mod sizing;
pub mod units;

#[cfg(test)]
mod tests;

pub use cpus::allowed_cpus;
pub use directory_list::{comma_warning, split_directories};
pub use file::{PATH_SEPARATOR, unquoted};
pub use kafka_names::advice_for_kafka_name;
pub use keys::to_plain_number;
pub use live::{documented_key, with_unit};
pub use security::OAuthSettings;
pub use service::SERVICE_CONFIG;
pub use show::{differences, effective_json, effective_text, sample};

use flumen_access::{KerberosPolicy, LoginPolicy, SecurityProtocol};
use flumen_model::node::limits::{
    BATCH_BYTES_HARD_MAX, BATCH_BYTES_MAX_MIN, JOURNAL_BYTES_MAX, JOURNAL_BYTES_MIN, Limits,
    SEGMENT_BYTES_MIN, TOPIC_PARTITIONS_MAX,
};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Result};
use flumen_node::{Advertised, KafkaListener};
use keys::{Key, hint_for, keys};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The default port of the native protocol.
pub const NATIVE_PORT: u16 = 9644;
/// The default port of the Kafka protocol.
const KAFKA_PORT: u16 = 9092;
/// A core that spins longer than this starves the kernel work that completes its own writes.
const SPIN_US_MAX: u64 = 100;

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The source of the credentials for S3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreCredentials {
    /// A file or environment variables.
    Auto,
    /// The instance metadata service.
    Instance,
    /// The metadata service of an ECS task or an EKS pod.
    Container,
}

/// What an idle core does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuProfile {
    /// It spins briefly, and then sleeps.
    Balanced,
    /// It keeps polling.
    Latency,
}

/// Whether the HTTP port serves the web console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleChoice {
    /// With security, or on a loopback address.
    Auto,
    /// Served on any address.
    On,
    /// Never served.
    Off,
}

/// The configured I/O backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendChoice {
    /// The first of the following that can run on this machine.
    Auto,
    /// Flumen's own io_uring backend.
    Ring,
    /// The glommio runtime.
    Glommio,
    /// The backend that does not use io_uring.
    Plain,
}

/// The configured way to make a write durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableChoice {
    /// O_DSYNC on a drive that then needs no flush.
    Auto,
    /// A write with O_DSYNC.
    Dsync,
    /// A write, then fdatasync.
    Flush,
}

/// The CPUs that run the shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cores {
    /// The CPUs that this process is allowed to use.
    Auto,
    /// An explicit list.
    List(Vec<usize>),
}

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The data directories.
    pub data: flumen_node::DataPaths,
    /// Refuse to format an empty or missing data directory.
    pub require_existing: bool,
    /// Listen address for the native protocol.
    pub native: SocketAddr,
    /// Listen addresses for Kafka clients; empty if disabled.
    pub kafka: Vec<SocketAddr>,
    /// Listen address for metrics and health checks, if enabled.
    pub http: Option<SocketAddr>,
    /// Whether that address serves the web console.
    pub console: ConsoleChoice,
    /// Further host names under which browsers reach it, separated by commas.
    pub console_hosts: String,
    /// Whether the console samples the cluster without a visitor.
    pub console_history: bool,
    /// The host and optional port advertised to Kafka clients, one for each address in `kafka`.
    pub kafka_advertised: Vec<Option<Advertised>>,
    /// Listen address for the other nodes of the cluster; `None` for a standalone node.
    pub peer: Option<SocketAddr>,
    /// The initial cluster members.
    pub initial_cluster: cluster::Members,
    /// Peer addresses of the cluster that a node with an empty directory joins.
    pub join: Vec<flumen_node::Address>,
    /// The node's rack or zone.
    pub rack: String,
    /// This node's id. `None` selects the initial member whose address is `peer`.
    pub node: Option<u32>,
    /// The file that holds the cluster's shared secret.
    pub peer_secret_file: Option<PathBuf>,
    /// The folder with the credentials for the sources of mirrors.
    pub mirror_credentials: Option<PathBuf>,
    /// The source of the credentials for S3.
    pub tiering_credentials: StoreCredentials,
    /// The file with the access key for S3.
    pub tiering_credentials_file: Option<PathBuf>,
    /// The folders of `file://` stores, for the unit's drop-in.
    pub tiering_folders: Vec<PathBuf>,
    /// The address advertised to the other nodes.
    pub peer_advertised: Option<Advertised>,
    /// The address advertised to native clients.
    pub native_advertised: Option<Advertised>,
    /// Present each core to Kafka clients as a separate broker.
    pub broker_per_core: bool,
    /// Create a topic when a Kafka client requests one that does not exist.
    pub auto_create_topics: bool,
    /// Allow listening on non-loopback addresses without security.
    pub insecure: bool,
    /// The folder with the node's certificate and secrets; `None` runs without security.
    pub security: Option<PathBuf>,
    /// The mode of a directory that gets security for the first time.
    pub initial_security_mode: security::InitialModeChoice,
    /// The schema registry with which the console decodes records.
    pub schema_registry: Option<schema_registry::RegistryUrl>,
    /// The CA of the schema registry; `None` trusts the system's.
    pub schema_registry_ca: Option<PathBuf>,
    /// The user at the schema registry; empty for no login.
    pub schema_registry_user: String,
    /// The file with that user's password.
    pub schema_registry_password_file: Option<PathBuf>,
    /// How long a login lasts; 0 means for as long as its connection.
    pub session_lifetime_ms: u64,
    /// The restrictions on logins.
    pub login: LoginPolicy,
    /// The protocol of each Kafka listener; empty if all have the default.
    pub kafka_security: Vec<SecurityProtocol>,
    /// The login methods of each Kafka listener; empty if all have the default.
    pub kafka_login_methods: Vec<Option<Vec<&'static str>>>,
    /// The CAs of client certificates; `None` means those of the nodes.
    pub tls_client_ca: Option<PathBuf>,
    /// The certificate revocation lists.
    pub tls_crl: Option<PathBuf>,
    /// The URL or path of the keys that sign OAuth tokens; `None` accepts no tokens.
    pub oauth_jwks: Option<String>,
    /// The issuer that a token must name.
    pub oauth_issuer: String,
    /// The audience that a token must name.
    pub oauth_audience: String,
    /// The claim that holds a token's user name.
    pub oauth_principal_claim: String,
    /// The text before a token's user name.
    pub oauth_principal_prefix: String,
    /// The tokens' user names that may become a super user, separated by commas.
    pub oauth_super_users: String,
    /// The claim that holds a token's groups.
    pub oauth_groups_claim: String,
    /// The CA of the server at `oauth_jwks`; `None` trusts the system's.
    pub oauth_ca: Option<PathBuf>,
    /// The file with the node's Kerberos keys; `None` accepts no tickets.
    pub kerberos_keytab: Option<PathBuf>,
    /// Which tickets log in, and as whom.
    pub kerberos: KerberosPolicy,
    /// The CPUs that run the shards.
    pub cores: Cores,
    /// Number of shards in a new data directory; `None` means one per core.
    pub shards: Option<u16>,
    /// How long an idle core spins, in microseconds.
    pub spin_us: u64,
    /// Whether an idle core sleeps.
    pub cpu_profile: CpuProfile,
    /// The I/O backend.
    pub io_backend: BackendChoice,
    /// How a write is made durable.
    pub durable_write: DurableChoice,
    /// Path of the device profile; `None` means the one in the data directory.
    pub profile: Option<PathBuf>,
    /// The log filter.
    pub log_level: String,
    /// The log format.
    pub log_format: LogFormat,
    /// The node's limits.
    pub limits: Limits,
    /// Defaults for topic settings.
    pub topic: TopicSettings,
    /// The source of each explicitly set value, by key.
    pub sources: BTreeMap<String, Source>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            data: "/var/lib/flumen".into(),
            require_existing: false,
            native: SocketAddr::from((Ipv4Addr::LOCALHOST, NATIVE_PORT)),
            kafka: vec![SocketAddr::from((Ipv4Addr::LOCALHOST, KAFKA_PORT))],
            http: None,
            console: ConsoleChoice::Auto,
            console_hosts: String::new(),
            console_history: true,
            kafka_advertised: vec![None],
            peer: None,
            initial_cluster: cluster::Members::new(),
            join: Vec::new(),
            rack: String::new(),
            node: None,
            peer_secret_file: None,
            mirror_credentials: None,
            tiering_credentials: StoreCredentials::Auto,
            tiering_credentials_file: None,
            tiering_folders: Vec::new(),
            peer_advertised: None,
            native_advertised: None,
            broker_per_core: false,
            auto_create_topics: true,
            insecure: false,
            initial_security_mode: security::InitialModeChoice::Auto,
            security: None,
            schema_registry: None,
            schema_registry_ca: None,
            schema_registry_user: String::new(),
            schema_registry_password_file: None,
            session_lifetime_ms: 0,
            login: LoginPolicy::default(),
            kafka_security: Vec::new(),
            kafka_login_methods: Vec::new(),
            tls_client_ca: None,
            tls_crl: None,
            oauth_jwks: None,
            oauth_issuer: String::new(),
            oauth_audience: String::new(),
            oauth_principal_claim: "sub".to_owned(),
            oauth_principal_prefix: String::new(),
            oauth_super_users: String::new(),
            oauth_groups_claim: String::new(),
            oauth_ca: None,
            kerberos_keytab: None,
            kerberos: KerberosPolicy::default(),
            cores: Cores::Auto,
            shards: None,
            spin_us: 50,
            cpu_profile: CpuProfile::Balanced,
            io_backend: BackendChoice::Auto,
            durable_write: DurableChoice::Auto,
            profile: None,
            log_level: "info".to_owned(),
            log_format: LogFormat::Text,
            limits: Limits::production(),
            topic: TopicSettings::default(),
            sources: BTreeMap::new(),
        }
    }
}

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The built-in default.
    Default,
    /// This line of the file.
    File(usize),
    /// This flag.
    Flag(String),
}

/// A setting given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The key, such as `limits.connections_max`.
    pub path: String,
    /// The value.
    pub text: String,
    /// The flag that set it.
    pub flag: String,
}

/// A configuration that has been read and validated.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LoadedConfig {
    /// The values.
    pub config: Config,
}

impl LoadedConfig {
    /// Applies the defaults, then the file, then the flags, and validates the result.
    pub fn read(file: Option<&Path>, overrides: &[Override]) -> Result<LoadedConfig> {
        let Some(path) = file else { return LoadedConfig::from_text("", "", overrides) };
        LoadedConfig::from_text(&path.display().to_string(), &file::read(path)?, overrides)
    }

    /// Reads a file without checking the constraints between its values, which the node's flags may satisfy.
    pub fn read_partial(path: &Path) -> Result<Config> {
        Ok(LoadedConfig::parse(&path.display().to_string(), &file::read(path)?, &[])?.config)
    }

    /// Like [`LoadedConfig::read`], from the text of a file called `name`.
    pub fn from_text(name: &str, text: &str, overrides: &[Override]) -> Result<LoadedConfig> {
        let loaded = LoadedConfig::parse(name, text, overrides)?;
        loaded.config.check().map(|()| loaded)
    }

    fn parse(name: &str, text: &str, overrides: &[Override]) -> Result<LoadedConfig> {
        let keys = keys();
        let mut loaded = LoadedConfig::default();
        for entry in file::entries(name, text)? {
            let location = format!("{name} line {}", entry.line);
            loaded.set(&keys, &entry.path, &entry.text, &location, Source::File(entry.line))?;
        }
        for given in overrides {
            loaded.set(&keys, &given.path, &given.text, &given.flag, Source::Flag(given.flag.clone()))?;
        }
        Ok(loaded)
    }

    fn set(&mut self, keys: &[Key], path: &str, text: &str, location: &str, source: Source) -> Result<()> {
        let invalid = |message: String| Error::new(Code::InvalidSetting, format!("{location}: {message}"));
        let Some(key) = keys.iter().find(|key| key.is_named(path)) else {
            let shown: String = path.chars().take(64).collect();
            let hint = hint_for(keys, path);
            return Err(invalid(format!("unknown key {shown:?}; {hint}")));
        };
        key.set(&mut self.config, &file::unquoted_for(path, text))
            .map_err(|message| invalid(format!("{path} {message}")))?;
        // TOML rejects a repeated key, but cannot know that two names are the same key.
        match (self.config.sources.insert(key.path(), source.clone()), source) {
            (Some(Source::File(line)), Source::File(_)) => Err(invalid(format!(
                "{path} repeats line {line} under another name; keep only {}",
                key.path()
            ))),
            _ => Ok(()),
        }
    }

    /// The source of a key's value.
    pub fn source(&self, path: &str) -> Source {
        self.config.sources.get(path).cloned().unwrap_or(Source::Default)
    }
}

impl Config {
    /// Whether the key was set explicitly, even if to its default value.
    pub(crate) fn is_set(&self, path: &str) -> bool {
        self.sources.contains_key(path)
    }

    /// Validates the constraints between values, and the limits of the on-disk formats.
    fn check(&self) -> Result<()> {
        let rules = self.listener_rules().into_iter().chain(self.limit_rules()).chain(self.cluster_rules());
        match rules.chain(self.security_rules()).find(|(holds, _)| !holds) {
            Some((_, message)) => Err(Error::new(Code::InvalidSetting, message)),
            None => {
                self.check_listener_security().map_err(|message| Error::new(Code::InvalidSetting, message))
            }
        }
    }

    /// The constraints on the listen addresses: for each, whether it holds and the error message if not.
    fn listener_rules(&self) -> [(bool, String); 7] {
        let open = |key: &str, address: SocketAddr| {
            let message = format!(
                "{key} = {address} is reachable from other machines, and security is not set up; run \
                 `flumen security init` and pass --security, or listen on 127.0.0.1, or set insecure = \
                 true (--insecure) on a trusted network"
            );
            (self.insecure || self.security.is_some() || address.ip().is_loopback(), message)
        };
        [
            open("native", self.native),
            (
                self.limits.connections_per_address_max > 0
                    || !self.limits.connections_per_address_overrides.is_empty(),
                "limits.connections_per_address_max = 0 would refuse every client; remove it, or list the \
                 permitted addresses in limits.connections_per_address_overrides"
                    .to_owned(),
            ),
            self.kafka
                .iter()
                .map(|address| open("kafka", *address))
                .find(|(holds, _)| !holds)
                .unwrap_or((true, String::new())),
            self.http.map_or((true, String::new()), |address| open("http", address)),
            (
                self.console != ConsoleChoice::On || self.http.is_some(),
                "the console needs the HTTP port; add --http 127.0.0.1:9645".to_owned(),
            ),
            (
                self.kafka_advertised.len() <= self.kafka.len().max(1),
                "kafka_advertised has more hosts than kafka has addresses; give one host per address, \
                 in the same order"
                    .to_owned(),
            ),
            (
                self.kafka_listeners()
                    .iter()
                    .all(|listener| listener.advertised.is_some() || !listener.listen.ip().is_unspecified()),
                "kafka listens on all interfaces, so the address to advertise is unknown; set \
                 kafka_advertised to the host that clients connect to"
                    .to_owned(),
            ),
        ]
    }

    /// The constraints on the limits, in the same form.
    fn limit_rules(&self) -> [(bool, String); 11] {
        let limits = &self.limits;
        [
            (
                (1..=TOPIC_PARTITIONS_MAX).contains(&limits.default_partitions),
                format!("default_partitions must be from 1 to {TOPIC_PARTITIONS_MAX}"),
            ),
            (
                self.spin_us <= SPIN_US_MAX,
                format!("spin_us = {} exceeds the maximum of {SPIN_US_MAX}", self.spin_us),
            ),
            (
                (JOURNAL_BYTES_MIN..=JOURNAL_BYTES_MAX).contains(&limits.journal_bytes),
                format!(
                    "journal_bytes must be at least {} MiB, and less than {} GiB",
                    JOURNAL_BYTES_MIN >> 20,
                    JOURNAL_BYTES_MAX.div_ceil(1 << 30)
                ),
            ),
            (
                (64 << 10..=256 << 20).contains(&limits.tiering_object_bytes),
                "tiering.object_bytes must be from 64 KiB to 256 MiB".to_owned(),
            ),
            (
                (100..=86_400_000).contains(&limits.tiering_upload_ms),
                "tiering.upload_ms must be from 100 ms to 1 day".to_owned(),
            ),
            (
                limits.compaction_map_bytes >= 64 << 10,
                "limits.compaction_map_bytes must be at least 64 KiB".to_owned(),
            ),
            (
                limits.segment_bytes >= SEGMENT_BYTES_MIN,
                format!("segment_bytes must be at least {} KiB", SEGMENT_BYTES_MIN >> 10),
            ),
            (
                (BATCH_BYTES_MAX_MIN..=BATCH_BYTES_HARD_MAX).contains(&limits.batch_bytes_max),
                format!(
                    "limits.batch_bytes_max must be from {BATCH_BYTES_MAX_MIN} bytes to {} MiB",
                    BATCH_BYTES_HARD_MAX >> 20
                ),
            ),
            (
                limits.disk_warn_bytes >= limits.disk_refuse_bytes,
                "limits.disk_warn_bytes must be at least limits.disk_refuse_bytes, so that the warning \
                 comes first"
                    .to_owned(),
            ),
            (
                (1..=limits.group_session_ms_max).contains(&limits.group_session_ms_min),
                "limits.group_session_ms_min must be at least 1 ms and at most group_session_ms_max"
                    .to_owned(),
            ),
            (
                limits.connections_max > 0
                    && limits.partitions_per_shard_max > 0
                    && limits.open_segments_max > 0,
                "limits.connections_max, partitions_per_shard_max and open_segments_max must be at least 1"
                    .to_owned(),
            ),
        ]
    }

    /// The Kafka listeners with their advertised addresses.
    pub fn kafka_listeners(&self) -> Vec<KafkaListener> {
        let advertised = self.kafka_advertised.iter().cloned().chain(std::iter::repeat(None));
        let listeners = self.kafka.iter().zip(advertised);
        listeners.map(|(&listen, advertised)| KafkaListener { listen, advertised }).collect()
    }

    /// The device profile that applies to the first drive, if it has one.
    ///
    /// # Errors
    /// A warning to log: the configured profile is unreadable, or the profile belongs to another device.
    pub fn device_profile(&self) -> std::result::Result<Option<flumen_tuning::Profile>, String> {
        let file = self.profile.clone().unwrap_or_else(|| self.data.join(flumen_tuning::FILE_NAME));
        let ignored = |cause: &str| {
            format!("ignoring the device profile {}: {cause}; run `flumen tune probe`", file.display())
        };
        let Some(profile) = flumen_tuning::load_profile_file(&file) else {
            return self
                .profile
                .as_ref()
                .map_or(Ok(None), |_| Err(ignored("it is missing or in an unknown format")));
        };
        match profile.mismatch(&flumen_tuning::Fingerprint::of_directory(&self.data)) {
            Some(difference) => Err(ignored(&difference)),
            None => Ok(Some(profile)),
        }
    }
}
