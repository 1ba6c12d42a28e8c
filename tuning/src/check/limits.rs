//! Checks for process limits: locked memory and open files. They are those of flumen.service if it is
//! installed, and otherwise those of this process.

use crate::item::{Item, Verdict};
use crate::root::Root;
use crate::service::UnitFiles;

/// Below this the glommio backend refuses to start, with or without CAP_IPC_LOCK.
const MEMLOCK_MIN: u64 = 512 * 1024;
/// Enough for the registered buffers of a few cores. Beyond the limit, registration fails silently.
const MEMLOCK_WANTED: u64 = 256 * 1024 * 1024;
/// Enough for the sockets and segment files of a small node.
const NOFILE_MIN: u64 = 1024;
/// Enough for the sockets and segment files of a node at its limits.
const NOFILE_WANTED: u64 = 65_536;
/// CAP_IPC_LOCK's bit in the capability masks.
const CAP_IPC_LOCK: u32 = 14;

/// The findings for process limits.
pub(super) fn items(root: &Root, unit: &UnitFiles) -> Vec<Item> {
    let table = root.text("/proc/self/limits").unwrap_or_default();
    vec![memlock(root, &table, unit), nofile(&table, unit)]
}

/// The hard limit that the unit sets, unless it has a suffix such as `M`.
fn of_unit(unit: &UnitFiles, key: &str) -> Option<u64> {
    match unit.value(key)?.rsplit(':').next()? {
        "infinity" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// The soft and hard limit of a row of the table.
fn limit(table: &str, row: &str) -> Option<(u64, u64)> {
    let line = table.lines().find(|line| line.starts_with(row))?;
    let mut words = line[row.len()..].split_whitespace();
    let mut next = || match words.next()? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    };
    Some((next()?, next()?))
}

fn memlock(root: &Root, table: &str, unit: &UnitFiles) -> Item {
    let item = Item::new(
        "limit.memlock",
        "Locked memory",
        "unlimited, or >= 256 MiB",
        "Memory shared with the kernel counts as locked before Linux 5.12; the glommio backend needs 512 \
         KiB to start, and falls back to slower buffers if its own exceed the limit.",
    );
    if let Some(limit) = of_unit(unit, "LimitMEMLOCK").filter(|limit| *limit >= MEMLOCK_WANTED) {
        return item.now(format!("{} in flumen.service", bytes(limit)));
    }
    let Some((soft, hard)) = limit(table, "Max locked memory") else { return item.unknown("cannot be read") };
    let capable = root
        .text("/proc/self/status")
        .and_then(|status| {
            let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?.trim().to_owned();
            u64::from_str_radix(&mask, 16).ok()
        })
        .is_some_and(|mask| mask & (1 << CAP_IPC_LOCK) != 0);
    let now =
        format!("soft {}, hard {}{}", bytes(soft), bytes(hard), if capable { ", CAP_IPC_LOCK" } else { "" });
    let fine = soft >= MEMLOCK_WANTED || (capable && soft >= MEMLOCK_MIN);
    item.now(now).unless(
        fine,
        Verdict::Warn,
        "In the unit: LimitMEMLOCK=infinity; in a shell: ulimit -l unlimited (up to the hard limit).",
    )
}

fn nofile(table: &str, unit: &UnitFiles) -> Item {
    let item = Item::new(
        "limit.nofile",
        "Open files",
        format!(">= {NOFILE_WANTED}"),
        "Each connection and open segment uses a file descriptor; at the limit, new connections are refused.",
    );
    let count = |n: u64| if n == u64::MAX { "unlimited".to_owned() } else { n.to_string() };
    // The node raises its soft limit to the hard limit.
    let (hard, now) = match (of_unit(unit, "LimitNOFILE"), limit(table, "Max open files")) {
        (Some(hard), _) => (hard, format!("{} in flumen.service", count(hard))),
        (None, Some((soft, hard))) => (hard, format!("soft {}, hard {}", count(soft), count(hard))),
        (None, None) => return item.unknown("cannot be read"),
    };
    let verdict = if hard < NOFILE_MIN { Verdict::Fail } else { Verdict::Warn };
    item.now(now).unless(
        hard >= NOFILE_WANTED,
        verdict,
        "In the unit: LimitNOFILE=1048576; for a shell, raise the hard limit in /etc/security/limits.conf.",
    )
}

fn bytes(n: u64) -> String {
    if n == u64::MAX { "unlimited".to_owned() } else { format!("{} KiB", n / 1024) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_by_row_and_unlimited_is_the_largest() {
        let table = "Limit  Soft Limit  Hard Limit  Units\n\
                     Max open files            20000                1048576              files     \n\
                     Max locked memory         unlimited            unlimited            bytes     ";
        assert_eq!(limit(table, "Max open files"), Some((20_000, 1_048_576)));
        assert_eq!(limit(table, "Max locked memory"), Some((u64::MAX, u64::MAX)));
        assert_eq!(limit(table, "Max nothing"), None);
    }
}
