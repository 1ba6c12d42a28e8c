//! Tests of `flumen start` as systemd and a shell see it: one ready line, one node per directory, clear
//! errors, a clean shutdown.

use crate::common::skip::skip;
use crate::common::{
    BACKENDS, ChildGuard, FLUMEN, Node, output_text, send_signal, start_command, start_command_with,
};
use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

#[test]
fn a_node_prints_ready_once_and_stops_cleanly_on_sigterm() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let kafka = node.kafka();
    let native = node.addr.to_string();
    let data = directory.path().display();
    let wanted = |backend| format!("ready native={native} kafka={kafka} host={backend} data={data}\n");
    assert!(BACKENDS.map(wanted).contains(&node.ready_line), "{}", node.ready_line);
    let (status, out, err) = node.terminate();
    assert_eq!(status.code(), Some(0), "{err}");
    assert_eq!(out, "", "standard output has only the ready line");
}

#[test]
fn a_second_node_on_the_same_directory_is_refused_and_the_first_keeps_running() {
    let directory = tempfile::tempdir().unwrap();
    let first = Node::start(directory.path());
    let second = start_command(directory.path(), "127.0.0.1:0").output().unwrap();
    assert_eq!(second.status.code(), Some(75), "{}", output_text(&second));
    let err = String::from_utf8_lossy(&second.stderr);
    assert!(err.contains("error: another node runs on"), "{err}");
    assert!(second.stdout.is_empty());
    // An operator takes the lock file for a stale one.
    std::fs::remove_file(directory.path().join("lock")).unwrap();
    let third = start_command(directory.path(), "127.0.0.1:0").output().unwrap();
    assert_eq!(third.status.code(), Some(75), "{}", output_text(&third));
    first.ok(&["status"]);
}

/// Runs a start that is expected to fail.
fn refused(data: &Path, flags: &[&str]) -> Output {
    let (native, flags) = match flags {
        ["--native", native, flags @ ..] => (*native, flags),
        flags => ("127.0.0.1:0", flags),
    };
    start_command(data, native).args(flags).output().unwrap()
}

#[test]
fn an_unavailable_address_is_reported_before_anything_is_written() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    // An address reserved for documentation, which no machine has.
    for address in [taken.as_str(), "192.0.2.1:9"] {
        for flag in ["--native", "--kafka", "--http"] {
            let directory = tempfile::tempdir().unwrap();
            let output = refused(directory.path(), &[flag, address, "--insecure"]);
            assert_eq!(output.status.code(), Some(75), "{flag} {address}: {}", output_text(&output));
            let err = String::from_utf8_lossy(&output.stderr);
            assert!(err.contains(&format!("error: failed to listen on {address}")), "{err}");
            assert!(err.contains(flag), "{err}");
            assert!(!directory.path().join("shard-00").exists(), "{flag} {address}");
        }
    }
}

#[test]
fn a_standalone_nodes_directory_is_refused_as_an_initial_cluster_member_and_stays_usable() {
    let directory = tempfile::tempdir().unwrap();
    Node::start(directory.path()).terminate();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let form = format!("1={free},2=127.0.0.2:1,3=127.0.0.3:1");
    let mut command = start_command(directory.path(), "127.0.0.1:0");
    let mut child = command.args(["--peer", &free, "--initial-cluster", &form]).spawn().unwrap();
    // A node that was accepted would wait for the others forever.
    for _ in 0..12_000 {
        if child.try_wait().unwrap().is_some() {
            break;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let _ = child.kill();
    let output = child.wait_with_output().unwrap();
    assert!(output_text(&output).contains("give this node an empty directory"), "{}", output_text(&output));
    Node::start(directory.path()).ok(&["status"]);
}

#[test]
fn one_address_for_two_listeners_is_a_configuration_error() {
    let directory = tempfile::tempdir().unwrap();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    for flags in [["--native", &free, "--kafka", &free], ["--kafka", &free, "--http", &free]] {
        let output = refused(directory.path(), &flags);
        assert_eq!(output.status.code(), Some(78), "{}", output_text(&output));
        assert!(
            output_text(&output).contains(&format!("{free} is configured twice")),
            "{}",
            output_text(&output)
        );
    }
}

#[test]
fn a_non_loopback_address_is_refused_unless_it_is_allowed() {
    let directory = tempfile::tempdir().unwrap();
    let refused = start_command(directory.path(), "0.0.0.0:0").output().unwrap();
    assert_eq!(refused.status.code(), Some(78));
    assert!(output_text(&refused).contains("--insecure"), "{}", output_text(&refused));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing was touched");
}

#[test]
fn a_cpu_that_does_not_exist_is_a_configuration_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = start_command(directory.path(), "127.0.0.1:0");
    let refused = command.args(["--cores", "8000"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(78), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("8000"));
}

#[test]
fn a_directory_with_foreign_files_is_refused_and_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let letter = directory.path().join("letter.txt");
    std::fs::write(&letter, "dear").unwrap();
    let refused = start_command(directory.path(), "127.0.0.1:0").output().unwrap();
    assert_eq!(refused.status.code(), Some(64), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("letter.txt"), "{}", output_text(&refused));
    assert_eq!(fs::read_to_string(letter).unwrap(), "dear");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing was added");
}

#[test]
fn a_missing_mount_is_not_formatted_and_is_a_temporary_failure() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    fs::create_dir(at("empty")).unwrap();
    // Some operators leave a marker file in an unmounted mount point.
    fs::create_dir(at("noted")).unwrap();
    fs::write(at("noted/NOT-MOUNTED"), "").unwrap();
    for backend in BACKENDS {
        for name in ["empty", "noted", "missing"] {
            let output = refused(&at(name), &["--require-existing", "--io-backend", backend]);
            assert_eq!(output.status.code(), Some(75), "{backend}, {name}: {}", output_text(&output));
            assert!(output_text(&output).contains("require_existing"), "{}", output_text(&output));
        }
    }
    assert_eq!(fs::read_dir(at("empty")).unwrap().count(), 0, "nothing was touched");
    assert!(!at("missing").exists());
    std::os::unix::fs::symlink(at("missing/node"), at("link")).unwrap();
    let output = refused(&at("link"), &[]);
    assert_eq!(output.status.code(), Some(75), "{}", output_text(&output));
}

#[test]
fn a_file_in_place_of_the_directory_is_a_configuration_error() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    for data in [file.clone(), file.join("data")] {
        let output = refused(&data, &[]);
        assert_eq!(output.status.code(), Some(78), "{}", output_text(&output));
    }
}

/// Receives a node's notifications to systemd. They are read continuously, because a full socket blocks the
/// sender.
fn systemd_at(socket: &Path) -> Receiver<String> {
    let systemd = UnixDatagram::bind(socket).unwrap();
    let (sender, notified) = channel();
    std::thread::spawn(move || {
        let mut message = [0; 4096];
        while let Ok(len) = systemd.recv(&mut message) {
            if sender.send(String::from_utf8_lossy(&message[..len]).into_owned()).is_err() {
                return;
            }
        }
    });
    notified
}

#[test]
fn a_first_start_reports_progress_stops_on_sigterm_and_resumes_later() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let socket = directory.path().join("systemd");
    let systemd = systemd_at(&socket);
    let notified = |line: &str| systemd.iter().find(|message| message.starts_with(line)).unwrap();
    let command = || {
        let mut command = start_command_with(&data, "127.0.0.1:0", 2, &["journal_bytes=512MiB"]);
        command.env("NOTIFY_SOCKET", &socket);
        command
    };
    // On a fast disk, formatting may finish before the signal.
    let is_stopped_in_time = (0..10).any(|_| {
        let _ = fs::remove_dir_all(&data);
        let mut first = ChildGuard(command().spawn().unwrap());
        let status = notified("STATUS=formatting");
        assert!(status.contains(" of 1.0 GiB\nEXTEND_TIMEOUT_USEC="), "{status}");
        send_signal(first.0.id(), "TERM");
        assert_eq!(first.0.wait().unwrap().code(), Some(0));
        notified("STOPPING=1");
        !data.join("super.A").exists()
    });
    assert!(is_stopped_in_time, "the node ignored the signal until formatting had finished");

    // The end of the first write is random data, which a second formatting would not reproduce.
    let begun = data.join("shard-00/journal/J0000");
    let noise = |bytes: Vec<u8>| bytes[(1 << 20) - 4096..1 << 20].to_vec();
    let before = noise(fs::read(&begun).unwrap());
    assert!(before.iter().any(|byte| *byte != 0));
    let node = Node::try_run(command(), &data).unwrap();
    assert_eq!(noise(fs::read(&begun).unwrap()), before);
    assert!(notified("READY=1").contains("STATUS=serving native="));
    node.ok(&["status"]);
}

#[test]
fn a_parent_filesystem_that_cannot_fsync_directories_does_not_prevent_a_start() {
    let directory = tempfile::tempdir().unwrap();
    // In a private namespace, mount the directory below one whose fsync fails with EINVAL.
    let mount = "mount --bind \"$0\" /proc/fs && exec \"$@\"";
    let inside = |program: &Command| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", mount]).arg(directory.path());
        command.arg(program.get_program()).args(program.get_args());
        command
    };
    if !inside(&Command::new("true")).output().is_ok_and(|output| output.status.success()) {
        skip("the test may not mount anything on this machine");
        return;
    }
    let mut command = inside(&start_command(Path::new("/proc/fs/data"), "127.0.0.1:0"));
    command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
    let node = Node::try_run(command, &directory.path().join("data")).unwrap();
    node.ok(&["status"]);
}

#[test]
fn a_subcommand_without_a_node_fails_immediately() {
    // Nothing listens on port 1 of a machine that runs tests.
    for subcommand in [&["status"][..], &["topic", "list"], &["consume", "t"], &["group", "list"]] {
        let output =
            Command::new(FLUMEN).args(["--server", "127.0.0.1:1"]).args(subcommand).output().unwrap();
        assert_eq!(output.status.code(), Some(69), "{subcommand:?}: {}", output_text(&output));
        assert!(output_text(&output).contains("127.0.0.1:1"), "{}", output_text(&output));
    }
}
