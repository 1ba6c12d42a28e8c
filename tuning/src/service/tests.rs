//! Tests of the drop-in and the mount guard, on fixture trees.

use super::unit_files::{escaped, setting, word, words};
use super::*;
use crate::root::Root;
use proptest::prelude::*;
use std::path::{Path, PathBuf};

const OWN: &str = "/etc/systemd/system/flumen.service.d/50-flumen.conf";
const OLD: &str = "/etc/systemd/system/flumen.service.d/data-directory.conf";

struct Machine {
    root: Root,
    _directory: tempfile::TempDir,
}

impl Machine {
    /// A machine with the unit, and with a drive at each of these points.
    fn new(points: &[&str]) -> Machine {
        let directory = tempfile::tempdir().unwrap();
        let machine = Machine { root: Root::at(directory.path()), _directory: directory };
        machine
            .put("/usr/lib/systemd/system/flumen.service", include_str!("../../../systemd/flumen.service"));
        machine.mount(points, "");
        machine
    }

    fn put(&self, path: &str, text: &str) {
        std::fs::create_dir_all(self.root.path(path).parent().unwrap()).unwrap();
        std::fs::write(self.root.path(path), text).unwrap();
    }

    fn mount(&self, points: &[&str], more: &str) {
        let drives = points
            .iter()
            .enumerate()
            .map(|(at, point)| format!("2 1 259:{at} / {point} rw - xfs /dev/x rw\n"));
        self.put(
            "/proc/self/mountinfo",
            &format!("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n{}{more}", String::from_iter(drives)),
        );
    }

    fn settings(&self, needs: &ServiceNeeds) -> Vec<String> {
        let text = DropIn::of(&self.root, needs).unwrap().text();
        text.lines().filter(|line| setting(line).is_some()).map(str::to_owned).collect()
    }

    fn missing(&self, directory: &str) -> Option<PathBuf> {
        ExpectedMounts::read(&self.root).missing(Path::new(directory))
    }

    fn problems(&self, needs: &ServiceNeeds) -> String {
        let all = problems(&self.root, &UnitFiles::read(&self.root), needs);
        Vec::from_iter(all.into_iter().map(|problem| problem.description)).join("\n")
    }
}

fn needs(data: &[&str], folders: &[&str]) -> ServiceNeeds {
    let paths = |all: &[&str]| all.iter().map(PathBuf::from).collect();
    ServiceNeeds { data: paths(data), folders: paths(folders), ..ServiceNeeds::default() }
}

#[test]
fn no_drive_is_required_and_a_later_one_is_allowed_through_its_parent() {
    let machine = Machine::new(&["/mnt/a", "/mnt/nvme-b"]);
    assert_eq!(
        machine.settings(&needs(&["/mnt/a/flumen", "/mnt/nvme-b/flumen"], &["/srv/old/archive"])),
        [
            "Wants=mnt-a.mount",
            "After=mnt-a.mount",
            "After=mnt-nvme\\x2db.mount",
            "X-FlumenMountPoint=/mnt/a",
            "X-FlumenMountPoint=/mnt/nvme-b",
            "ReadWritePaths=-/mnt",
            "ReadWritePaths=-/srv/old",
        ]
    );
}

#[test]
fn a_system_directory_never_becomes_writable() {
    let machine = Machine::new(&["/var", "/data", "/var/second", "/etc/x/third"]);
    let all =
        needs(&["/var/first", "/data/flumen", "/var/second/f", "/etc/x/third", "/var/fourth"], &["/archive"]);
    let drop_in = DropIn::of(&machine.root, &all).unwrap();
    let writable = ["/archive", "/data", "/etc/x/third", "/var/first", "/var/fourth", "/var/second"];
    assert_eq!(drop_in.writable, writable.map(PathBuf::from).into());
    assert_eq!(drop_in.fragile_mounts, ["/data", "/etc/x/third", "/var/second"].map(PathBuf::from).into());
    assert!(drop_in.text().contains("\nWants=flumen-unmount@var-second.service\n"));
    std::os::unix::fs::symlink("/etc", machine.root.path("/link")).unwrap();
    for refused in ["/", "/var/", "/mnt/../etc", "/link", "data", "/mnt/a\nUser=root"] {
        assert!(DropIn::of(&machine.root, &needs(&[refused], &[])).is_err(), "{refused}");
        assert!(DropIn::of(&machine.root, &needs(&["/data"], &[refused])).is_err(), "{refused}");
    }
}

#[test]
fn hidden_directories_and_reserved_cpus_are_opened_only_when_used() {
    let machine = Machine::new(&[]);
    machine.put("/proc/1/status", "Cpus_allowed_list:\t0-1");
    let usual = ServiceNeeds { cores: vec![1], ..needs(&["/var/lib/flumen"], &[]) };
    assert_eq!((machine.settings(&usual).len(), machine.problems(&usual).as_str()), (0, ""));
    let special =
        ServiceNeeds { cores: vec![4, 2], readable: vec!["/run/user/7/certificates".into()], ..usual };
    assert_eq!(machine.settings(&special), ["ProtectHome=read-only", "CPUAffinity=0 1 2 4"]);
}

#[test]
fn a_mount_is_missing_if_any_table_expects_it() {
    let machine = Machine::new(&["/mnt/recorded"]);
    install(&machine.root, &needs(&["/mnt/recorded/flumen"], &[])).unwrap();
    machine.put("/etc/fstab", "UUID=1 / ext4 rw\n#UUID=2 /mnt/old xfs rw\nUUID=3\t/mnt/my\\040drive/ xfs nofail\n/swap none swap sw");
    machine.put("/etc/systemd/system/srv.mount", "[Mount]\nWhere=/srv");
    std::os::unix::fs::symlink("srv/flumen", machine.root.path("/link")).unwrap();
    assert_eq!(machine.missing("/mnt/recorded/flumen"), None);
    // The sandbox has bound the empty mount point onto itself.
    machine.mount(&[], "3 1 8:1 /mnt /mnt rw - ext4 /dev/sda1 rw\n4 3 8:1 /mnt/recorded /mnt/recorded rw - ext4 /dev/sda1 rw");
    for (directory, point) in
        [("/mnt/recorded/flumen", "/mnt/recorded"), ("/mnt/my drive", "/mnt/my drive"), ("/link", "/srv")]
    {
        assert_eq!(machine.missing(directory), Some(point.into()));
    }
    assert_eq!([machine.missing("/mnt/old/flumen"), machine.missing("/srv2")], [None, None]);
}

#[test]
fn a_missing_drive_is_found_through_a_bind_mount_and_a_linked_mount_point() {
    let machine = Machine::new(&["/data", "/loop"]);
    machine.put(
        "/etc/fstab",
        "UUID=1 /mnt/d xfs nofail\n/mnt/d/x /data none nofail,bind\nUUID=2 /alias xfs nofail\n/loop /loop none bind",
    );
    std::os::unix::fs::symlink("/mnt/real", machine.root.path("/alias")).unwrap();
    let missing = || ["/data/flumen", "/mnt/real/flumen", "/loop/flumen"].map(|path| machine.missing(path));
    assert_eq!(missing(), [Some("/mnt/d".into()), Some("/mnt/real".into()), None]);
    machine.mount(&["/data", "/loop", "/mnt/d", "/mnt/real"], "");
    assert_eq!(missing(), [None, None, None]);
}

#[test]
fn a_mount_from_its_parents_filesystem_counts_if_its_entry_names_that_source() {
    let machine = Machine::new(&[]);
    machine.put(
        "/proc/self/mountinfo",
        "1 0 0:30 /@ / rw - btrfs /dev/sda1 rw\n2 1 0:30 /@/var /var rw - btrfs /dev/sda1 rw,subvolid=258",
    );
    for (entry, is_mounted) in [
        ("UUID=1 /var btrfs noatime,subvol=/@/var", true),
        ("UUID=1 /var btrfs subvol=@/var", true),
        ("UUID=1 /var btrfs subvolid=258", true),
        ("/var /var none bind", true),
        ("UUID=1 /var btrfs subvol=/@var", false),
        ("UUID=1 /var btrfs subvolid=259", false),
        ("/srv/var /var none bind", false),
        ("UUID=2 /var xfs nofail", false),
    ] {
        machine.put("/etc/fstab", entry);
        assert_eq!(machine.missing("/var/lib/flumen").is_none(), is_mounted, "{entry}");
    }
}

#[test]
fn the_drop_ins_of_set_property_count_in_the_order_of_their_names() {
    let machine = Machine::new(&[]);
    let node = ServiceNeeds { cores: vec![4], ..needs(&["/var/lib/flumen"], &[]) };
    machine.put(
        "/etc/systemd/system.control/flumen.service.d/50-AllowedCPUs.conf",
        "AllowedCPUs=\nAllowedCPUs=0-1",
    );
    machine.put("/etc/systemd/system/flumen.service.d/10-early.conf", "AllowedCPUs=4");
    assert!(machine.problems(&node).contains("leaves out CPU 4"));
    machine.put("/etc/systemd/system/flumen.service.d/override.conf", "AllowedCPUs=4");
    assert_eq!(machine.problems(&node), "");
}

#[test]
fn a_unit_that_gives_root_the_users_environment_is_reported() {
    let machine = Machine::new(&[]);
    let node = needs(&["/var/lib/flumen"], &[]);
    machine.put(OLD, "EnvironmentFile=/etc/default/proxy");
    assert_eq!(machine.problems(&node), "");
    machine.put("/etc/systemd/system/flumen.service", "EnvironmentFile=-/var/lib/flumen-node/environment");
    assert!(machine.problems(&node).contains("become root"));
}

#[test]
fn cpus_that_the_service_cannot_use_are_added_or_reported() {
    let machine = Machine::new(&[]);
    machine.put("/proc/1/status", "Cpus_allowed_list:\t0-7");
    machine.put("/sys/devices/system/cpu/online", "0-7");
    let node = |cores: &[usize]| ServiceNeeds { cores: cores.to_vec(), ..needs(&["/var/lib/flumen"], &[]) };
    assert!(machine.problems(&node(&[6, 99])).contains("CPU 99, which is not online"));
    for (limit, is_left_out) in
        [("CPUAffinity=0 1", false), ("CPUAffinity=\nCPUAffinity=0,1", true), ("AllowedCPUs=0-4", true)]
    {
        machine.put("/etc/systemd/system/flumen.service.d/override.conf", limit);
        install(&machine.root, &node(&[4, 6])).unwrap();
        assert_eq!(machine.problems(&node(&[4, 6])).contains("leaves out CPU"), is_left_out, "{limit}");
    }
}

#[test]
fn an_unmounted_tiering_folder_is_reported() {
    let machine = Machine::new(&[]);
    machine.put("/etc/fstab", "UUID=1 /mnt/archive xfs nofail");
    let warnings = install(&machine.root, &needs(&["/var/lib/flumen"], &["/mnt/archive"])).unwrap().warnings;
    assert!(warnings[0].contains("mount /mnt/archive"), "{warnings:?}");
}

#[test]
fn the_unit_names_its_configuration() {
    let machine = Machine::new(&[]);
    assert_eq!(configuration_of_unit(&machine.root), Some("/etc/flumen/flumen.toml".into()));
    machine.put(OLD, "ExecStart=\nExecStart=/usr/bin/flumen start --config=/etc/other.toml");
    assert_eq!(configuration_of_unit(&machine.root), Some("/etc/other.toml".into()));
    machine.put(OLD, "ExecStart=\nExecStart=/usr/bin/flumen start --config $FILE");
    assert_eq!(configuration_of_unit(&machine.root), None);
}

#[test]
fn a_record_outlasts_an_installation_without_its_drive_unless_the_node_has_moved() {
    let machine = Machine::new(&["/var/lib/flumen"]);
    let node = needs(&["/var/lib/flumen"], &[]);
    install(&machine.root, &node).unwrap();
    machine.mount(&[], "");
    assert!(install(&machine.root, &node).unwrap().changed.is_empty());
    assert!(machine.missing("/var/lib/flumen").is_some());
    machine.put("/var/lib/flumen/super.A", "");
    assert!(machine.problems(&node).contains("is stale"));
    install(&machine.root, &node).unwrap();
    assert_eq!(machine.missing("/var/lib/flumen"), None);
}

#[test]
fn an_installation_warns_of_each_required_path_in_another_drop_in_and_leaves_that_file() {
    let machine = Machine::new(&["/mnt/a", "/mnt/b"]);
    let mut node = needs(&["/mnt/a/flumen", "/mnt/b/flumen"], &[]);
    assert_eq!(machine.problems(&node), "the drop-in is missing");
    machine.put(
        OLD,
        "[Unit]\r\nRequiresMountsFor=/mnt/a/flumen \\\r\n  /mnt/b\r\n[Service]\nNice=3\nReadWritePaths = /mnt/b/flumen \"/old logs\"",
    );
    let before = machine.root.text(OLD);
    let installation = install(&machine.root, &node).unwrap();
    assert_eq!((installation.changed.len(), machine.root.text(OLD)), (2, before));
    let warned = Vec::from_iter(
        installation
            .warnings
            .iter()
            .map(|warning| warning.split_once(&format!(" in {OLD} stops")).unwrap().0),
    );
    let expected = [
        "RequiresMountsFor=/mnt/a/flumen",
        "RequiresMountsFor=/mnt/b",
        "ReadWritePaths=/mnt/b/flumen",
        "ReadWritePaths=/old logs",
    ];
    assert_eq!(warned, expected);

    machine.put(OLD, "[Service]\nNice=3\nReadWritePaths=-/optional");
    node.folders.push("/old logs".into());
    assert!(machine.problems(&node).contains(&format!("{OWN} is stale")));
    assert!(install(&machine.root, &node).unwrap().warnings.is_empty());
    assert_eq!(machine.problems(&node), "");
}

#[test]
fn a_mount_unit_has_the_name_that_systemd_gives_it() {
    assert_eq!(escaped(Path::new("/.a/b.c/d-e ü/")), "\\x2ea-b.c-d\\x2de\\x20\\xc3\\xbc");
}

proptest! {
    #[test]
    fn a_path_stays_one_word(path in "/[a-c %\"'\\\\#;=ü-]{0,12}") {
        let line = format!("Key={}", word(&path));
        prop_assert!(!line.ends_with('\\'));
        prop_assert_eq!(words(setting(&line).unwrap().1), [path]);
    }

    #[test]
    fn any_drop_in_is_read_without_a_panic(text in "(ReadWritePaths=|[-/a \"'\\\\%#\r\n=]){0,24}") {
        let machine = Machine::new(&["/a"]);
        machine.put(OLD, &text);
        let node = needs(&["/a"], &[]);
        install(&machine.root, &node).unwrap();
        prop_assert!(!machine.problems(&node).contains("is stale"));
    }
}
