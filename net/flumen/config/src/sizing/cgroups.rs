//! The CPU and memory limits of this process's cgroups. Supports cgroup v1, v2, both at once, and nesting,
//! where the lowest limit among the ancestors applies. A value that is missing, unreadable or not a number
//! means no limit.

use flumen_tuning::{Mount, Root};
use std::path::{Path, PathBuf};

/// The memory limit files. cgroup v2 has a hard limit and a throttling limit.
const MEMORY: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The limits; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CgroupLimits {
    /// The CPU quota, in thousandths of a CPU.
    pub(super) cpu_milli: Option<u64>,
    /// The memory limit.
    pub(super) memory_bytes: Option<u64>,
}

impl CgroupLimits {
    /// Reads this process's limits from the filesystem at `root`.
    pub(super) fn of(root: &Root) -> CgroupLimits {
        let all = directories(root);
        let memory = all.iter().flat_map(|group| MEMORY.map(|file| number(&root.text(group.join(file))?)));
        CgroupLimits {
            cpu_milli: all.iter().filter_map(|group| cpu_milli(root, group)).min(),
            memory_bytes: memory.flatten().min(),
        }
    }
}

/// The directories of this process's cgroups and their visible ancestors. In a container, the mount point is
/// often the container's own cgroup.
fn directories(root: &Root) -> Vec<PathBuf> {
    let groups = root.text("/proc/self/cgroup").unwrap_or_default();
    let mut all = Vec::new();
    for mount in Mount::all(root) {
        let kind = mount.filesystem.as_str();
        let point = &mount.point;
        let is_of_mount = |controllers: &str| match kind {
            "cgroup2" => controllers.is_empty(),
            _ => controllers.split(',').any(|one| mount.has(one)),
        };
        if !matches!(kind, "cgroup" | "cgroup2") {
            continue;
        }
        // `number:controllers:path`
        let mut paths = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let path = paths.find(|(controllers, _)| is_of_mount(controllers)).map_or("/", |(_, path)| path);
        // A path outside the mounted subtree does not locate this process within it.
        let leaf = point.join(Path::new(path).strip_prefix(&mount.subtree).unwrap_or(Path::new("")));
        all.extend(leaf.ancestors().take_while(|group| group.starts_with(point)).map(Path::to_path_buf));
    }
    all
}

/// Reads quota and period: `200000 100000` in one file for v2, or two files for v1.
fn cpu_milli(root: &Root, group: &Path) -> Option<u64> {
    let both = root.text(group.join("cpu.max")).or_else(|| {
        let [quota, period] =
            ["cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| root.text(group.join(file)));
        Some(format!("{} {}", quota?, period?))
    })?;
    let (quota, period) = both.split_once(' ')?;
    number(quota)?.saturating_mul(1000).checked_div(number(period)?).filter(|milli| *milli > 0)
}

/// `max`, -1 and 0 mean no limit.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits on a machine that has these files.
    fn groups(files: &[(&str, &str)]) -> CgroupLimits {
        let directory = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let file_path = directory.path().join(path);
            std::fs::create_dir_all(file_path.parent().unwrap()).unwrap();
            std::fs::write(file_path, format!("{text}\n")).unwrap();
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
    fn a_container_whose_mount_is_its_own_cgroup_gets_its_limits() {
        let files = [
            V2,
            ("proc/self/cgroup", "0::/"),
            ("sys/fs/cgroup/cpu.max", "200000 100000"),
            ("sys/fs/cgroup/memory.max", "4294967296"),
        ];
        assert_eq!(groups(&files), CgroupLimits { cpu_milli: Some(2000), memory_bytes: Some(4 * GIB) });
    }

    #[test]
    fn the_lowest_limit_of_nested_cgroups_applies() {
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
    fn a_host_path_is_resolved_below_the_mounted_cgroup() {
        let mount = |top: &str| format!("30 23 0:26 {top} /sys/fs/cgroup ro - cgroup cgroup rw,cpu");
        let quota = |group: &'static str| {
            let files = [("cpu.cfs_quota_us", "300000"), ("cpu.cfs_period_us", "100000")];
            files.map(|(file, text)| (format!("sys/fs/cgroup{group}/{file}"), text))
        };
        // The mount is the container's cgroup, its parent, or an unrelated one such as a sidecar's.
        for (top, group) in [("/docker/1f", ""), ("/docker", "/1f"), ("/kubepods/other", "")] {
            let mount = mount(top);
            let [quota, period] = quota(group);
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
    fn values_that_mean_unlimited_give_none() {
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
    fn without_cgroups_there_are_no_limits() {
        assert_eq!(groups(&[]), CgroupLimits::default());
        assert_eq!(groups(&[V2]), CgroupLimits::default());
        assert_eq!(
            groups(&[("proc/self/cgroup", "0::/a"), ("proc/self/mountinfo", " - \nx - cgroup2")]),
            CgroupLimits::default()
        );
    }
}
