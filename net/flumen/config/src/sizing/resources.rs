//! The machine's resources, as input to sizing. They are read only here, once, before the node starts; `plan`
//! interprets them.

use super::ReadSuperblock;
use super::cgroups::CgroupLimits;
use super::interrupts;
use crate::Config;
use flumen_log::superblock::ShardLayout;
use flumen_model::{Result, ShardId};
use flumen_node::shard_dir;
use flumen_tuning::{Fingerprint, Root, Space, Topology, numa_node_of};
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
    pub(super) topology: Topology,
    /// A number that is the same at each start of this node, and differs between the nodes of one machine.
    pub(super) spread: usize,
    /// The drive of each data directory.
    pub(super) drives: Vec<Drive>,
    /// The shards' directories, once the node is formatted.
    pub(super) layout: Option<ShardLayout>,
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
    /// Whether all drives make a write durable without flushing their whole cache.
    pub(super) needs_no_flush: bool,
    /// What `flumen tune probe` has measured on the first drive.
    pub(super) durable_writes_per_second: Option<u64>,
    /// The state of the data directory.
    pub(super) directory: Directory,
}

/// The drive under a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Drive {
    pub(super) numa_node: Option<usize>,
    pub(super) free_bytes: u64,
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
        let topology = Topology::read(&root);
        let (directory, layout) = directory(&config.data, superblock);
        let spaces =
            Vec::from_iter(config.data.all().iter().map(|path| Space::of(&root.nearest_existing(path)).ok()));
        let drives = config.data.all().iter().zip(&spaces).map(|(path, space)| Drive {
            numa_node: numa_node_of(&root, path),
            free_bytes: space.map_or(0, |space| space.free),
        });
        Ok(Resources {
            cpus: crate::cpus::cpus(config, &topology)?,
            topology,
            spread: spread(&root, config),
            drives: drives.collect(),
            layout,
            cpu_of_disk: match &stored_on.disks[..] {
                [disk] => interrupts::cpu_of(&root, &disk.name),
                _ => None,
            },
            cpu_milli: groups.cpu_milli,
            memory_bytes: memory.into_iter().chain(groups.memory_bytes).min(),
            descriptors: raise_descriptors(),
            // Some filesystems, such as the kernel's virtual ones, report a size of 0.
            space: spaces.into_iter().flatten().filter(|space| space.total > 0).reduce(|one, other| Space {
                free: one.free.min(other.free),
                total: one.total.min(other.total),
            }),
            memory_disk: config
                .data
                .all()
                .iter()
                .find_map(|path| memory_disk(Fingerprint::of_directory(path))),
            needs_no_flush: config
                .data
                .all()
                .iter()
                .all(|path| Fingerprint::of_directory(path).needs_no_flush()),
            durable_writes_per_second: config
                .device_profile()
                .ok()
                .flatten()
                .and_then(|profile| profile.durable_writes_per_second()),
            directory,
        })
    }

    /// The NUMA node of each shard's drive. For a new node, it predicts the directory that the shard will get.
    pub(super) fn numa_nodes_of_shards(&self, shards: u16) -> Vec<Option<usize>> {
        let free = Vec::from_iter(self.drives.iter().map(|drive| drive.free_bytes));
        let layout = self.layout.clone().unwrap_or_else(|| ShardLayout::default().extended(0..shards, &free));
        (0..shards).map(|shard| self.drives.get(layout.directory_of(ShardId(shard)))?.numa_node).collect()
    }
}

/// The directory's id would do, but a new node has none yet. Containers have the same paths, and differ in their
/// host names or ports. The initial members of a cluster get consecutive numbers, which never collide.
fn spread(root: &Root, config: &Config) -> usize {
    let (identity, offset) = match config.number().filter(|_| !config.initial_cluster.is_empty()) {
        Some(node) => (format!("{:?}", config.initial_cluster), node.0),
        None => {
            let host = root.text("/proc/sys/kernel/hostname").unwrap_or_default();
            let data = std::path::absolute(&*config.data).unwrap_or_default();
            (format!("{host} {} {}", config.native, data.display()), 0)
        }
    };
    crc32c::crc32c(identity.as_bytes()) as usize + offset as usize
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

fn directory(data: &Path, superblock: ReadSuperblock) -> (Directory, Option<ShardLayout>) {
    if !shard_dir(data, ShardId(0)).exists() {
        return (Directory::New, None);
    }
    let Some(found) = superblock(data) else { return (Directory::PartlyFormatted, None) };
    let journals_bytes = found.journal_file_bytes * u64::from(found.journal_files) * u64::from(found.shards);
    (Directory::Formatted { shards: found.shards, journals_bytes }, Some(found.layout))
}
