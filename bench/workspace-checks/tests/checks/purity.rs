//! Checks that the pure crates use no clock, entropy, file, socket or thread, and that the node uses them
//! only through the I/O traits.

use crate::{assert_no_findings, rust};
use flumen_workspace_checks::rust_text::{without_tests, words};

/// Folders with pure code: time and randomness are passed in as arguments.
const PURE: [&str; 8] = [
    "engine/src/compaction/records/",
    "replication/src/",
    "engine/model/src/",
    "engine/state/src/",
    "net/security/sasl/src/",
    "net/protocols/wire/src/",
    "net/protocols/kafka/src/",
    "net/client/src/core",
];

/// Folders that may do I/O only through the I/O traits.
const THROUGH_IO_TRAITS: [&str; 12] = [
    "engine/src/",
    "engine/log/src/",
    "net/security/access/src/",
    "net/connection/src/",
    "net/native-server/src/",
    "net/cluster/rpc/src/",
    "net/cluster/fetch/src/",
    "net/cluster/service/src/",
    "net/cluster/controller/src/",
    "net/cluster/peers/src/",
    "net/kafka-server/src/",
    "net/node/src/",
];

/// Identifiers that imply direct access to the machine. Matched as whole words, so that a path or an alias
/// cannot hide them.
const MACHINE: [&str; 17] = [
    "Instant",
    "SystemTime",
    "fs",
    "OpenOptions",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
    "thread",
    "rand",
    "tokio",
    "glommio",
    "libc",
    "RandomState",
    "Mutex",
    "RwLock",
];

/// Also banned in pure code: the I/O traits and `async`.
const IO_TRAITS: [&str; 2] = ["flumen_io", "async"];

fn findings(folders: &[&str], banned: &[&str]) -> Vec<String> {
    let mut findings = Vec::new();
    for (source, parts) in rust() {
        if source.is_test() || !folders.iter().any(|folder| source.path.starts_with(folder)) {
            continue;
        }
        let code = without_tests(&parts.code);
        let found = words(&code).filter(|(_, word)| banned.contains(word));
        findings.extend(found.map(|(line, word)| format!("{}:{line}: {word}", source.path)));
    }
    findings
}

#[test]
fn pure_crates_do_no_io_and_never_wait() {
    assert_no_findings("not pure", findings(&PURE, &[MACHINE.as_slice(), &IO_TRAITS].concat()));
}

#[test]
fn a_node_does_io_only_through_the_io_traits() {
    assert_no_findings("bypasses the I/O traits", findings(&THROUGH_IO_TRAITS, &MACHINE));
}

#[test]
fn every_listed_folder_exists() {
    let sources = rust();
    for folder in PURE.iter().chain(&THROUGH_IO_TRAITS) {
        assert!(
            sources.iter().any(|(source, _)| source.path.starts_with(folder)),
            "{folder} is empty or gone"
        );
    }
}
