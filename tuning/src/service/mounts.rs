//! The mount points on which a directory depends. Without its mount, a data directory looks like a new one on the
//! system disk.

use super::unit_files::{LOCAL_UNITS, UnitFile, words};
use crate::device::{Mount, unescape};
use crate::root::Root;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// The key with which a drop-in records a mount point. systemd ignores keys that start with `X-`.
pub(super) const RECORD_KEY: &str = "X-FlumenMountPoint";
/// The kernel's limit on the symbolic links in one path.
const LINKS_MAX: usize = 40;

/// The mount points that a machine should have, and those that it has.
pub struct ExpectedMounts {
    root: Root,
    /// From /etc/fstab and the operator's mount units.
    declared: BTreeSet<PathBuf>,
    /// From the drop-ins of `flumen service install`.
    recorded: BTreeSet<PathBuf>,
    mounts: Vec<Mount>,
}

impl ExpectedMounts {
    /// Reads the tables. It touches none of the mounted filesystems.
    pub fn read(root: &Root) -> ExpectedMounts {
        let fstab = root.text("/etc/fstab").unwrap_or_default();
        let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
        let in_fstab = entries.filter_map(|line| line.split_whitespace().nth(1).map(unescape));
        let units = UnitFile::all_in(root, Path::new(LOCAL_UNITS), "mount");
        let in_units = units.iter().flat_map(|unit| unit.values("Where"));
        // A machine with several nodes has several units.
        let services = root.list(LOCAL_UNITS).into_iter().filter(|name| name.starts_with("flumen"));
        let drop_ins =
            services.flat_map(|name| UnitFile::all_in(root, &Path::new(LOCAL_UNITS).join(name), "conf"));
        let recorded = drop_ins.flat_map(|file| file.values(RECORD_KEY)).flat_map(|value| words(&value));
        ExpectedMounts {
            root: root.clone(),
            declared: in_fstab.chain(in_units).map(PathBuf::from).filter(|path| path.is_absolute()).collect(),
            recorded: recorded.map(PathBuf::from).collect(),
            mounts: Mount::all(root),
        }
    }

    /// The outermost mount point above a directory at which nothing is mounted.
    pub fn missing(&self, directory: &Path) -> Option<PathBuf> {
        let expected = self.above(directory, self.declared.iter().chain(&self.recorded));
        expected.into_iter().find(|point| !self.is_mounted(point))
    }

    /// The mount points that a new drop-in records for a directory, the outermost first.
    pub(super) fn to_record(&self, directory: &Path) -> Vec<PathBuf> {
        let mounted = self.mounts.iter().map(|mount| &mount.point).filter(|point| self.is_mounted(point));
        // An empty directory may be waiting for its drive. One with files was moved off it.
        let is_empty = self.root.list(self.resolve(directory)).is_empty();
        let recorded = self.recorded.iter().filter(|_| is_empty);
        self.above(directory, self.declared.iter().chain(recorded).chain(mounted)).into_iter().collect()
    }

    /// Those of `points` that a directory depends on, without `/`.
    fn above<'a>(&self, directory: &Path, points: impl Iterator<Item = &'a PathBuf>) -> BTreeSet<PathBuf> {
        let given = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let resolved = self.resolve(&given);
        let related = points.filter(|point| given.starts_with(point) || resolved.starts_with(point));
        related.map(|point| self.resolve(point)).filter(|point| point.parent().is_some()).collect()
    }

    fn is_mounted(&self, point: &Path) -> bool {
        let outer =
            self.mounts.iter().filter(|mount| point.starts_with(&mount.point) && mount.point != point);
        let outer = outer.max_by_key(|mount| mount.point.components().count());
        // The unit's sandbox binds each writable directory onto itself, whether or not its drive is there.
        let is_bound_to_itself = |mount: &Mount| {
            outer.is_some_and(|outer| {
                let below = point.strip_prefix(&outer.point).unwrap_or(point);
                mount.device == outer.device && mount.subtree == outer.subtree.join(below)
            })
        };
        // Without a mount table, nothing is known to be missing.
        self.mounts.is_empty()
            || self.mounts.iter().any(|mount| mount.point == point && !is_bound_to_itself(mount))
    }

    /// An absolute path without symbolic links. Unlike `canonicalize`, it works below a missing or broken mount.
    pub(super) fn resolve(&self, path: &Path) -> PathBuf {
        let mut links_left = LINKS_MAX;
        self.follow(PathBuf::from("/"), path, &mut links_left)
    }

    fn follow(&self, mut resolved: PathBuf, path: &Path, links_left: &mut usize) -> PathBuf {
        for component in path.components() {
            match component {
                Component::ParentDir => drop(resolved.pop()),
                Component::CurDir => {}
                _ => resolved.push(component),
            }
            if *links_left > 0
                && let Ok(target) = std::fs::read_link(self.root.path(&resolved))
            {
                *links_left -= 1;
                resolved.pop();
                resolved = self.follow(resolved, &target, links_left);
            }
        }
        resolved
    }
}
