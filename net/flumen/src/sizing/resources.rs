//! The facts about this machine that decide what a node may take of it. They are read here and nowhere else, once, before
//! the node starts; what they mean is the choice's business.

use super::cgroups::CgroupLimits;
use super::interrupts;
use crate::config::Config;
use crate::machine;
use flumen_log::superblock::Superblock;
use flumen_model::{Result, ShardId};
use flumen_node::shard_dir;
use flumen_tuning::{Fingerprint, Root, Space};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// Filesystems that are memory.
const MEMORY_FILESYSTEMS: [&str; 3] = ["tmpfs", "ramfs", "devtmpfs"];
/// Block devices that are memory.
const MEMORY_DISKS: [&str; 2] = ["zram", "ram"];

/// What this machine has for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resources {
    /// The CPUs that the process and the configuration allow, in order.
    pub(super) cpus: Vec<usize>,
    /// The one that this process runs on.
    pub(super) cpu_here: Option<usize>,
    /// The one that takes the interrupts of the data's disk, where one takes them all.
    pub(super) cpu_of_disk: Option<usize>,
    /// What control groups give of them, in thousandths of a CPU.
    pub(super) cpu_milli: Option<u64>,
    /// Memory, of the machine or of control groups.
    pub(super) memory_bytes: Option<u64>,
    /// Files and connections that the process may have open; first as it was started, then as far as it may go.
    pub(super) descriptors: (u64, u64),
    /// The disk of the data.
    pub(super) space: Option<Space>,
    /// The name of the filesystem or disk, when that is memory.
    pub(super) memory_disk: Option<String>,
    /// What the data directory is.
    pub(super) directory: Directory,
}

/// What a data directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Directory {
    /// No node has begun to make it.
    New,
    /// Somebody began; how far, its node finds out.
    PartlyFormatted,
    /// A node's.
    Formatted {
        /// Its shards.
        shards: u16,
        /// The journals of all of them.
        journals_bytes: u64,
    },
}

impl Resources {
    /// Reads them, and raises the limit of open files to what this process may have.
    pub(super) fn read(config: &Config) -> Result<Resources> {
        let root = Root::system();
        let groups = CgroupLimits::of(&root);
        let memory = memory_bytes(&root);
        let stored_on = Fingerprint::of_directory(&config.data);
        Ok(Resources {
            cpus: machine::cpus(config)?,
            cpu_here: cpu_here(&root),
            cpu_of_disk: match &stored_on.disks[..] {
                [disk] => interrupts::cpu_of(&root, &disk.name),
                _ => None,
            },
            cpu_milli: groups.cpu_milli,
            memory_bytes: memory.into_iter().chain(groups.memory_bytes).min(),
            descriptors: raise_descriptors(),
            // Some filesystems count nothing, as those of the kernel.
            space: Space::of(&root.nearest_existing(&config.data)).ok().filter(|space| space.total > 0),
            memory_disk: memory_disk(stored_on),
            directory: directory(&config.data),
        })
    }
}

fn memory_bytes(root: &Root) -> Option<u64> {
    let table = root.text("/proc/meminfo")?;
    let kib = table.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

/// The 39th field of proc_pid_stat(5); the second one is a name in brackets that may hold anything.
fn cpu_here(root: &Root) -> Option<usize> {
    let stat = root.text("/proc/self/stat")?;
    stat.rsplit_once(") ")?.1.split(' ').nth(39 - 3)?.parse().ok()
}

/// Many systems start programs with a soft limit of 1,024 for the sake of old ones, and leave it to others to raise it.
fn raise_descriptors() -> (u64, u64) {
    let limit = getrlimit(Resource::Nofile);
    let [soft, hard] = [limit.current, limit.maximum].map(|bound| bound.unwrap_or(u64::MAX));
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        Ok(()) => (soft, hard),
        Err(error) => {
            tracing::warn!(%error, soft, hard, "the limit of open files cannot be raised");
            (soft, soft)
        }
    }
}

fn memory_disk(Fingerprint { filesystem, disks, .. }: Fingerprint) -> Option<String> {
    if MEMORY_FILESYSTEMS.contains(&filesystem.as_str()) {
        return Some(filesystem);
    }
    let is_memory = |name: &str| MEMORY_DISKS.iter().any(|kind| name.starts_with(kind));
    disks.into_iter().map(|disk| disk.name).find(|name| is_memory(name))
}

fn directory(data: &Path) -> Directory {
    if !shard_dir(data, ShardId(0)).exists() {
        return Directory::New;
    }
    superblock(data).map_or(Directory::PartlyFormatted, |found| Directory::Formatted {
        shards: found.shards,
        journals_bytes: found.journal_file_bytes * u64::from(found.journal_files) * u64::from(found.shards),
    })
}

/// What keeps it from being read is for the node to say.
fn superblock(data: &Path) -> Option<Superblock> {
    let place = data.to_path_buf();
    let read = |backend| async move { Superblock::read(&backend, &place).await };
    flumen_node::on_one_core(machine::for_tool(true).ok()?, read).ok()?.map(|(superblock, _)| superblock)
}
