//! Kernel checks: version, io_uring access and clock source.

use crate::item::{Item, Verdict};
use crate::root::{Fact, Root};
use crate::service::{UnitFiles, ids_of};

/// This version has every feature that a node uses, and does not count io_uring memory as locked.
const KERNEL_WANTED: (u32, u32) = (6, 1);
/// CAP_SYS_ADMIN's bit in the capability masks.
const CAP_SYS_ADMIN: u32 = 21;

/// The finding when io_uring is unavailable.
const REFUSED: &str = "refused: nodes use the plain backend";

/// The kernel findings.
pub(super) fn items(root: &Root, ring: Option<Result<(), String>>, unit: &UnitFiles) -> Vec<Item> {
    vec![version(root), io_uring(root, ring, unit), clocksource(root)]
}

fn version(root: &Root) -> Item {
    let item = Item::new(
        "kernel.version",
        "Kernel",
        format!(">= {}.{}", KERNEL_WANTED.0, KERNEL_WANTED.1),
        "A node uses io_uring for disk and network I/O, which older kernels support only partly or not at \
         all.",
    );
    let Some(release) = root.text("/proc/sys/kernel/osrelease") else {
        return item.unknown("cannot be read");
    };
    let Some(found) = parse_version(&release) else { return item.unknown(release) };
    // RHEL 9 keeps the number 5.14, and takes io_uring from newer kernels.
    let fine = found >= KERNEL_WANTED || release.contains(".el9");
    item.now(release).unless(fine, Verdict::Warn, "Install a newer kernel.")
}

/// Major and minor of a release such as `6.1.0-13-amd64`.
fn parse_version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Uses the result of creating a ring, or for a copy of another machine its sysctl.
fn io_uring(root: &Root, ring: Option<Result<(), String>>, unit: &UnitFiles) -> Item {
    let item = Item::new(
        "kernel.io_uring",
        "io_uring allowed",
        "allowed",
        "Without io_uring a node uses the plain I/O backend, which has higher ack latency and CPU usage.",
    );
    // The service has other rights than this process, which usually is root's.
    if unit.is_installed() && root.number("/proc/sys/kernel/io_uring_disabled") == Some(1) {
        let user = unit.user();
        let group = root.number("/proc/sys/kernel/io_uring_group");
        if !ids_of(&user, "-G").into_iter().any(|id| Some(id.into()) == group) {
            return item.now("refused to flumen.service").verdict(Verdict::Warn).remedy(format!(
                "As root: sysctl -w kernel.io_uring_group=$(id -g {user}) (and a line in /etc/sysctl.d to keep it)."
            ));
        }
    }
    match ring {
        Some(Ok(())) => return item.now("allowed: a ring was made"),
        Some(Err(what_to_allow)) => return item.now(REFUSED).verdict(Verdict::Warn).remedy(what_to_allow),
        None => {}
    }
    let switch = match root.read("/proc/sys/kernel/io_uring_disabled") {
        Fact::Value(text) => text,
        // The sysctl was added in Linux 6.6. Before that only seccomp can forbid io_uring.
        Fact::Absent => return item.now("no switch in this kernel"),
        Fact::Unreadable => return item.unknown("cannot be read"),
    };
    let remedy = "As root: sysctl -w kernel.io_uring_disabled=0 (and a line in /etc/sysctl.d to keep it).";
    match switch.as_str() {
        "0" => item.now("0 (everybody)"),
        "1" if admitted(root) => item.now("1 (admitted: by group or capability)"),
        "1" => item.now("1 (only kernel.io_uring_group)").verdict(Verdict::Warn).remedy(
            "As root: sysctl -w kernel.io_uring_group=GID with a group of the node's user, or \
             kernel.io_uring_disabled=0.",
        ),
        "2" => item.now("2 (nobody)").verdict(Verdict::Warn).remedy(remedy),
        other => item.unknown(other),
    }
}

/// Whether this process may use io_uring when `kernel.io_uring_disabled` is 1.
fn admitted(root: &Root) -> bool {
    let status = root.text("/proc/self/status").unwrap_or_default();
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let capable = field("CapEff:")
        .and_then(|mask| u64::from_str_radix(mask, 16).ok())
        .is_some_and(|mask| mask & (1 << CAP_SYS_ADMIN) != 0);
    let group = root.text("/proc/sys/kernel/io_uring_group").unwrap_or_default();
    let member = ["Gid:", "Groups:"]
        .iter()
        .filter_map(|name| field(name))
        .any(|groups| groups.split_whitespace().any(|have| have == group));
    capable || member
}

fn clocksource(root: &Root) -> Item {
    const DIRECTORY: &str = "/sys/devices/system/clocksource/clocksource0";
    /// Clock sources that are read in user space. Others cost a system call and often a device access.
    const FAST: [&str; 5] =
        ["tsc", "kvm-clock", "hyperv_clocksource_tsc_page", "arch_sys_counter", "riscv_clocksource"];
    let item = Item::new(
        "kernel.clocksource",
        "Clock source",
        "tsc (or the hypervisor's own)",
        "A node reads the clock several times per request, and a slow source costs microseconds each time.",
    );
    let Some(now) = root.text(format!("{DIRECTORY}/current_clocksource")) else { return item.absent() };
    let available = root.text(format!("{DIRECTORY}/available_clocksource")).unwrap_or_default();
    let better = FAST.iter().find(|name| available.split_whitespace().any(|have| have == **name));
    let fine = FAST.contains(&now.as_str());
    let remedy = match better {
        Some(name) => format!("As root: echo {name} > {DIRECTORY}/current_clocksource"),
        None => "The kernel found its fast clock unstable; see `dmesg | grep -i tsc`.".to_owned(),
    };
    item.now(now).unless(fine, Verdict::Warn, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_distributions_compare_as_numbers() {
        assert_eq!(parse_version("6.1.0-13-amd64"), Some((6, 1)));
        assert_eq!(parse_version("5.10-rc1"), Some((5, 10)));
        assert!(parse_version("6.1").unwrap() > parse_version("5.19").unwrap());
        assert_eq!(parse_version("unknown"), None);
    }
}
