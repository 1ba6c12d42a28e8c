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

/// An entry of /etc/fstab, or a mount unit of the operator.
struct DeclaredMount {
    source: PathBuf,
    point: PathBuf,
    options: String,
}

impl DeclaredMount {
    fn of_fstab_line(line: &str) -> Option<DeclaredMount> {
        let mut fields = line.split_whitespace().map(unescape);
        let source = fields.next().filter(|source| !source.starts_with('#'))?.into();
        Some(DeclaredMount {
            source,
            point: fields.next()?.into(),
            options: fields.nth(1).unwrap_or_default(),
        })
    }

    fn of_unit(unit: &UnitFile) -> Option<DeclaredMount> {
        let [source, point, options] = ["What", "Where", "Options"].map(|key| unit.values(key).pop());
        Some(DeclaredMount {
            source: source.unwrap_or_default().into(),
            point: point?.into(),
            options: options.unwrap_or_default(),
        })
    }

    fn is_bind(&self) -> bool {
        self.options.split(',').any(|option| ["bind", "rbind"].contains(&option))
    }

    /// Whether the entry names the part of its parent's filesystem that `mount` shows, as a btrfs subvolume or as
    /// the source of a bind mount.
    fn selects(&self, mount: &Mount) -> bool {
        let names_subvolume = |option: &str| match option.split_once('=') {
            Some(("subvol", path)) => Path::new("/").join(path) == mount.subtree,
            Some(("subvolid", _)) => mount.has(option),
            _ => false,
        };
        self.options.split(',').any(names_subvolume) || (self.is_bind() && self.source == self.point)
    }
}

/// The mount points that a machine should have, and those that it has.
pub struct ExpectedMounts {
    root: Root,
    declared: Vec<DeclaredMount>,
    /// From the drop-ins of `flumen service install`.
    recorded: BTreeSet<PathBuf>,
    mounts: Vec<Mount>,
}

impl ExpectedMounts {
    /// Reads the tables. It touches none of the mounted filesystems.
    pub fn read(root: &Root) -> ExpectedMounts {
        let fstab = root.text("/etc/fstab").unwrap_or_default();
        let units = UnitFile::all_in(root, Path::new(LOCAL_UNITS), "mount");
        let declared = fstab.lines().filter_map(DeclaredMount::of_fstab_line);
        let declared = declared.chain(units.iter().filter_map(DeclaredMount::of_unit));
        // A machine with several nodes has several units.
        let services = root.list(LOCAL_UNITS).into_iter().filter(|name| name.starts_with("flumen"));
        let drop_ins =
            services.flat_map(|name| UnitFile::all_in(root, &Path::new(LOCAL_UNITS).join(name), "conf"));
        let recorded = drop_ins.flat_map(|file| file.values(RECORD_KEY)).flat_map(|value| words(&value));
        ExpectedMounts {
            root: root.clone(),
            declared: declared.filter(|mount| mount.point.is_absolute()).collect(),
            recorded: recorded.map(PathBuf::from).collect(),
            mounts: Mount::all(root),
        }
    }

    /// The outermost mount point above a directory, or above the source of its bind mount, at which nothing is
    /// mounted.
    pub fn missing(&self, directory: &Path) -> Option<PathBuf> {
        let mut directory = directory.to_owned();
        // Binds may form a cycle.
        for _ in 0..=self.declared.len() {
            let expected = self.above(&directory, self.declared_points().chain(&self.recorded));
            if let Some(point) = expected.into_iter().find(|point| !self.is_mounted(point)) {
                return Some(point);
            }
            directory = self.source_of(&directory)?;
        }
        None
    }

    fn declared_points(&self) -> impl Iterator<Item = &PathBuf> {
        self.declared.iter().map(|mount| &mount.point)
    }

    /// The path of a directory in the source of the innermost bind mount above it.
    fn source_of(&self, directory: &Path) -> Option<PathBuf> {
        let resolved = self.resolve(&std::path::absolute(directory).ok()?);
        let binds = self.declared.iter().filter(|mount| mount.is_bind());
        let above = binds.filter_map(|bind| Some((resolved.strip_prefix(&bind.point).ok()?, &bind.source)));
        above.min_by_key(|(rest, _)| rest.components().count()).map(|(rest, source)| source.join(rest))
    }

    /// The mount points that a new drop-in records for a directory, the outermost first.
    pub(super) fn to_record(&self, directory: &Path) -> Vec<PathBuf> {
        let mounted = self.mounts.iter().map(|mount| &mount.point).filter(|point| self.is_mounted(point));
        // An empty directory may be waiting for its drive. One with files was moved off it.
        let is_empty = self.root.list(self.resolve(directory)).is_empty();
        let recorded = self.recorded.iter().filter(|_| is_empty);
        self.above(directory, self.declared_points().chain(recorded).chain(mounted)).into_iter().collect()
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
        let is_declared =
            |mount: &Mount| self.declared.iter().any(|entry| entry.point == point && entry.selects(mount));
        let mut here = self.mounts.iter().filter(|mount| mount.point == point);
        // Without a mount table, nothing is known to be missing.
        self.mounts.is_empty() || here.any(|mount| !is_bound_to_itself(mount) || is_declared(mount))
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
