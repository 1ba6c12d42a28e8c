//! Tests of the packaging: systemd, where installed, accepts and rates the unit; the unit grants what the
//! node needs; and the sample configuration matches the binary's.

use crate::common::skip::skip;
use crate::common::{FLUMEN, Node, assert_output, output_text};
use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The worst accepted exposure score, in tenths. A unit without any hardening scores 94.
const EXPOSURE_TENTHS_MAX: &str = "20";

fn packaging(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../systemd").join(name)
}

fn unit() -> String {
    fs::read_to_string(packaging("flumen.service")).unwrap()
}

fn flumen(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_flumen")).args(args).output().unwrap()
}

/// Runs `systemd-analyze`, or prints that it is not installed.
fn analyze(args: &[&str]) -> Option<Output> {
    match Command::new("systemd-analyze").args(args).output() {
        Ok(output) => Some(output),
        Err(error) => {
            skip(&format!("systemd-analyze cannot be run: {error}"));
            None
        }
    }
}

/// The unit with this build's binary, in a temporary directory.
fn installed() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("flumen.service");
    let text = unit().replace("/usr/local/bin/flumen", env!("CARGO_BIN_EXE_flumen"));
    fs::write(&path, text).unwrap();
    (directory, path)
}

#[test]
fn systemd_accepts_the_unit_without_warnings() {
    let (_directory, path) = installed();
    let Some(output) = analyze(&["verify", "--man=no", path.to_str().unwrap()]) else { return };
    let text = output_text(&output);
    let about_it: Vec<&str> = text.lines().filter(|line| line.contains("flumen")).collect();
    assert!(output.status.success() && about_it.is_empty(), "{text}");
}

#[test]
fn systemd_accepts_the_unit_with_another_data_directory() {
    let (directory, path) = installed();
    let drop_ins = directory.path().join("flumen.service.d");
    fs::create_dir(&drop_ins).unwrap();
    let file = directory.path().join("flumen.toml");
    fs::write(&file, "data = ['/srv/100% a', \"/run/user/o'b\"]\ntiering.folders = ['/mnt/old, cold/x']")
        .unwrap();
    let printed = flumen(&["service", "print", "--config", file.to_str().unwrap()]);
    assert!(output_text(&printed).contains("ReadWritePaths=\"-/srv/100%% a\""), "{}", output_text(&printed));
    fs::write(drop_ins.join("50-flumen.conf"), printed.stdout).unwrap();
    let Some(output) = analyze(&["verify", "--man=no", path.to_str().unwrap()]) else { return };
    let text = output_text(&output);
    let about_it: Vec<&str> = text.lines().filter(|line| line.contains("flumen")).collect();
    assert!(output.status.success() && about_it.is_empty(), "{text}");
}

#[test]
fn a_directory_that_the_unit_does_not_allow_is_refused_with_the_remedy() {
    // Not even root can create a directory there.
    let data = "/sys/flumen";
    let start = |service: bool| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flumen"));
        command.args(["start", "--data", data, "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0"]);
        command.env_remove("INVOCATION_ID").env_remove("NOTIFY_SOCKET");
        if service {
            command.env("INVOCATION_ID", "1");
        }
        command.output().unwrap()
    };
    for service in [true, false] {
        let output = start(service);
        assert_eq!(output.status.code(), Some(77), "{}", output_text(&output));
        assert_eq!(
            output_text(&output).contains("flumen service install"),
            service,
            "{}",
            output_text(&output)
        );
    }
}

#[test]
fn errors_have_their_priority_in_the_journal_and_nowhere_else() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("letter.txt"), "dear").unwrap();
    let start = |is_journal: bool| {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let stream = fs::File::from(OwnedFd::from(writer.try_clone().unwrap())).metadata().unwrap();
        let inode = stream.ino() + u64::from(!is_journal);
        let mut command = Command::new(env!("CARGO_BIN_EXE_flumen"));
        command.args(["start", "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--data"]);
        command.arg(directory.path()).env("JOURNAL_STREAM", format!("{}:{inode}", stream.dev()));
        let mut node = command.stderr(writer).spawn().unwrap();
        // The command holds a copy of the pipe's write end.
        drop(command);
        let mut log = String::new();
        reader.read_to_string(&mut log).unwrap();
        assert_eq!(node.wait().unwrap().code(), Some(64), "{log}");
        log
    };
    let log = start(true);
    assert!(log.lines().all(|line| line.starts_with('<')), "{log}");
    assert!(log.lines().any(|line| line.starts_with("<3>error: ")), "{log}");
    assert!(log.lines().any(|line| line.starts_with("<6>")), "{log}");
    assert!(!start(false).contains('<'));
}

#[test]
fn systemd_rates_the_unit_as_well_hardened() {
    let (_directory, path) = installed();
    let threshold = format!("--threshold={EXPOSURE_TENTHS_MAX}");
    let args = ["security", "--offline=yes", "--no-pager", &threshold, path.to_str().unwrap()];
    let Some(output) = analyze(&args) else { return };
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn the_unit_allows_everything_that_a_node_needs() {
    let unit = unit();
    let lines: Vec<&str> = unit.lines().filter(|line| !line.starts_with('#')).collect();
    let value = |key: &str| {
        lines
            .iter()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
            .unwrap_or_else(|| panic!("no {key}="))
    };
    for removed in lines.iter().filter(|line| line.starts_with("SystemCallFilter=~")) {
        for needed in ["@aio", "@resources", "@memlock", "@network-io", "@file-system"] {
            assert!(!removed.contains(needed), "{removed}");
        }
    }
    for forbidden in ["PrivateUsers", "ProcSubset", "PrivateNetwork", "DynamicUser"] {
        assert!(!lines.iter().any(|line| line.starts_with(forbidden)), "{forbidden}");
    }
    assert_eq!(value("Type"), "notify");
    assert_eq!(value("NotifyAccess"), "main");
    assert_eq!(value("LimitMEMLOCK"), "infinity");
    assert_eq!(value("AmbientCapabilities"), "CAP_IPC_LOCK");
    assert_eq!(value("CapabilityBoundingSet"), "CAP_IPC_LOCK");
    assert_eq!(value("RestrictAddressFamilies"), "AF_INET AF_INET6 AF_UNIX");
    for bound in ["LimitNPROC", "TasksMax"] {
        assert_eq!(value(bound), "infinity", "threads grow with the cores");
    }
    assert!(value("WatchdogSec").parse::<u32>().unwrap() > 0);
    assert_eq!(value("ReadWritePaths"), "-/var/lib/flumen");
    // Both would stop the node with its drive, and never retry a late mount.
    assert!(!unit.contains("\nRequiresMountsFor=") && value("StateDirectory") == "flumen-node");
}

#[test]
fn exit_codes_that_a_restart_cannot_fix_prevent_a_restart() {
    let unit = unit();
    let codes = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).unwrap();
    assert_eq!(codes, "64 65 76 77 78");
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    assert_eq!(value("Restart="), "on-failure");
    assert_eq!(value("StartLimitIntervalSec="), "0", "temporary failures are retried without limit");
    let help = output_text(&flumen(&["--help"]));
    for code in codes.split(' ') {
        assert!(help.contains(&format!("  {code}  ")), "{code} is not in --help");
    }
}

#[test]
fn the_unit_starts_the_binary_with_flags_that_it_knows() {
    let unit = unit();
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let args: Vec<&str> = line.split(' ').skip(1).collect();
    assert_eq!(args[0], "start");
    // `config` takes the flags of `start` and starts nothing.
    let sample = packaging("flumen.toml");
    let args: Vec<&str> = std::iter::once("config")
        .chain(args[1..].iter().map(|arg| match *arg {
            "/etc/flumen/flumen.toml" => sample.to_str().unwrap(),
            other => other,
        }))
        .collect();
    let output = flumen(&args);
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn the_root_step_gets_no_environment_from_a_file() {
    assert!(unit().contains("\nExecStartPre=-+") && !unit().contains("\nEnvironmentFile="));
}

#[test]
fn the_units_marker_forbids_an_empty_directory() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("environment");
    assert!(unit().contains("> environment "), "the unit writes that file");
    fs::write(&marker, "").unwrap();
    let mut command = Command::new("timeout");
    command.args(["20", FLUMEN, "start", "--data", "data", "--native", "127.0.0.1:0", "--kafka", "off"]);
    let output = command.current_dir(&directory).env("STATE_DIRECTORY", directory.path()).output().unwrap();
    assert_output(&output, 75, &format!("delete {}", marker.display()));
    assert!(!directory.path().join("data").exists());
}

#[test]
fn the_root_step_takes_no_path_from_a_file_that_others_can_write() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("flumen.toml");
    fs::write(&file, format!("data = {:?}", directory.path().join("data"))).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
    let output = flumen(&["service", "prepare", "--config", file.to_str().unwrap()]);
    assert_output(&output, 77, "chown -R root:");
}

#[test]
fn the_sample_configuration_matches_the_binarys() {
    let made = flumen(&["config", "--sample"]);
    assert!(made.status.success());
    let shipped = fs::read_to_string(packaging("flumen.toml")).unwrap();
    assert!(shipped == String::from_utf8_lossy(&made.stdout), "flumen config --sample > systemd/flumen.toml");
}

#[test]
fn the_sample_configuration_is_the_defaults() {
    let sample = packaging("flumen.toml");
    let with = flumen(&["config", "--json", "--config", sample.to_str().unwrap()]);
    let without = flumen(&["config", "--json"]);
    assert!(with.status.success() && without.status.success());
    assert_eq!(output_text(&with), output_text(&without));
}

#[test]
fn the_packaging_creates_the_units_user() {
    let unit = unit();
    let user = unit.lines().find_map(|line| line.strip_prefix("User=")).unwrap();
    let users = fs::read_to_string(packaging("flumen.sysusers.conf")).unwrap();
    assert!(users.lines().any(|line| line.starts_with(&format!("u {user} "))), "{users}");
    let files = fs::read_to_string(packaging("flumen.tmpfiles.conf")).unwrap();
    assert!(files.contains(&format!("d /etc/flumen 0750 root {user} ")), "{files}");
}

#[test]
fn an_invalid_configuration_exits_with_78_and_one_clear_line() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("flumen.toml");
    fs::write(&path, "native = \"0.0.0.0:9644\"\n").unwrap();
    for subcommand in ["start", "config"] {
        let output = flumen(&[subcommand, "--config", path.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(78), "{subcommand}");
        let text = output_text(&output);
        assert!(text.starts_with("error: ") && text.contains("--insecure"), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
    let output = flumen(&["config", "--config", directory.path().join("none").to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(78));
}

#[test]
fn an_invalid_command_line_exits_with_64() {
    for args in [&["no-such-verb"][..], &["topic"], &["consume"], &["start", "--no-such-flag"]] {
        assert_eq!(flumen(args).status.code(), Some(64), "{args:?}");
    }
    assert_eq!(flumen(&["--help"]).status.code(), Some(0));
    assert_eq!(flumen(&["--version"]).status.code(), Some(0));
}

#[test]
fn tune_check_prints_json_and_uses_its_own_exit_codes() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().to_str().unwrap();
    let output = flumen(&["--json", "tune", "check", "--data", at]);
    assert!(matches!(output.status.code(), Some(0 | 3)), "{}", output_text(&output));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["schema"], 1);
}

#[test]
fn a_reload_fails_for_a_file_that_is_invalid_with_the_nodes_flags() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("flumen.toml");
    // Only the flag makes this address valid.
    let valid = "native = '0.0.0.0:0'\nkafka = 'off'\nshards = 1\njournal_bytes = '64MiB'\nlimits.disk_reserve_bytes = 0";
    fs::write(&file, valid).unwrap();
    let mut command = Command::new(FLUMEN);
    command
        .args(["start", "--native", "127.0.0.1:0", "--config"])
        .arg(&file)
        .arg("--data")
        .arg(directory.path().join("d"));
    let mut node =
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::null()).spawn().unwrap();
    node.stdout.as_mut().unwrap().read_exact(&mut [0; 5]).unwrap();
    let reload = || flumen(&["service", "reload", &node.id().to_string()]);
    let accepted = reload();
    fs::write(&file, "coers = 1").unwrap();
    let refused = reload();
    let has_survived = node.try_wait().unwrap().is_none();
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(accepted.status.success() && has_survived, "{}", output_text(&accepted));
    assert_output(&refused, 78, "unknown key");
}

#[test]
fn root_leaves_a_directory_to_its_owner() {
    const OWNER: u32 = 4321;
    let directory = tempfile::tempdir().unwrap();
    if std::os::unix::fs::chown(directory.path(), Some(OWNER), Some(OWNER)).is_err() {
        return skip("only root can give a directory away");
    }
    let node = Node::start(directory.path());
    node.ok(&["topic", "create", "t"]);
    assert!(node.ok(&["status"]).contains("\nNUMA node "));
    drop(node);
    let data = directory.path().to_str().unwrap();
    assert_output(&flumen(&["expand", "--data", data, "--shards", "3"]), 0, "Added");
    let others = Command::new("find").args([data, "!", "-uid", &OWNER.to_string()]).output().unwrap();
    assert_eq!(output_text(&others), "");
}

#[test]
fn a_missing_mount_of_fstab_is_never_formatted_and_is_retried() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"
        mkdir drive && echo "UUID=1 $PWD/drive ext4 nofail 0 0" >fstab && mount --bind fstab /etc/fstab && echo started
        "$0" start --data first --data drive/flumen --native 127.0.0.1:0 --kafka off"#;
    let mut command = Command::new("timeout");
    let output = command
        .args(["20", "unshare", "--mount", "bash", "-ec", script, FLUMEN])
        .current_dir(&directory)
        .output()
        .unwrap();
    if !output.stdout.starts_with(b"started") {
        return skip("no mount namespace, or no /etc/fstab");
    }
    assert_output(&output, 75, "which is not mounted");
    assert!(!directory.path().join("first").exists() && !directory.path().join("drive/flumen").exists());
}
