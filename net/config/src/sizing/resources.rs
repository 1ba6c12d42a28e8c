//! The machine's resources, as input to sizing. They are read only here, once, before the node starts; `plan`
//! interprets them.

use super::ReadSuperblock;
use super::cgroups::CgroupLimits;
use super::interrupts;
use crate::Config;
use flumen_model::{Result, ShardId};
use flumen_node::shard_dir;
use flumen_tuning::{Fingerprint, Root, Space};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// Filesystems that are backed by memory.
const MEMORY_FILESYSTEMS: [&str; 3] = ["tmpfs", "ramfs", "devtmpfs"];
/// Block devices that are backed by memory.
const MEMORY_DISKS: [&str; 2] = ["zram", "ram"];

/// The resources that this machine offers a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resources {
    /// The CPUs allowed by the process's affinity and the configuration, in order.
    pub(super) cpus: Vec<usize>,
    /// The CPU that this process is running on.
    pub(super) cpu_here: Option<usize>,
    /// The CPU that handles the data disk's interrupts, if a single CPU handles all of them.
    pub(super) cpu_of_disk: Option<usize>,
    /// The cgroup CPU quota, in thousandths of a CPU.
    pub(super) cpu_milli: Option<u64>,
    /// The machine's memory, or the cgroup memory limit if that is lower.
    pub(super) memory_bytes: Option<u64>,
    /// The open file limit: at process start, and after raising it.
    pub(super) descriptors: (u64, u64),
    /// The least size and the least free space of the data disks.
    pub(super) space: Option<Space>,
    /// The name of the filesystem or disk, if it is backed by memory.
    pub(super) memory_disk: Option<String>,
    /// What `flumen tune probe` has measured on the first drive.
    pub(super) durable_writes_per_second: Option<u64>,
    /// The state of the data directory.
    pub(super) directory: Directory,
}

/// The state of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Directory {
    /// Formatting has not started.
    New,
    /// Formatting has started; the node finds out how far it got.
    PartlyFormatted,
    /// The directory has a superblock.
    Formatted {
        /// The number of shards.
        shards: u16,
        /// The total size of all journals.
        journals_bytes: u64,
    },
}

impl Resources {
    /// Reads the resources, and raises the soft open file limit to the hard limit.
    pub(super) fn read(config: &Config, superblock: ReadSuperblock) -> Result<Resources> {
        let root = Root::system();
        let groups = CgroupLimits::of(&root);
        let memory = root.memory_bytes();
        let stored_on = Fingerprint::of_directory(&config.data);
        Ok(Resources {
            cpus: crate::cpus(config)?,
            cpu_here: cpu_here(&root),
            cpu_of_disk: match &stored_on.disks[..] {
                [disk] => interrupts::cpu_of(&root, &disk.name),
                _ => None,
            },
            cpu_milli: groups.cpu_milli,
            memory_bytes: memory.into_iter().chain(groups.memory_bytes).min(),
            descriptors: raise_descriptors(),
            // Some filesystems, such as the kernel's virtual ones, report a size of 0.
            space: config
                .data
                .all()
                .iter()
                .filter_map(|path| Space::of(&root.nearest_existing(path)).ok())
                .filter(|space| space.total > 0)
                .reduce(|one, other| Space {
                    free: one.free.min(other.free),
                    total: one.total.min(other.total),
                }),
            memory_disk: config
                .data
                .all()
                .iter()
                .find_map(|path| memory_disk(Fingerprint::of_directory(path))),
            durable_writes_per_second: flumen_tuning::load_profile_file(&config.profile_file())
                .filter(|profile| profile.mismatch(&stored_on).is_none())
                .and_then(|profile| profile.durable_writes_per_second()),
            directory: directory(&config.data, superblock),
        })
    }
}

/// Reads field 39 of proc_pid_stat(5). Field 2 is the process name in parentheses, which can contain any
/// character.
fn cpu_here(root: &Root) -> Option<usize> {
    let stat = root.text("/proc/self/stat")?;
    stat.rsplit_once(") ")?.1.split(' ').nth(39 - 3)?.parse().ok()
}

/// Many systems start programs with a soft limit of 1,024 for compatibility, and expect programs that need
/// more to raise it.
fn raise_descriptors() -> (u64, u64) {
    let limit = getrlimit(Resource::Nofile);
    let [soft, hard] = [limit.current, limit.maximum].map(|bound| bound.unwrap_or(u64::MAX));
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        Ok(()) => (soft, hard),
        Err(error) => {
            tracing::warn!(%error, soft, hard, "failed to raise the open file limit");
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

fn directory(data: &Path, superblock: ReadSuperblock) -> Directory {
    if !shard_dir(data, ShardId(0)).exists() {
        return Directory::New;
    }
    superblock(data).map_or(Directory::PartlyFormatted, |found| Directory::Formatted {
        shards: found.shards,
        journals_bytes: found.journal_file_bytes * u64::from(found.journal_files) * u64::from(found.shards),
    })
}
