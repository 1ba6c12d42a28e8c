//! Golden tests of `tune check` against fixture trees of `/proc` and `/sys`, one per machine. After an
//! intended change, run with `BLESS=1` and review the diff.
#![allow(clippy::unwrap_used)]

use flumen_tuning::{LiveFacts, NodeFacts, Root, Space, Verdict, check, render};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

const ENOUGH: Space = Space { free: 500 << 30, total: 1000 << 30 };

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

/// Unpacks a tree: `path = text` with `\n` and `\t`, `path -> link`, `#` for notes.
fn unpack(name: &str) -> (tempfile::TempDir, Root) {
    let directory = tempfile::tempdir().unwrap();
    for line in fs::read_to_string(fixture(&format!("{name}.tree"))).unwrap().lines() {
        if line.starts_with('#') || line.is_empty() {
            continue;
        }
        let (path, text, link) = match (line.split_once(" -> "), line.split_once(" = ")) {
            (Some((path, target)), None) => (path, target, true),
            (None, Some((path, text))) => (path, text, false),
            other => panic!("a line of {name} is neither a file nor a link: {line:?} {other:?}"),
        };
        let place = directory.path().join(path.trim_start_matches('/'));
        fs::create_dir_all(place.parent().unwrap()).unwrap();
        if link {
            symlink(text, place).unwrap();
        } else {
            fs::write(place, text.replace("\\n", "\n").replace("\\t", "\t") + "\n").unwrap();
        }
    }
    let root = Root::at(directory.path());
    (directory, root)
}

fn golden(name: &str, text: &str) {
    let path = fixture(name);
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, text).unwrap();
    }
    let wanted = fs::read_to_string(&path).unwrap_or_default();
    assert!(wanted == text, "{} differs; now it is:\n{text}", path.display());
}

fn machine(name: &str, space: Option<Space>) -> flumen_tuning::Report {
    let (_directory, root) = unpack(name);
    check(&root, Path::new("/var/lib/flumen"), LiveFacts { space, io_uring: None }, &NodeFacts::default())
}

#[test]
fn a_small_virtual_machine_matches_its_golden_report() {
    let report = machine("vm", Some(Space { free: 9 << 30, total: 20 << 30 }));
    assert_eq!(report.exit_code(false), 0);
    assert_eq!(report.exit_code(true), 1);
    golden("vm.txt", &render(&report, false));
}

#[test]
fn a_tuned_server_has_no_warning() {
    let report = machine("server", Some(ENOUGH));
    let warned: Vec<&str> =
        report.items.iter().filter(|i| i.verdict == Verdict::Warn).map(|i| i.id.as_str()).collect();
    assert_eq!(warned, [""; 0]);
    assert_eq!(report.devices, ["nvme1n1"]);
    golden("server.txt", &render(&report, false));
}

#[test]
fn a_stack_of_devices_is_followed_to_its_leaves_and_every_fault_is_named() {
    let report = machine("stack", Some(Space { free: 1 << 30, total: 20 << 30 }));
    assert_eq!(report.devices, ["nvme0n1", "sda"]);
    assert_eq!(report.exit_code(false), 3);
    for id in ["limit.nofile", "fs.barriers", "fs.space"] {
        assert_eq!(report.item(id).unwrap().verdict, Verdict::Fail, "{id}");
    }
    // The plain backend needs none of these.
    for id in ["kernel.version", "kernel.io_uring", "limit.memlock"] {
        assert_eq!(report.item(id).unwrap().verdict, Verdict::Warn, "{id}");
    }
    golden("stack.txt", &render(&report, false));
}

#[test]
fn unreadable_settings_are_unknown_and_tmpfs_fails() {
    let report = machine("memory", None);
    assert_eq!(report.item("fs.type").unwrap().verdict, Verdict::Fail);
    assert_eq!(report.item("fs.space").unwrap().verdict, Verdict::Unknown);
    assert!(report.devices.is_empty());
    golden("memory.txt", &render(&report, false));
}

#[test]
fn the_json_has_its_schema_and_its_fields() {
    let report = machine("vm", Some(ENOUGH));
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["schema"], 1);
    assert_eq!(json["devices"][0], "vda");
    let item = json["items"].as_array().unwrap().iter().find(|i| i["id"] == "disk.scheduler:vda").unwrap();
    let mut fields: Vec<&str> = item.as_object().unwrap().keys().map(String::as_str).collect();
    fields.sort_unstable();
    assert_eq!(fields, ["id", "now", "remedy", "title", "verdict", "wanted", "why"]);
    assert_eq!(item["verdict"], "warn");
    assert_eq!(item["now"], "mq-deadline");
}

#[test]
fn every_warning_and_failure_has_a_remedy() {
    for name in ["vm", "server", "stack", "memory"] {
        for item in machine(name, Some(ENOUGH)).items {
            assert!(!item.why.is_empty() && !item.wanted.is_empty(), "{}", item.id);
            if matches!(item.verdict, Verdict::Warn | Verdict::Fail) {
                assert!(!item.remedy.is_empty(), "{} has no remedy", item.id);
            }
        }
    }
}

#[test]
fn ids_are_unique() {
    let report = machine("stack", Some(ENOUGH));
    let mut ids: Vec<&str> = report.items.iter().map(|item| item.id.as_str()).collect();
    let all = ids.len();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), all);
}

#[test]
fn an_empty_tree_causes_no_panic_and_no_failure() {
    let directory = tempfile::tempdir().unwrap();
    let report = check(
        &Root::at(directory.path()),
        Path::new("/var/lib/flumen"),
        LiveFacts::default(),
        &NodeFacts::default(),
    );
    assert_eq!(report.count(Verdict::Fail), 0, "{}", render(&report, false));
}

#[test]
fn io_uring_for_a_group_is_fine_for_its_members_only() {
    for (groups, verdict) in [("1000 995", Verdict::Ok), ("1000", Verdict::Warn)] {
        let directory = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let place = directory.path().join(path);
            fs::create_dir_all(place.parent().unwrap()).unwrap();
            fs::write(place, text).unwrap();
        };
        write("proc/sys/kernel/io_uring_disabled", "1");
        write("proc/sys/kernel/io_uring_group", "995");
        write("proc/self/status", &format!("Gid:\t1000\t1000\t1000\t1000\nGroups:\t{groups}\nCapEff:\t0\n"));
        let report =
            check(&Root::at(directory.path()), Path::new("/"), LiveFacts::default(), &NodeFacts::default());
        assert_eq!(report.item("kernel.io_uring").unwrap().verdict, verdict, "{groups}");
    }
}

#[test]
fn a_failed_ring_overrides_the_sysctl_and_names_the_plain_backend() {
    let (_directory, root) = unpack("server");
    let what_to_allow = "allow io_uring_setup in the seccomp profile";
    let live_facts = LiveFacts { space: Some(ENOUGH), io_uring: Some(Err(what_to_allow.into())) };
    let report = check(&root, Path::new("/var/lib/flumen"), live_facts, &NodeFacts::default());
    let item = report.item("kernel.io_uring").unwrap();
    assert_eq!((item.verdict, item.remedy.as_str()), (Verdict::Warn, what_to_allow));
    assert!(item.now.contains("plain backend"), "{}", item.now);
}

#[test]
fn the_machine_itself_can_be_checked() {
    let directory = std::env::temp_dir();
    let live_facts = LiveFacts::of(&Root::system(), &directory);
    assert!(live_facts.space.is_some() && live_facts.io_uring.is_some());
    let report = check(&Root::system(), &directory, live_facts, &NodeFacts::default());
    assert!(report.item("kernel.version").is_some());
    assert_ne!(report.item("fs.type").unwrap().now, "");
}

fn put(root: &Root, path: &str, text: &str) {
    fs::create_dir_all(root.path(path).parent().unwrap()).unwrap();
    fs::write(root.path(path), text).unwrap();
}

fn report_of(root: &Root, data: &str, node: &NodeFacts) -> flumen_tuning::Report {
    check(root, Path::new(data), LiveFacts { space: Some(ENOUGH), io_uring: Some(Ok(())) }, node)
}

#[test]
fn only_cores_that_are_all_far_from_the_drive_are_warned_of() {
    let (_directory, root) = unpack("server");
    for (cores, verdict) in [(vec![2, 4], Verdict::Warn), (vec![2, 64], Verdict::Ok)] {
        let report = report_of(&root, "/var/lib/flumen", &NodeFacts { cores, ..NodeFacts::default() });
        assert_eq!(report.item("cpu.numa").unwrap().verdict, verdict);
    }
}

#[test]
fn a_removed_drive_fails() {
    let (_directory, root) = unpack("server");
    let mounts = root.text("/proc/self/mountinfo").unwrap();
    put(&root, "/proc/self/mountinfo", &format!("{mounts}\n99 1 259:77 / /mnt/b rw - ext4 /dev/nvme9n1 rw"));
    let report = report_of(&root, "/mnt/b/flumen", &NodeFacts::default());
    assert_eq!(report.item("fs.drive").unwrap().verdict, Verdict::Fail);
    assert!(report.item("fs.writable").is_none());
}

#[test]
fn the_iowait_of_a_running_node_is_no_warning() {
    let (_directory, root) = unpack("server");
    put(&root, "/proc/pressure/io", "some avg10=93.00 avg60=0.00 avg300=0.00 total=1");
    let verdict =
        || report_of(&root, "/var/lib/flumen", &NodeFacts::default()).item("pressure.io").unwrap().verdict;
    assert_eq!(verdict(), Verdict::Warn);
    put(&root, "/proc/7/comm", "flumen");
    put(&root, "/proc/7/cmdline", "flumen\0start\0--data\0x");
    assert_eq!(verdict(), Verdict::Absent);
}

#[test]
fn the_system_disk_is_never_reported_in_place_of_the_nodes_drive() {
    let (_directory, root) = unpack("server");
    put(&root, "/etc/fstab", "UUID=1 /mnt/a xfs nofail");
    let unmounted = report_of(&root, "/mnt/a/flumen", &NodeFacts::default());
    assert_eq!(unmounted.item("fs.mounted").unwrap().verdict, Verdict::Fail);
    let unreadable = NodeFacts { unreadable: Some("permission denied".into()), ..NodeFacts::default() };
    let unknown = report_of(&root, "/var/lib/flumen", &unreadable);
    assert_eq!(unknown.item("service.config").unwrap().verdict, Verdict::Warn);
    for report in [unmounted, unknown] {
        assert!(report.item("fs.barriers").is_none() && report.devices.is_empty());
        assert_eq!(report.item("fs.space").unwrap().verdict, Verdict::Unknown);
    }
}

#[test]
fn the_limits_and_rights_are_those_of_the_installed_service() {
    let (_directory, root) = unpack("stack");
    put(&root, "/usr/lib/systemd/system/flumen.service", include_str!("../../systemd/flumen.service"));
    put(&root, "/proc/sys/kernel/io_uring_disabled", "1");
    put(&root, "/proc/sys/kernel/io_uring_group", "-1");
    let report = report_of(&root, "/var/lib/flumen", &NodeFacts::default());
    for id in ["limit.nofile", "limit.memlock", "memory.swap"] {
        assert_eq!(report.item(id).unwrap().verdict, Verdict::Ok, "{id}");
    }
    assert_eq!(report.item("kernel.io_uring").unwrap().verdict, Verdict::Warn);
}

#[test]
fn a_multipath_drive_is_judged_by_the_queues_of_its_paths() {
    let (_directory, root) = unpack("server");
    for (name, scheduler) in
        [("nvme1c1n1", "[none] mq-deadline"), ("nvme1c2n1", "none [mq-deadline]"), ("nvme1c1n2", "[bfq]")]
    {
        put(&root, &format!("/sys/block/{name}/queue/scheduler"), scheduler);
    }
    let report = report_of(&root, "/var/lib/flumen", &NodeFacts::default());
    let item = report.item("disk.scheduler:nvme1n1").unwrap();
    assert_eq!((item.now.as_str(), item.verdict), ("mq-deadline, none", Verdict::Warn));
}
