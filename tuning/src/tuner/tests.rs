//! Tests of the tuner on a fixture tree, with kills and with a kernel that refuses or alters values.

use super::apply::{Writer, apply, undo};
use super::plan::plan;
use super::undo_log::{FILE, UndoLog};
use super::*;
use crate::args::TuneProfile::{self, Latency, Throughput};
use crate::args::{PlanArgs, RootArgs};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

const BACKLOG: &str = "/proc/sys/net/core/somaxconn";
const GOVERNOR: &str = "/sys/devices/system/cpu/cpufreq/policy0/scaling_governor";
const IRQ: &str = "/proc/irq/9/smp_affinity_list";
/// Each setting as it is untuned, for latency and for throughput.
const SETTINGS: [(&str, [&str; 3]); 9] = [
    (BACKLOG, ["128", "4096", "4096"]),
    (GOVERNOR, ["powersave", "performance", "performance"]),
    (IRQ, ["0-7", "6", "4"]),
    ("/proc/irq/10/smp_affinity_list", ["0-7", "6", "5"]),
    ("/proc/sys/net/ipv4/tcp_rmem", ["4096 8192 65536", "4096 8192 65536", "4096 8192 16777216"]),
    ("/proc/sys/fs/file-max", ["9223372036854775807"; 3]),
    ("/proc/sys/fs/nr_open", ["1024", "1048576", "1048576"]),
    ("/sys/devices/system/cpu/cpu0/cpuidle/state1/disable", ["0"; 3]),
    ("/sys/devices/system/cpu/cpu0/cpuidle/state2/disable", ["0", "1", "0"]),
];
const FACTS: [(&str, &str); 8] = [
    ("/sys/devices/system/cpu/online", "0-7"),
    ("/sys/devices/system/cpu/isolated", "7"),
    ("/sys/devices/system/cpu/cpu0/cpuidle/state1/latency", "2"),
    ("/sys/devices/system/cpu/cpu0/cpuidle/state2/latency", "400"),
    ("/sys/class/net/eth0/device/local_cpulist", "4-9"),
    ("/sys/class/net/eth0/device/msi_irqs/9", "msix"),
    ("/sys/class/net/eth0/device/msi_irqs/10", "msix"),
    ("/sys/class/net/veth0/mtu", "1500"),
];

struct Machine {
    root: Root,
    _directory: tempfile::TempDir,
}

impl Machine {
    fn new() -> Machine {
        let directory = tempfile::tempdir().unwrap();
        let machine = Machine { root: Root::at(directory.path()), _directory: directory };
        SETTINGS.iter().for_each(|(path, values)| machine.put(path, &values[0].replace(' ', "\t")));
        FACTS.iter().for_each(|(path, value)| machine.put(path, value));
        machine
    }

    fn put(&self, path: &str, value: &str) {
        std::fs::create_dir_all(self.root.path(path).parent().unwrap()).unwrap();
        std::fs::write(self.root.path(path), value).unwrap();
    }

    fn apply(&self, profile: TuneProfile, write: Writer<'_>) -> io::Result<Vec<Change>> {
        let machine = RootArgs { root: self.root.path("/") };
        let args = PlanArgs {
            config: None,
            profile,
            data: vec!["/data".into(), "/data/same-disk".into()],
            cores: Some([4, 5].into()),
            skip: Vec::new(),
            machine,
        };
        let mut log = UndoLog::lock(&self.root)?;
        let (mut changes, _) = plan(&self.root, &args, &log.entries);
        apply(&mut log, &mut changes, write).map(|()| changes)
    }

    fn undo(&self, write: Writer<'_>) -> Vec<Change> {
        undo(&mut UndoLog::lock(&self.root).unwrap(), write).unwrap()
    }

    /// The paths whose values are not those of a column of [`SETTINGS`].
    fn differences(&self, column: usize) -> Vec<&'static str> {
        SETTINGS
            .iter()
            .filter(|(path, values)| read(&self.root, path).unwrap() != values[column])
            .map(|row| row.0)
            .collect()
    }
}

#[test]
fn profiles_replace_each_other_and_undo_returns_to_the_untuned_machine() {
    let machine = Machine::new();
    for (profile, column) in [(Latency, 1), (Throughput, 2), (Latency, 1)] {
        machine.apply(profile, &write).unwrap();
        assert_eq!(machine.differences(column), [""; 0]);
        assert!(machine.apply(profile, &write).unwrap().is_empty());
    }
    machine.undo(&write);
    assert_eq!((machine.differences(0), machine.root.exists(FILE)), (vec![], false));
}

#[test]
fn undo_restores_everything_after_a_kill_before_or_after_any_write() {
    let survives = |steps: &usize| {
        let machine = Machine::new();
        let left = Cell::new(*steps);
        let step = || left.set(left.get().checked_sub(1).unwrap_or_else(|| resume_unwind(Box::new(()))));
        let mortal = |root: &Root, path: &str, value: &str| {
            step();
            write(root, path, value).inspect(|()| step())
        };
        let all =
            || (machine.apply(Latency, &mortal), machine.apply(Throughput, &mortal), machine.undo(&mortal));
        let result = catch_unwind(AssertUnwindSafe(all));
        machine.undo(&write);
        assert_eq!(machine.differences(0), [""; 0], "killed after {steps} steps");
        result.is_ok()
    };
    assert_eq!((0..100).find(survives), Some(32));
}

#[test]
fn another_programs_value_survives_undo_and_becomes_the_original_of_a_later_apply() {
    for is_applied_again in [false, true] {
        let machine = Machine::new();
        machine.apply(Latency, &write).unwrap();
        machine.put(GOVERNOR, "schedutil");
        if is_applied_again {
            machine.apply(Latency, &write).unwrap();
        }
        assert_eq!(
            machine.undo(&write).iter().any(|change| change.outcome == Outcome::LeftAlone),
            !is_applied_again
        );
        assert_eq!(
            (machine.differences(0), read(&machine.root, GOVERNOR).unwrap().as_str()),
            (vec![GOVERNOR], "schedutil")
        );
    }
}

#[test]
fn refused_and_altered_values_are_reported_and_stop_nothing_else() {
    let machine = Machine::new();
    let kernel = |root: &Root, path: &str, value: &str| match path {
        IRQ | GOVERNOR => Err(rustix::io::Errno::IO.into()),
        BACKLOG => write(root, path, "1024"),
        _ => write(root, path, value),
    };
    let changes = machine.apply(Latency, &kernel).unwrap();
    let outcome = |path| changes.iter().find(|change| change.path == path).unwrap().outcome;
    assert_eq!([BACKLOG, GOVERNOR, IRQ].map(outcome), [Outcome::Failed, Outcome::Failed, Outcome::Managed]);
    assert_eq!(machine.differences(1), [BACKLOG, GOVERNOR, IRQ]);
    machine.undo(&kernel);
    assert_eq!((machine.undo(&write).len(), machine.differences(0)), (1, vec![]));
}

#[test]
fn nothing_changes_without_a_usable_undo_log() {
    let machine = Machine::new();
    let other = UndoLog::lock(&machine.root).unwrap();
    assert_eq!(machine.apply(Latency, &write).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    drop(other);
    machine.put("/var/lib/flumen-tune/undo.new/obstacle", "");
    assert!(machine.apply(Latency, &write).is_err());
    machine.put(FILE, "{");
    assert_eq!(machine.apply(Latency, &write).unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert_eq!(machine.differences(0), [""; 0]);
}

#[test]
fn irqbalance_keeps_its_interrupts_and_a_reboot_leaves_nothing_to_undo() {
    let machine = Machine::new();
    machine.put("/proc/77/comm", "irqbalance");
    machine.apply(Latency, &write).unwrap();
    machine.put("/proc/sys/kernel/random/boot_id", "later");
    machine.undo(&write);
    assert_eq!(machine.differences(1), [IRQ, SETTINGS[3].0]);
}
