//! The settings of each profile, and the changes that a machine needs to get them. It only reads.

use super::undo_log::Entries;
use super::{Change, interrupts, read};
use crate::args::{PlanArgs, TuneArea, TuneProfile};
use crate::check::cpu::{CPUS, EXIT_LATENCY_US_MAX};
use crate::check::net::BACKLOG;
use crate::device::{self, Disk};
use crate::root::Root;
use crate::service::ExpectedMounts;
use clap::ValueEnum;

pub(super) struct Planner<'a> {
    pub(super) root: &'a Root,
    pub(super) args: &'a PlanArgs,
    applied: &'a Entries,
    changes: Vec<Change>,
    pub(super) notes: Vec<String>,
}

/// Returns the changes, and notes on what cannot be tuned. `applied` is what an earlier `apply` changed.
pub(super) fn plan(root: &Root, args: &PlanArgs, applied: &Entries) -> (Vec<Change>, Vec<String>) {
    let mut planner = Planner { root, args, applied, changes: Vec::new(), notes: Vec::new() };
    for area in TuneArea::value_variants().iter().filter(|area| !args.skip.contains(area)) {
        match area {
            TuneArea::Cpu => planner.cpu(),
            TuneArea::Irq => interrupts::plan(&mut planner),
            TuneArea::Disk => args.data.iter().for_each(|data| planner.disks(data)),
            TuneArea::Network => planner.network(),
            TuneArea::Limits => planner.limits(),
        }
    }
    for path in applied.keys() {
        planner.derive(path, "An earlier apply changed this, and this one does not need it.", Some);
    }
    planner.changes.retain(|change| change.old != change.new);
    (planner.changes, planner.notes)
}

impl Planner<'_> {
    /// Plans a value that depends on the untuned one. A setting that this kernel lacks, or that is already
    /// planned, is skipped.
    fn derive(&mut self, path: &str, reason: &'static str, value: impl FnOnce(String) -> Option<String>) {
        let is_new = self.changes.iter().all(|change| change.path != path);
        let Some(now) = read(self.root, path).filter(|_| is_new) else { return };
        let entry = self.applied.get(path).filter(|entry| entry.written.contains(&now));
        if let Some(new) = value(entry.map_or(&now, |entry| &entry.original).clone()) {
            self.changes.push(Change::planned(path, &now, &new, reason));
        }
    }

    pub(super) fn set(&mut self, path: &str, value: &str, reason: &'static str) {
        self.derive(path, reason, |_| Some(value.to_owned()));
    }

    /// Raises the last number of a sysctl, and never lowers it.
    fn raise(&mut self, sysctl: &str, minimum: u64, reason: &'static str) {
        self.derive(&format!("/proc/sys/{sysctl}"), reason, |old| {
            let (others, last) = old.split_at(old.rfind(' ').map_or(0, |at| at + 1));
            Some(format!("{others}{}", last.parse::<u64>().ok()?.max(minimum)))
        });
    }

    fn cpu(&mut self) {
        let root = self.root;
        let policies = root.list(format!("{CPUS}/cpufreq"));
        if policies.is_empty() {
            self.notes.push(
                "this kernel does not control the CPU frequency; set it in the firmware or the hypervisor"
                    .into(),
            );
        }
        for policy in policies.iter().map(|name| format!("{CPUS}/cpufreq/{name}")) {
            if root
                .text(format!("{policy}/scaling_available_governors"))
                .is_none_or(|all| all.contains("performance"))
            {
                self.set(
                    &format!("{policy}/scaling_governor"),
                    "performance",
                    "Frequency scaling delays the first request after an idle period.",
                );
            }
        }
        self.set(
            "/proc/sys/kernel/numa_balancing",
            "0",
            "NUMA balancing causes page faults on pinned cores.",
        );
        if self.args.profile != TuneProfile::Latency {
            return;
        }
        for states in root.list(CPUS).iter().map(|cpu| format!("{CPUS}/{cpu}/cpuidle")) {
            for state in root.list(&states) {
                if root.number(format!("{states}/{state}/latency")).is_some_and(|us| us > EXIT_LATENCY_US_MAX)
                {
                    self.set(
                        &format!("{states}/{state}/disable"),
                        "1",
                        "A deep idle state delays each wake-up. Disabling it costs power.",
                    );
                }
            }
        }
    }

    fn disks(&mut self, data: &std::path::Path) {
        if let Some(point) = ExpectedMounts::read(self.root).missing(data) {
            let (data, point) = (data.display(), point.display());
            return self
                .notes
                .push(format!("the drive of {data} is not tuned; mount {point}, and repeat this"));
        }
        let disks = device::disks_under(self.root, data);
        if disks.is_empty() {
            self.notes.push(format!("found no block device under {}; check --data", data.display()));
        }
        for disk in disks {
            self.notes.push(format!("{} is on {}", data.display(), disk.name));
            if disk.is_rotating(self.root) {
                self.notes.push(format!("{} is a rotating disk, so it keeps its scheduler", disk.name));
                continue;
            }
            disk.queue_owners(self.root).iter().for_each(|owner| self.queue(owner));
        }
    }

    fn queue(&mut self, disk: &Disk) {
        let queue = disk.path("queue").display().to_string();
        if matches!(read(self.root, &format!("{queue}/scheduler")).as_deref(), Some("bfq" | "mq-deadline")) {
            self.notes.push(format!(
                "without a scheduler, {} ignores I/O priorities (ionice, the scrub); --skip disk keeps them",
                disk.name
            ));
        }
        self.set(
            &format!("{queue}/scheduler"),
            "none",
            "A node orders its own writes, so a scheduler only adds latency.",
        );
        self.set(
            &format!("{queue}/nomerges"),
            "2",
            "A node batches its writes, so the search for merges only costs CPU time.",
        );
        if self.args.profile == TuneProfile::Latency {
            self.set(
                &format!("{queue}/rq_affinity"),
                "2",
                "A write completes on the core that submitted it.",
            );
        }
    }

    fn network(&mut self) {
        for backlog in ["net/core/somaxconn", "net/ipv4/tcp_max_syn_backlog"] {
            self.raise(backlog, BACKLOG as u64, "After a restart, all clients connect at once.");
        }
        self.set(
            "/proc/sys/net/ipv4/tcp_slow_start_after_idle",
            "0",
            "A briefly idle connection keeps its congestion window.",
        );
        match self.args.profile {
            TuneProfile::Latency => {
                self.set("/proc/sys/net/ipv4/tcp_autocorking", "0", "A small response is sent at once.")
            }
            TuneProfile::Throughput => {
                for buffer in ["net/ipv4/tcp_rmem", "net/ipv4/tcp_wmem"] {
                    self.raise(buffer, 16 << 20, "Larger socket buffers fill a fast or long link.");
                }
                self.raise(
                    "net/core/netdev_max_backlog",
                    16_384,
                    "A burst of packets is queued instead of dropped.",
                );
            }
        }
    }

    fn limits(&mut self) {
        for (files, minimum) in [("fs/nr_open", 1 << 20), ("fs/file-max", 2 << 20)] {
            self.raise(
                files,
                minimum,
                "Each connection and open segment takes a file descriptor, up to the unit's LimitNOFILE.",
            );
        }
        self.raise("vm/max_map_count", 262_144, "Each large buffer may take a memory mapping.");
    }
}
