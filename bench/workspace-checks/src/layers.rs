//! The allowed dependencies between crates. Each crate has a layer, and a tier within that layer. It may
//! depend only on crates in a lower layer, or in a lower tier of its own layer.

use std::fmt::{self, Display, Formatter};

/// A crate's layer and tier. Higher crates compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    layer: u8,
    tier: u8,
}

/// A workspace crate with its rank and purpose.
#[derive(Clone, Copy, Debug)]
pub struct CrateEntry {
    /// The package's name.
    pub name: &'static str,
    rank: Rank,
    purpose: &'static str,
}

const fn entry(name: &'static str, layer: u8, tier: u8, purpose: &'static str) -> CrateEntry {
    CrateEntry { name, rank: Rank { layer, tier }, purpose }
}

/// All workspace crates, from the top layer down. Add a line for each new crate.
pub const CRATES: &[CrateEntry] = &[
    entry("flumen", 5, 3, "the binary"),
    entry("flumen-cli", 5, 2, "arguments, admin subcommands"),
    entry("flumen-http", 5, 2, "metrics, console"),
    entry("flumen-sim", 5, 2, "simulator"),
    entry("flumen-admin", 5, 1, "admin client, health"),
    entry("flumen-secrets", 5, 1, "security files"),
    entry("flumen-store", 5, 1, "object stores"),
    entry("flumen-config", 5, 0, "configuration"),
    entry("flumen-kerberos", 5, 0, "the GSSAPI binding"),
    entry("flumen-real-node", 5, 0, "the node on the real backends"),
    entry("flumen-workspace-checks", 4, 3, "these checks"),
    entry("flumen-fuzz", 4, 3, "fuzzer"),
    entry("flumen-bench", 4, 1, "benchmarks"),
    entry("flumen-tuning", 4, 0, "machine tuning"),
    entry("flumen-node-tests", 3, 7, "simulated tests"),
    entry("flumen-simulated-node", 3, 6, "the node on the simulated machine"),
    entry("flumen-node", 3, 5, "a node on any I/O backend"),
    entry("flumen-client-c", 3, 5, "the C library"),
    entry("flumen-native-server", 3, 4, "native server"),
    entry("flumen-client", 3, 4, "the native client"),
    entry("flumen-kafka-server", 3, 4, "Kafka server"),
    entry("flumen-service", 3, 3, "the per-shard service"),
    entry("flumen-access", 3, 2, "access control"),
    entry("flumen-controller", 3, 2, "the cluster controller"),
    entry("flumen-fetch", 3, 2, "reads that wait"),
    entry("flumen-mirror", 3, 2, "mirrors"),
    entry("flumen-peers", 3, 2, "connections between nodes"),
    entry("flumen-rpc", 3, 1, "RPC between cores and nodes"),
    entry("flumen-connection", 3, 1, "the connection layer"),
    entry("flumen-wire", 3, 1, "frames"),
    entry("flumen-kafka", 3, 1, "Kafka codec"),
    entry("flumen-tls", 3, 0, "TLS configuration"),
    entry("flumen-schemas", 3, 0, "Avro and Protobuf"),
    entry("flumen-sasl", 3, 0, "SASL mechanisms"),
    entry("flumen-engine", 2, 3, "shards, partitions"),
    entry("flumen-log", 2, 2, "journal, segments"),
    entry("flumen-io-contract", 2, 2, "tests of every backend"),
    entry("flumen-state", 2, 1, "pure state machines"),
    entry("flumen-io", 2, 1, "I/O backends"),
    entry("flumen-model", 2, 0, "ids, batches, limits"),
    entry("flumen-replication", 1, 0, "Raft"),
];

/// The kind of a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Linked into the crate.
    Normal,
    /// Used by the build script.
    Build,
    /// Used by tests only.
    Dev,
}

/// A dependency of a workspace crate on another one or on an external package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The dependent crate.
    pub from: String,
    /// The package that it depends on.
    pub to: String,
    /// The kind of dependency.
    pub kind: Kind,
}

impl Display for Dependency {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let label = match self.kind {
            Kind::Normal => "",
            Kind::Build => " (build)",
            Kind::Dev => " (dev)",
        };
        write!(out, "{} ──► {}{label}", self.from, self.to)
    }
}

/// Dev-dependencies that may point upward, each with its reason.
pub const UPWARD_DEV_DEPENDENCIES: &[(&str, &str, &str)] = &[];

/// Workspace crates that only the listed crates may depend on, outside tests. Code that touches the real
/// machine or only measures must not become a dependency of the node.
pub const RESTRICTED_CRATES: &[(&str, &[&str])] = &[
    ("flumen", &[]),
    ("flumen-bench", &["flumen", "flumen-cli"]),
    ("flumen-tuning", &["flumen", "flumen-cli", "flumen-config", "flumen-store", "flumen-bench"]),
    (
        "flumen-client",
        &[
            "flumen",
            "flumen-cli",
            "flumen-admin",
            "flumen-http",
            "flumen-secrets",
            "flumen-client-c",
            "flumen-bench",
            "flumen-sim",
        ],
    ),
];

/// External packages that only the listed crates may use, even in tests.
pub const RESTRICTED_PACKAGES: &[(&str, &[&str])] = &[
    ("glommio", &["flumen-io"]),
    ("io-uring", &["flumen-io"]),
    ("async-task", &["flumen-io"]),
    ("socket2", &["flumen-io", "flumen-io-contract", "flumen-bench"]),
    ("affinity", &["flumen-io"]),
    ("libc", &["flumen-io", "flumen-io-contract", "flumen-bench"]),
    (
        "rustix",
        &[
            "flumen-client",
            "flumen-tuning",
            "flumen-config",
            "flumen-cli",
            "flumen-secrets",
            "flumen-bench",
            "flumen",
        ],
    ),
    ("tokio", &["flumen-client", "flumen-bench", "flumen-http", "flumen-secrets", "flumen-store", "flumen"]),
    ("raft", &["flumen-replication"]),
    ("protobuf", &["flumen-replication"]),
    ("rand", &["flumen-sim"]),
];

/// Returns one message per violation, naming the dependency.
pub fn violations(crates: &[String], dependencies: &[Dependency]) -> Vec<String> {
    let unlisted = crates.iter().filter(|name| rank(name).is_none());
    let unlisted = unlisted
        .map(|name| format!("{name} has no layer: add it to CRATES (bench/workspace-checks/src/layers.rs)"));
    unlisted.chain(dependencies.iter().filter_map(check)).collect()
}

fn rank(name: &str) -> Option<Rank> {
    CRATES.iter().find(|entry| entry.name == name).map(|entry| entry.rank)
}

fn check(dependency: &Dependency) -> Option<String> {
    let from = rank(&dependency.from)?;
    match rank(&dependency.to) {
        Some(to) => check_direction(dependency, from, to).or_else(|| check_restricted_crate(dependency)),
        None => check_restricted_package(dependency),
    }
}

fn check_direction(dependency: &Dependency, from: Rank, to: Rank) -> Option<String> {
    let excused = dependency.kind == Kind::Dev
        && UPWARD_DEV_DEPENDENCIES
            .iter()
            .any(|(tests, of, _)| *tests == dependency.from && *of == dependency.to);
    if to < from || excused {
        return None;
    }
    let how = if to.layer > from.layer {
        "points to a higher layer"
    } else {
        "points to the same or a higher tier"
    };
    Some(format!("{dependency} {how}: layer {} to layer {}", from.layer, to.layer))
}

fn check_restricted_crate(dependency: &Dependency) -> Option<String> {
    let (_, users) = RESTRICTED_CRATES.iter().find(|(name, _)| *name == dependency.to)?;
    let allowed = dependency.kind == Kind::Dev || users.contains(&dependency.from.as_str());
    (!allowed).then(|| format!("{dependency}: outside tests only {users:?} may depend on {}", dependency.to))
}

fn check_restricted_package(dependency: &Dependency) -> Option<String> {
    let (_, owners) = RESTRICTED_PACKAGES.iter().find(|(name, _)| *name == dependency.to)?;
    let allowed = owners.contains(&dependency.from.as_str());
    (!allowed).then(|| format!("{dependency}: the package {} is reserved for {owners:?}", dependency.to))
}

/// A diagram of the layers, printed with a violation.
pub fn diagram() -> String {
    let mut out = String::from("a crate may depend only on crates on lower lines:\n");
    let mut above = None;
    for chunk in CRATES.chunk_by(|one, other| one.rank == other.rank) {
        let Rank { layer, .. } = chunk[0].rank;
        let label = if above == Some(layer) { String::new() } else { format!("layer {layer}") };
        let entries: Vec<_> =
            chunk.iter().map(|entry| format!("{} ({})", entry.name, entry.purpose)).collect();
        out += &format!("  {label:<9} {}\n", entries.join("   "));
        above = Some(layer);
    }
    out
}
