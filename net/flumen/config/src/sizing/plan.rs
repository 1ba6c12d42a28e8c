//! The sizing rules: from the configuration and the machine's resources to the effective configuration. No
//! I/O. Explicit settings are kept. Only the cache grows beyond its default.

use super::resources::{Directory, Resources};
use super::{disk, placement};
use crate::display::{bytes, count, counted};
use crate::{Config, Cores, differences};
use flumen_model::Result;
use flumen_model::node::limits::{
    CACHES_MEMORY_DIVISOR, DEFAULT_SHARDS_MAX, DESCRIPTORS_OF_NODE, DESCRIPTORS_OF_SHARD,
    DESCRIPTORS_SHARE_MIN, JOURNAL_BYTES_MIN, JOURNALS_DISK_DIVISOR, NODES_MAX,
};

const MIB: u64 = 1 << 20;
/// Caches above their default size get this part of the memory, so that three full nodes fit on one machine.
const LARGE_CACHES_DIVISOR: u64 = 5;
/// A job takes at most a quarter of what it took in 0.1.2, so this part holds all jobs that fitted then.
const JOB_INDEX_DIVISOR: u64 = 4;
/// Links to other nodes get at most this part of the file descriptors.
const LINKS_DIVISOR: u64 = 4;

/// The effective configuration, and the log lines that explain it.
#[derive(Debug)]
pub(super) struct Plan {
    /// The effective configuration.
    pub(super) config: Config,
    /// The CPU of each core. A core without a shard would only spin, so there are no more than shards.
    pub(super) cpus: Vec<usize>,
    /// Two log lines: the machine's resources, and the values chosen.
    pub(super) lines: [String; 2],
    /// Warnings for the operator.
    pub(super) warnings: Vec<String>,
}

impl Plan {
    /// Sizes a node for a machine.
    ///
    /// # Errors
    /// The disk is too small or too full for a new node to accept any record.
    pub(super) fn of(config: &Config, resources: &Resources) -> Result<Plan> {
        let mut fitted = config.clone();
        let shards = shards(config, resources);
        fitted.shards = Some(shards);
        let cpus = match &config.cores {
            Cores::List(listed) => {
                let listed = Vec::from_iter(listed.iter().map(|cpu| resources.topology.cpu(*cpu)));
                placement::select(&listed, usize::from(shards).max(1))
            }
            Cores::Auto => {
                let cpus = choose_cpus(resources, shards, cores(config, resources));
                fitted.cores = Cores::List(cpus.clone());
                cpus
            }
        };
        // A process with a CPU quota must not spend it on spinning.
        let is_throttled =
            resources.cpu_milli.is_some_and(|milli| milli < 1000 * resources.cpus.len() as u64);
        if is_throttled && !config.is_set("spin_us") {
            fitted.spin_us = 0;
        }
        if resources.needs_no_flush && !config.is_set("limits.journal_bypass_delay_ms_max") {
            fitted.limits.journal_bypass_delay_ms_max = 0;
        }
        fit_caches(&mut fitted, resources, shards.into());
        fit_descriptors(&mut fitted, resources, shards.into());
        let mut warnings = Vec::from_iter(disk::fit(&mut fitted, resources, shards.into())?);
        warnings.extend(unused_capacity(config, resources, shards));
        if let Some(name) = &resources.memory_disk {
            let data = config.data.texts().join(" or ");
            warnings.push(format!(
                "{data} is stored in memory ({name}): acknowledged records are not durable, and a \
                 reboot loses all of them"
            ));
        }
        Ok(Plan {
            lines: [describe_resources(resources), describe_plan(config, &fitted, resources)],
            config: fitted,
            cpus,
            warnings,
        })
    }
}

/// The warning for a node that has fewer shards than it is configured for, or none on most cores.
fn unused_capacity(config: &Config, resources: &Resources, shards: u16) -> Option<String> {
    let cores = cores(config, resources);
    let has = counted(shards.into(), "shard");
    match config.shards {
        Some(wanted) if wanted > shards && config.is_set("shards") => Some(format!(
            "shards is {wanted}, but the node has {has}; stop it and run `flumen expand` with the same \
             configuration"
        )),
        // `flumen quickstart` limits its shards without the setting.
        Some(_) if !config.is_set("shards") => None,
        _ => (cores > 2 * usize::from(shards)).then(|| {
            format!(
                "the node has {has}, so most of its {cores} cores are unused; if it is short of CPU, stop it \
                 and run `flumen expand --shards N` with the same configuration (docs/reference/hardware.md)"
            )
        }),
    }
}

/// The number of CPUs that the CPU quota allows.
fn cores(config: &Config, resources: &Resources) -> usize {
    let time = resources.cpu_milli.filter(|_| config.cores == Cores::Auto).map(|milli| milli.div_ceil(1000));
    time.map_or(usize::MAX, |time| time as usize).clamp(1, resources.cpus.len().max(1))
}

/// Each busy journal writes about once a millisecond on a cloud disk. Beyond the disk's IOPS limit, all of
/// them wait.
fn shards_per_drive(resources: &Resources) -> u16 {
    const WRITES_PER_SHARD: u64 = 1000;
    let affordable = resources.durable_writes_per_second.map_or(u64::MAX, |writes| writes / WRITES_PER_SHARD);
    affordable.clamp(2, DEFAULT_SHARDS_MAX.into()) as u16
}

/// The number of shards. An existing directory keeps its own, even on fewer cores. A core without a shard
/// would only spin.
fn shards(config: &Config, resources: &Resources) -> u16 {
    let drives = config.data.all().len() as u16;
    let most = match (resources.directory, config.shards) {
        (Directory::Formatted { shards, .. }, _) => return shards,
        (_, Some(shards)) if config.is_set("shards") => return shards,
        (_, Some(most)) => most,
        (_, None) if config.cores == Cores::Auto => shards_per_drive(resources) * drives,
        (_, None) => u16::MAX,
    };
    let journal =
        if config.is_set("journal_bytes") { config.limits.journal_bytes } else { JOURNAL_BYTES_MIN };
    let on_disk = resources.space.map_or(u64::MAX, |space| space.free / JOURNALS_DISK_DIVISOR / journal);
    u64::from(most)
        .min(cores(config, resources) as u64)
        .min(on_disk.saturating_mul(drives.into()))
        .max(drives.into()) as u16
}

/// The CPUs for `cores = "auto"`. With fewer cores than shards, the first shard of each core decides.
fn choose_cpus(resources: &Resources, shards: u16, cores_max: usize) -> Vec<usize> {
    let mut drives = resources.numa_nodes_of_shards(shards.max(1));
    drives.truncate(cores_max);
    let allowed = Vec::from_iter(resources.cpus.iter().map(|cpu| resources.topology.cpu(*cpu)));
    let mut cpus = placement::place(&allowed, &drives, resources.spread);
    // Shard 0 holds the offset commits and the first partition. Its latency is lowest on the CPU that handles the
    // disk's interrupts. Shards with drives on different NUMA nodes cannot exchange their CPUs.
    if drives.iter().all(|node| *node == drives[0]) {
        cpus.sort_by_key(|cpu| Some(*cpu) != resources.cpu_of_disk);
    }
    cpus
}

fn fit_caches(config: &mut Config, resources: &Resources, shards: u64) {
    if let Some(memory) = resources.memory_bytes.filter(|_| !config.is_set("cache_bytes")) {
        let part = |divisor: u64| ((memory / divisor / shards / MIB).max(1) * MIB) as usize;
        let cache = &mut config.limits.cache_bytes;
        *cache = (*cache).clamp(part(LARGE_CACHES_DIVISOR), part(CACHES_MEMORY_DIVISOR));
    }
    if let Some(memory) = resources.memory_bytes.filter(|_| !config.is_set("limits.job_index_bytes")) {
        config.limits.job_index_bytes = ((memory / JOB_INDEX_DIVISOR / shards / MIB).max(1) * MIB) as usize;
    }
}

/// Segment files get at most half of the file descriptors, unless the connection limit leaves more.
fn fit_descriptors(config: &mut Config, resources: &Resources, shards: u64) {
    let (_, all) = resources.descriptors;
    let available = all.saturating_sub(DESCRIPTORS_OF_NODE + DESCRIPTORS_OF_SHARD * shards);
    // A pair of shards on two nodes has up to four links: Raft and RPC, in each direction. The cluster may
    // still grow.
    let links =
        config.peer.map_or(0, |_| (4 * shards * shards * NODES_MAX as u64).min(available / LINKS_DIVISOR));
    let available = available - links;
    let lowered = |most: usize, part: u64| most.min(part.max(DESCRIPTORS_SHARE_MIN) as usize);
    if !config.is_set("limits.open_segments_max") {
        let part =
            (available / 2).max(available.saturating_sub(config.limits.connections_max as u64)) / shards;
        config.limits.open_segments_max = lowered(config.limits.open_segments_max, part);
    }
    if !config.is_set("limits.connections_max") {
        let part = available.saturating_sub((config.limits.open_segments_max as u64).saturating_mul(shards));
        config.limits.connections_max = lowered(config.limits.connections_max, part);
    }
}

/// The log line that describes the machine's resources.
fn describe_resources(resources: &Resources) -> String {
    let cpus = counted(resources.cpus.len() as u64, "CPU");
    let time = resources.cpu_milli.map(|milli| format!(" with a quota of {}", milli as f64 / 1000.0));
    let memory = resources.memory_bytes.map(|memory| format!(", {} of memory", bytes(memory)));
    let (before, now) = resources.descriptors;
    let raised = if before == now { String::new() } else { format!(" (raised from {})", count(before)) };
    let disk = resources
        .space
        .map(|space| format!(", a disk of {} with {} free", bytes(space.total), bytes(space.free)));
    let [time, memory, disk] = [time, memory, disk].map(Option::unwrap_or_default);
    format!("machine resources: {cpus}{time}{memory}, {} open files{raised}{disk}", count(now))
}

/// The log line that lists the chosen values, and says how to override them.
fn describe_plan(config: &Config, fitted: &Config, resources: &Resources) -> String {
    let shards = u64::from(fitted.shards.unwrap_or(1));
    let caches = bytes(fitted.limits.cache_bytes as u64 * shards);
    let keys = differences(config, fitted);
    let fixed = match resources.directory {
        Directory::Formatted { .. } => "",
        _ => "; journal_bytes is fixed once the data directory is formatted",
    };
    format!("sized unset settings for this machine: {keys}; caches use {caches} in total{fixed}")
}
