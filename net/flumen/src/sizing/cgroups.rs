//! What the control groups of this process allow it. Version 1 and 2, also side by side, and groups within groups: the
//! smallest on the way up counts. What is missing, cannot be read or is no number allows everything.

use flumen_tuning::Root;
use std::path::{Path, PathBuf};

/// Where a group keeps its bounds of memory: version 2 has a hard one and one beyond which it is slowed down.
const MEMORY: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The bounds; none where there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CgroupLimits {
    /// Time on CPUs, in thousandths of one.
    pub(super) cpu_milli: Option<u64>,
    /// Bytes of memory.
    pub(super) memory_bytes: Option<u64>,
}

impl CgroupLimits {
    /// The bounds of this process on the machine below `root`.
    pub(super) fn of(root: &Root) -> CgroupLimits {
        let all = directories(root);
        let memory = all.iter().flat_map(|group| MEMORY.map(|file| number(&root.text(group.join(file))?)));
        CgroupLimits {
            cpu_milli: all.iter().filter_map(|group| cpu_milli(root, group)).min(),
            memory_bytes: memory.flatten().min(),
        }
    }
}

/// Every group that this process is in, as far up as can be seen: in a container the mount is often its own group.
fn directories(root: &Root) -> Vec<PathBuf> {
    let mounts = root.text("/proc/self/mountinfo").unwrap_or_default();
    let groups = root.text("/proc/self/cgroup").unwrap_or_default();
    let mut all = Vec::new();
    for (mount, about) in mounts.lines().filter_map(|line| line.split_once(" - ")) {
        let mut about = about.split(' ');
        let (kind, options) = (about.next().unwrap_or_default(), about.nth(1).unwrap_or_default());
        let (Some(top), Some(point)) = (mount.split(' ').nth(3), mount.split(' ').nth(4)) else { continue };
        let is_of_mount = |controllers: &str| match kind {
            "cgroup2" => controllers.is_empty(),
            _ => controllers.split(',').any(|one| options.split(',').any(|option| option == one)),
        };
        if !matches!(kind, "cgroup" | "cgroup2") {
            continue;
        }
        // `number:controllers:path`
        let mut paths = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let path = paths.find(|(controllers, _)| is_of_mount(controllers)).map_or("/", |(_, path)| path);
        // A path from outside of what is mounted here says nothing about where we are in it.
        let own = Path::new(point).join(Path::new(path).strip_prefix(top).unwrap_or(Path::new("")));
        all.extend(own.ancestors().take_while(|group| group.starts_with(point)).map(Path::to_path_buf));
    }
    all
}

/// `200000 100000` in one file, or in two of version 1.
fn cpu_milli(root: &Root, group: &Path) -> Option<u64> {
    let both = root.text(group.join("cpu.max")).or_else(|| {
        let [quota, period] =
            ["cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| root.text(group.join(file)));
        Some(format!("{} {}", quota?, period?))
    })?;
    let (quota, period) = both.split_once(' ')?;
    number(quota)?.saturating_mul(1000).checked_div(number(period)?).filter(|milli| *milli > 0)
}

/// `max`, -1 and 0 are none.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a machine of these files allows.
    fn groups(files: &[(&str, &str)]) -> CgroupLimits {
        let directory = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let place = directory.path().join(path);
            std::fs::create_dir_all(place.parent().unwrap()).unwrap();
            std::fs::write(place, format!("{text}\n")).unwrap();
        }
        CgroupLimits::of(&Root::at(directory.path()))
    }

    const V2: (&str, &str) =
        ("proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate");
    const GIB: u64 = 1 << 30;

    fn cpu(milli: u64) -> CgroupLimits {
        CgroupLimits { cpu_milli: Some(milli), memory_bytes: None }
    }

    #[test]
    fn a_container_whose_mount_is_its_own_group_is_bounded_by_it() {
        let files = [
            V2,
            ("proc/self/cgroup", "0::/"),
            ("sys/fs/cgroup/cpu.max", "200000 100000"),
            ("sys/fs/cgroup/memory.max", "4294967296"),
        ];
        assert_eq!(groups(&files), CgroupLimits { cpu_milli: Some(2000), memory_bytes: Some(4 * GIB) });
    }

    #[test]
    fn the_smallest_of_nested_groups_counts_wherever_it_stands() {
        let files = [
            V2,
            ("proc/self/cgroup", "0::/pod/box/inner"),
            ("sys/fs/cgroup/pod/cpu.max", "150000 100000"),
            ("sys/fs/cgroup/pod/memory.max", "max"),
            ("sys/fs/cgroup/pod/box/cpu.max", "400000 100000"),
            ("sys/fs/cgroup/pod/box/memory.max", "2147483648"),
            ("sys/fs/cgroup/pod/box/memory.high", "1073741824"),
            ("sys/fs/cgroup/pod/box/inner/cpu.max", "max 100000"),
            ("sys/fs/cgroup/other/cpu.max", "1000 100000"),
        ];
        assert_eq!(groups(&files), CgroupLimits { cpu_milli: Some(1500), memory_bytes: Some(GIB) });
    }

    #[test]
    fn version_1_has_a_mount_for_each_controller() {
        let mounts = "33 32 0:30 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
                      36 32 0:33 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                      42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw";
        let files = [
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", "4:memory:/a/b\n2:cpu,cpuacct:/a\n0::/"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "-1"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000"),
            ("sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_quota_us", "50000"),
            ("sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_period_us", "100000"),
            ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1073741824"),
            ("sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", "9223372036854771712"),
        ];
        assert_eq!(groups(&files), CgroupLimits { cpu_milli: Some(500), memory_bytes: Some(GIB) });
    }

    #[test]
    fn a_path_of_the_host_is_found_below_the_group_that_is_mounted() {
        let mount = |top: &str| format!("30 23 0:26 {top} /sys/fs/cgroup ro - cgroup cgroup rw,cpu");
        let quota = |group: &'static str| {
            let files = [("cpu.cfs_quota_us", "300000"), ("cpu.cfs_period_us", "100000")];
            files.map(|(file, text)| (format!("sys/fs/cgroup{group}/{file}"), text))
        };
        // The mount is the container's group, one above it, or the group of somebody else: of a side container, say.
        for (top, group) in [("/docker/1f", ""), ("/docker", "/1f"), ("/kubepods/other", "")] {
            let (mount, [quota, period]) = (mount(top), quota(group));
            let files = [
                ("proc/self/mountinfo", mount.as_str()),
                ("proc/self/cgroup", "1:cpu:/docker/1f"),
                (&quota.0, quota.1),
                (&period.0, period.1),
            ];
            assert_eq!(groups(&files), cpu(3000), "{top}");
        }
    }

    #[test]
    fn what_means_no_bound_is_none() {
        for bound in ["max 100000", "max", "-1 100000", "0 100000", "200000 0", "", "x y", "200000"] {
            let files = [V2, ("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/cpu.max", bound)];
            assert_eq!(groups(&files), CgroupLimits::default(), "{bound:?}");
        }
        for bound in ["max", "-1", "0", "", "99999999999999999999999"] {
            let files = [V2, ("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/memory.max", bound)];
            assert_eq!(groups(&files), CgroupLimits::default(), "{bound:?}");
        }
        let huge =
            [V2, ("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/cpu.max", "18446744073709551615 100000")];
        assert!(groups(&huge).cpu_milli.unwrap() > 1_000_000, "more than any machine has");
    }

    #[test]
    fn without_control_groups_nothing_is_bounded() {
        assert_eq!(groups(&[]), CgroupLimits::default());
        assert_eq!(groups(&[V2]), CgroupLimits::default());
        assert_eq!(
            groups(&[("proc/self/cgroup", "0::/a"), ("proc/self/mountinfo", " - \nx - cgroup2")]),
            CgroupLimits::default()
        );
    }
}
