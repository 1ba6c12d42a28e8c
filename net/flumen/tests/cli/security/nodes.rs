//! Tests of `flumen start --security`: refusals at startup, the local admin, and backups.

mod http;
mod migration;

use crate::common::cluster::free_address;
use crate::common::security::{SecuredNode, SecurityFiles};
use crate::common::{Node, assert_checks, assert_output, flumen, output_text, start_command_with};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

/// Runs a node that must not start.
fn refused(data: &Path, settings: &[&str]) -> String {
    let output = Node::try_run(start_command_with(data, "127.0.0.1:0", 1, settings), data).err();
    let output = output.expect("the node does not start");
    assert!(output.starts_with("exit status: 78"), "{output}");
    output
}

fn assert_needs_security(data: &Path) {
    // A node that got as far as its ports would complain about this one instead.
    let taken = TcpListener::bind(free_address()).unwrap();
    let output = refused(data, &[&format!("http={}", taken.local_addr().unwrap())]);
    assert!(output.contains("enforces security") && output.contains("--security"), "{output}");
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_wrong_or_incomplete_folder_is_refused_before_anything_is_written() {
    let files = SecurityFiles::init();
    let scratch = tempfile::tempdir().unwrap();
    let data = scratch.path().join("data");
    let assert_refused = |settings: &[&str], expected: &str| {
        let output = refused(&data, settings);
        assert!(output.contains(expected) && !data.exists(), "{output}");
    };
    for (folder, expected) in [
        (files.dir(), "this node's own folder"),
        (files.admin(), "a client's credentials"),
        (files.client("none"), "`flumen security init"),
    ] {
        assert_refused(&[&format!("security={}", folder.display())], expected);
    }
    assert_refused(&[&files.setting(), "kafka_advertised=kafka.example"], "kafka.example");
    for name in ["ca.pem", "cert.pem", "key.pem", "peer-secret", "admin-verifiers"] {
        let path = files.node().join(name);
        let contents = fs::read(&path).unwrap();
        fs::write(&path, &contents[..10]).unwrap();
        assert_refused(&[&files.setting()], name);
        fs::remove_file(&path).unwrap();
        assert_refused(&[&files.setting()], name);
        fs::write(&path, contents).unwrap();
    }
}

#[test]
fn the_local_admin_gets_in_when_the_password_is_lost_and_no_secret_is_printed() {
    let files = SecurityFiles::init();
    let scratch = tempfile::tempdir().unwrap();
    let read = |path: &Path| fs::read_to_string(path).unwrap();
    for name in ["peer-secret", "admin-verifiers"] {
        let path = files.node().join(name);
        fs::write(&path, format!("\u{feff}{}\r\n", read(&path).replace('\n', "\r\n"))).unwrap();
    }
    fs::set_permissions(files.node().join("key.pem"), fs::Permissions::from_mode(0o644)).unwrap();
    let data = scratch.path().join("data");
    let node = files.start_node(&data, &["log_level=debug"]);
    let local = data.join("local-admin");
    let token = read(&local.join("token"));
    assert_eq!((mode_of(&local), mode_of(&local.join("token"))), (0o700, 0o600));

    let second = start_command_with(&data, "127.0.0.1:0", 1, &[&files.setting()]).output().unwrap();
    assert_output(&second, 75, "another node runs on");
    let out = scratch.path().join("admin");
    let [local_path, out_path] = [&local, &out].map(|path| path.to_str().unwrap());
    let reset = flumen(&["--credentials", local_path, "user", "passwd", "admin", "--out", out_path]);
    assert_output(&reset, 0, "");
    assert_output(&node.run(&["topic", "list"]), 77, "");

    let config = flumen(&["config", "--set", &files.setting()]);
    let printed = [node.terminate().2, output_text(&config), output_text(&reset)].concat();
    assert!(printed.contains("chmod o-rw"), "{printed}");
    let line_of = |name: &str| read(&files.node().join(name)).lines().nth(1).unwrap().to_owned();
    let peer_secret = read(&files.dir().join("peer-secret"));
    let new_password = read(&out.join("password"));
    for secret in [
        &token,
        &peer_secret,
        &files.admin_password(),
        &new_password,
        &line_of("key.pem"),
        &line_of("admin-verifiers"),
    ] {
        assert!(!printed.contains(secret.trim()), "{printed}");
    }

    // The verifiers in the node's folder do not bring the old password back.
    let node = files.start_node(&data, &[]);
    assert_output(&node.run(&["topic", "list"]), 77, "");
    assert_ne!(read(&local.join("token")), token);
}

#[test]
fn a_restored_backup_has_the_users_and_acls_and_like_its_source_needs_security() {
    let secured = SecuredNode::start();
    let backup = secured.scratch().join("backup");
    let app = secured.files.client("app");
    let SecuredNode { node, files } = secured;
    let produce = |node: &Node, topic: &str| -> Output {
        crate::common::feed(node.command_as(Some(&app), &["produce", topic]), b"hello\n")
    };
    for topic in ["orders", "secrets"] {
        node.ok(&["topic", "create", topic]);
    }
    node.ok(&["user", "add", "app", "--produce", "orders"]);
    assert_output(&produce(&node, "orders"), 0, "");
    assert_output(&node.run_as(Some(&app), &["backup", backup.to_str().unwrap()]), 77, "super user");
    node.ok(&["backup", backup.to_str().unwrap()]);
    assert!(!backup.join("local-admin").exists());
    let data = node.data.clone();
    node.kill();
    for directory in [&data, &backup] {
        assert_checks(directory, "it needs no credentials");
        assert_needs_security(directory);
        assert_eq!(mode_of(directory), 0o700, "it holds password verifiers");
    }

    let restored = files.start_node(&backup, &[]);
    assert_output(&produce(&restored, "orders"), 0, "");
    assert_output(&produce(&restored, "secrets"), 77, "");
    assert!(!restored.run_as(None, &["topic", "list"]).status.success());
    assert_eq!(restored.ok(&["consume", "orders", "--from", "start", "--to-end"]), "hello\nhello\n");
}
