//! Who may depend on whom. A crate stands on a floor of a storey, and every arrow runs down: to a lower storey, or
//! to a lower floor of its own. Pure: edges in, sentences out.

use std::fmt::{self, Display, Formatter};

/// A crate's place. Places compare by height.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    layer: u8,
    tier: u8,
}

/// A crate of ours and where it stands.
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

/// All crates of the house, from the roof down. A new crate gets its line here.
pub const CRATES: &[CrateEntry] = &[
    entry("flumen", 5, 0, "the one binary"),
    entry("flumen-house", 4, 2, "these rules"),
    entry("flumen-fuzz", 4, 2, "outside bytes"),
    entry("flumen-sim", 4, 1, "whole nodes, simulated"),
    entry("flumen-tuning", 4, 0, "the machine"),
    entry("flumen-bench", 4, 0, "load and floors"),
    entry("flumen-node", 3, 2, "one node, any host"),
    entry("flumen-net", 3, 1, "connections"),
    entry("flumen-client", 3, 1, "the native client"),
    entry("flumen-kafka-server", 3, 1, "Kafka's connections"),
    entry("flumen-cores", 3, 0, "from core to core"),
    entry("flumen-peers", 3, 0, "from node to node"),
    entry("flumen-wire", 3, 0, "frames"),
    entry("flumen-kafka", 3, 0, "Kafka's frames"),
    entry("flumen-engine", 2, 3, "shards, partitions"),
    entry("flumen-log", 2, 2, "journal, segments"),
    entry("flumen-state", 2, 1, "pure state machines"),
    entry("flumen-io", 2, 1, "the door to the machine"),
    entry("flumen-model", 2, 0, "ids, batches, limits"),
    entry("flumen-replication", 1, 0, "Raft, nothing else"),
];

/// What kind of dependency an arrow is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Built into the crate.
    Normal,
    /// Run when the crate is built.
    Build,
    /// For its tests only.
    Dev,
}

/// One dependency of a crate of ours: on another of ours or on an outside package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// Who depends.
    pub from: String,
    /// On whom.
    pub to: String,
    /// For what.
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

/// Arrows of tests that may run up, each with its reason.
pub const UPWARD_DEV_DEPENDENCIES: &[(&str, &str, &str)] = &[];

/// Crates of ours that only these may name outside tests: what reaches for the real machine or only measures must
/// not slip under a node.
pub const RESTRICTED_CRATES: &[(&str, &[&str])] = &[
    ("flumen", &[]),
    ("flumen-bench", &["flumen"]),
    ("flumen-tuning", &["flumen"]),
    ("flumen-client", &["flumen", "flumen-bench", "flumen-sim"]),
];

/// Outside packages that are a right, and who has it. Tests too ask here.
pub const RESTRICTED_PACKAGES: &[(&str, &[&str])] = &[
    ("glommio", &["flumen-io"]),
    ("io-uring", &["flumen-io"]),
    ("async-task", &["flumen-io"]),
    ("socket2", &["flumen-io"]),
    ("affinity", &["flumen-io"]),
    ("libc", &["flumen-io", "flumen-bench"]),
    ("rustix", &["flumen-client", "flumen-tuning", "flumen"]),
    ("tokio", &["flumen-client", "flumen-bench", "flumen"]),
    ("raft", &["flumen-replication"]),
    ("protobuf", &["flumen-replication"]),
    ("rand", &["flumen-sim"]),
];

/// Every rule that some arrow breaks, as a sentence that names the arrow; empty when all is well.
pub fn violations(crates: &[String], dependencies: &[Dependency]) -> Vec<String> {
    let unlisted = crates.iter().filter(|name| rank(name).is_none());
    let unlisted = unlisted.map(|name| {
        format!("{name} stands on no storey: give it a line in ROOMS (bench/house/src/storeys.rs)")
    });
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
    let how = if to.layer > from.layer { "runs up" } else { "runs sideways against the order of its storey" };
    Some(format!("{dependency} {how}: storey {} to storey {}", from.layer, to.layer))
}

fn check_restricted_crate(dependency: &Dependency) -> Option<String> {
    let (_, users) = RESTRICTED_CRATES.iter().find(|(name, _)| *name == dependency.to)?;
    let allowed = dependency.kind == Kind::Dev || users.contains(&dependency.from.as_str());
    (!allowed).then(|| format!("{dependency}: outside tests only {users:?} may depend on {}", dependency.to))
}

fn check_restricted_package(dependency: &Dependency) -> Option<String> {
    let (_, owners) = RESTRICTED_PACKAGES.iter().find(|(name, _)| *name == dependency.to)?;
    let allowed = owners.contains(&dependency.from.as_str());
    (!allowed).then(|| format!("{dependency}: the package {} is a right of {owners:?}", dependency.to))
}

/// The house as a drawing, for whoever broke a rule.
pub fn diagram() -> String {
    let mut out = String::from("arrows only run down, on one line not at all:\n");
    let mut above = None;
    for chunk in CRATES.chunk_by(|one, other| one.rank == other.rank) {
        let Rank { layer, .. } = chunk[0].rank;
        let label = if above == Some(layer) { String::new() } else { format!("storey {layer}") };
        let entries: Vec<_> =
            chunk.iter().map(|entry| format!("{} ({})", entry.name, entry.purpose)).collect();
        out += &format!("  {label:<9} {}\n", entries.join("   "));
        above = Some(layer);
    }
    out
}
