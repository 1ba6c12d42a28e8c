//! Device discovery: maps a data directory to its mount and to the leaf disks below partitions, dm and md.
//! Reads only `/proc/self/mountinfo` and `/sys` below a [`Root`], and never opens a device.

use crate::root::Root;
use std::path::{Path, PathBuf};

/// The maximum depth of a device stack. Real stacks have two or three layers; the limit ends a cycle in a
/// broken tree.
const LAYERS_MAX: usize = 16;

/// The mount that contains a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The mount point.
    pub point: PathBuf,
    /// The directory of the filesystem that is mounted there.
    pub subtree: PathBuf,
    /// `ext4`, `xfs`, …
    pub filesystem: String,
    /// The mount source: `/dev/vda1`, `tmpfs`, …
    pub source: String,
    /// The mount and filesystem options, in order and without duplicates.
    pub options: Vec<String>,
    /// `major:minor` of the device.
    pub device: String,
}

impl Mount {
    /// The mounts of this process.
    pub fn all(root: &Root) -> Vec<Mount> {
        root.text("/proc/self/mountinfo").unwrap_or_default().lines().filter_map(parse_mount).collect()
    }

    /// The mount that contains `directory`, which must be absolute and canonical: the longest matching mount
    /// point, and the last of several at the same path.
    pub fn of(root: &Root, directory: &Path) -> Option<Mount> {
        Mount::all(root)
            .into_iter()
            .filter(|mount| directory.starts_with(&mount.point))
            .max_by_key(|mount| mount.point.components().count())
    }

    /// Whether a mount option is set.
    pub fn has(&self, option: &str) -> bool {
        self.options.iter().any(|have| have == option)
    }
}

/// One line of mountinfo (proc_pid_mountinfo(5)): `id parent major:minor root point options [optional…] -
/// type source super-options`.
fn parse_mount(line: &str) -> Option<Mount> {
    let (left, right) = line.split_once(" - ")?;
    let left: Vec<&str> = left.split(' ').collect();
    let right: Vec<&str> = right.splitn(3, ' ').collect();
    let mut options: Vec<String> = left.get(5)?.split(',').map(str::to_owned).collect();
    for option in right.get(2).unwrap_or(&"").split(',').filter(|option| !option.is_empty()) {
        if !options.iter().any(|have| have == option) {
            options.push(option.to_owned());
        }
    }
    Some(Mount {
        point: PathBuf::from(unescape(left.get(4)?)),
        subtree: PathBuf::from(unescape(left.get(3)?)),
        filesystem: (*right.first()?).to_owned(),
        source: unescape(right.get(1)?),
        options,
        device: (*left.get(2)?).to_owned(),
    })
}

/// Decodes the octal escapes of mountinfo and fstab: `\040` is a space.
pub(crate) fn unescape(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    let bytes = text.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let code = bytes.get(at + 1..at + 4).and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) if bytes[at] == b'\\' => {
                out.push(byte);
                at += 4;
            }
            _ => {
                out.push(bytes[at]);
                at += 1;
            }
        }
    }
    String::from_utf8_lossy_owned(out)
}

/// One whole disk, as `/sys/block` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    /// `vda`, `nvme0n1`, `loop0`, …
    pub(crate) name: String,
    /// Its directory below `/sys`, with links resolved.
    sys: PathBuf,
}

impl Disk {
    /// Hypervisors and loop devices report a default, which says nothing about the underlying disk.
    pub(crate) fn is_rotating(&self, root: &Root) -> bool {
        self.kind() == DiskKind::Real && self.text(root, "queue/rotational").as_deref() == Some("1")
    }

    /// A file below the disk's directory: `queue/scheduler`.
    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.sys.join(file)
    }

    /// The contents of a file in the disk's sysfs directory.
    pub(crate) fn text(&self, root: &Root, file: &str) -> Option<String> {
        root.text(self.path(file)).filter(|text| !text.is_empty())
    }

    /// The devices that have the disk's request queues. A multipath NVMe disk `nvme0n1` has none itself, but a hidden
    /// device `nvme0c1n1` for each controller.
    pub(crate) fn queue_owners(&self, root: &Root) -> Vec<Disk> {
        let is_path = |name: &String| {
            let Some((subsystem, rest)) = name.split_once('c').filter(|_| name.starts_with("nvme")) else {
                return false;
            };
            self.name == format!("{subsystem}{}", rest.trim_start_matches(|char: char| char.is_ascii_digit()))
        };
        let paths = root.list("/sys/block").into_iter().filter(is_path);
        let paths = Vec::from_iter(
            paths.filter_map(|name| Some(Disk { sys: root.resolve(format!("/sys/block/{name}"))?, name })),
        );
        if paths.is_empty() { vec![self.clone()] } else { paths }
    }

    /// The NUMA node of the disk's controllers, if the kernel knows it and all have the same.
    pub(crate) fn numa_node(&self, root: &Root) -> Option<usize> {
        common(self.queue_owners(root).iter().map(|owner| {
            let device = owner.path("device");
            device.ancestors().find_map(|above| usize::try_from(root.number(above.join("numa_node"))?).ok())
        }))
    }

    /// The model name, if available.
    pub(crate) fn model(&self, root: &Root) -> Option<String> {
        self.text(root, "device/model")
    }

    /// The WWID or serial number, if available.
    pub(crate) fn serial(&self, root: &Root) -> Option<String> {
        ["wwid", "device/wwid", "device/serial", "serial"].iter().find_map(|file| self.text(root, file))
    }

    /// The kind of device, which determines whether its flushes can be trusted.
    pub(crate) fn kind(&self) -> DiskKind {
        let is = |prefixes: &[&str]| prefixes.iter().any(|prefix| self.name.starts_with(prefix));
        if is(&["zram", "ram"]) {
            DiskKind::Memory
        } else if is(&["loop"]) {
            DiskKind::Loop
        } else if is(&["vd", "xvd"]) {
            DiskKind::Virtual
        } else if is(&["nbd", "rbd", "drbd"]) {
            DiskKind::Network
        } else {
            DiskKind::Real
        }
    }
}

/// The kind of a block device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskKind {
    /// NVMe, SAS or SATA: the drive itself completes a flush.
    Real,
    /// virtio or Xen: the hypervisor completes a flush.
    Virtual,
    /// A file on another filesystem.
    Loop,
    /// Another machine completes a flush.
    Network,
    /// Main memory, which does not survive a power loss.
    Memory,
}

/// The leaf disks under a mount, sorted by name. Empty if none are visible (tmpfs, NFS, overlay).
pub(crate) fn disks(root: &Root, mount: &Mount) -> Vec<Disk> {
    let mut found = Vec::new();
    if let Some(start) = block_directory(root, mount) {
        descend(root, &start, LAYERS_MAX, &mut found);
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    found.dedup();
    found
}

/// The leaf disks under a directory, which need not exist yet.
pub(crate) fn disks_under(root: &Root, directory: &Path) -> Vec<Disk> {
    Mount::of(root, &root.nearest_existing(directory)).map(|mount| disks(root, &mount)).unwrap_or_default()
}

/// The NUMA node of the disks under a directory, if the kernel knows it and all have the same.
pub fn numa_node_of(root: &Root, directory: &Path) -> Option<usize> {
    common(disks_under(root, directory).iter().map(|disk| disk.numa_node(root)))
}

fn common(mut nodes: impl Iterator<Item = Option<usize>>) -> Option<usize> {
    let first = nodes.next()?;
    first.filter(|_| nodes.all(|node| node == first))
}

/// The block device's sysfs directory, by device number or else by name. Multi-device filesystems such as
/// btrfs report a number that belongs to no device.
/// Whether the device of a mounted filesystem has left the machine.
pub(crate) fn is_removed(root: &Root, mount: &Mount) -> bool {
    // Other filesystems have no block device of their own, and a container may have no sysfs.
    ["ext4", "xfs"].contains(&mount.filesystem.as_str())
        && !root.list("/sys/dev/block").is_empty()
        && root.resolve(format!("/sys/dev/block/{}", mount.device)).is_none()
}

fn block_directory(root: &Root, mount: &Mount) -> Option<PathBuf> {
    root.resolve(format!("/sys/dev/block/{}", mount.device)).or_else(|| {
        let device = root.resolve(&mount.source).unwrap_or_else(|| PathBuf::from(&mount.source));
        let name = device.strip_prefix("/dev").ok()?.file_name()?.to_str()?.to_owned();
        root.resolve(format!("/sys/class/block/{name}"))
    })
}

fn descend(root: &Root, directory: &Path, layers: usize, found: &mut Vec<Disk>) {
    if layers == 0 {
        return;
    }
    if root.exists(directory.join("partition")) {
        if let Some(whole) = directory.parent() {
            descend(root, whole, layers - 1, found);
        }
        return;
    }
    let below = root.list(directory.join("slaves"));
    for slave in &below {
        let next = root
            .resolve(directory.join("slaves").join(slave))
            .or_else(|| root.resolve(format!("/sys/class/block/{slave}")));
        if let Some(next) = next {
            descend(root, &next, layers - 1, found);
        }
    }
    if below.is_empty()
        && let Some(name) = directory.file_name().and_then(|name| name.to_str())
    {
        found.push(Disk { name: name.to_owned(), sys: directory.to_path_buf() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_line_gives_point_type_source_and_each_option_once() {
        let line = "36 35 98:0 /mnt1 /my\\040data rw,noatime master:1 - ext4 /dev/root rw,errors=continue";
        let mount = parse_mount(line).unwrap();
        assert_eq!(mount.point, Path::new("/my data"));
        assert_eq!((mount.filesystem.as_str(), mount.source.as_str()), ("ext4", "/dev/root"));
        assert_eq!(mount.options, ["rw", "noatime", "errors=continue"]);
        assert_eq!(mount.device, "98:0");
    }

    #[test]
    fn a_malformed_mount_line_is_skipped() {
        for line in ["", " - ", "36 35 98:0 - ext4", "a b c d e f - "] {
            let _ = parse_mount(line);
        }
        assert_eq!(unescape("a\\04"), "a\\04");
    }
}
