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
    /// The mount point and the source of each bind mount in /etc/fstab.
    binds: Vec<(PathBuf, PathBuf)>,
    /// From the drop-ins of `flumen service install`.
    recorded: BTreeSet<PathBuf>,
    mounts: Vec<Mount>,
}

impl ExpectedMounts {
    /// Reads the tables. It touches none of the mounted filesystems.
    pub fn read(root: &Root) -> ExpectedMounts {
        let fstab = root.text("/etc/fstab").unwrap_or_default();
        let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
        let entries =
            Vec::from_iter(entries.map(|line| Vec::from_iter(line.split_whitespace().map(unescape))));
        let in_fstab = entries.iter().filter_map(|fields| fields.get(1).cloned());
        let binds = entries.iter().filter_map(|fields| match &fields[..] {
            [source, point, _, options, ..]
                if options.split(',').any(|one| ["bind", "rbind"].contains(&one)) =>
            {
                Some((point.into(), source.into()))
            }
            _ => None,
        });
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
            binds: binds.collect(),
            recorded: recorded.map(PathBuf::from).collect(),
            mounts: Mount::all(root),
        }
    }

    /// The outermost mount point above a directory, or above the source of its bind mount, at which nothing is
    /// mounted.
    pub fn missing(&self, directory: &Path) -> Option<PathBuf> {
        let mut directory = directory.to_owned();
        // Binds may form a cycle.
        for _ in 0..=self.binds.len() {
            let expected = self.above(&directory, self.declared.iter().chain(&self.recorded));
            if let Some(point) = expected.into_iter().find(|point| !self.is_mounted(point)) {
                return Some(point);
            }
            directory = self.source_of(&directory)?;
        }
        None
    }

    /// The path of a directory in the source of the innermost bind mount above it.
    fn source_of(&self, directory: &Path) -> Option<PathBuf> {
        let resolved = self.resolve(&std::path::absolute(directory).ok()?);
        let above = self
            .binds
            .iter()
            .filter_map(|(point, source)| Some((resolved.strip_prefix(point).ok()?, source)));
        above.min_by_key(|(rest, _)| rest.components().count()).map(|(rest, source)| source.join(rest))
    }

    /// The mount points that a new drop-in records for a directory, the outermost first.
    pub(super) fn to_record(&self, directory: &Path) -> Vec<PathBuf> {
        let mounted = self.mounts.iter().map(|mount| &mount.point).filter(|point| self.is_mounted(point));
        // An empty directory may be waiting for its drive. One with files was moved off it.
        let is_empty = self.root.list(self.resolve(directory)).is_empty();
        let recorded = self.recorded.iter().filter(|_| is_empty);
        self.above(directory, self.declared.iter().chain(recorded).chain(mounted)).into_iter().collect()
    }

    /// The mount points among `points` that a directory depends on, without `/`.
    fn above<'a>(&self, directory: &Path, points: impl Iterator<Item = &'a PathBuf>) -> BTreeSet<PathBuf> {
        let given = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let resolved = self.resolve(&given);
        // A point that is not in the mount table may be a link. The others are not touched, since they may hang.
        let is_link_to_it = |point: &Path| {
            !self.mounts.iter().any(|mount| mount.point == point) && resolved.starts_with(self.resolve(point))
        };
        let related = points
            .filter(|point| given.starts_with(point) || resolved.starts_with(point) || is_link_to_it(point));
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
