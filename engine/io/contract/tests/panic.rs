//! Tests that a panic on a core aborts the process at once, since other cores might wait for it forever.

#![allow(clippy::unwrap_used, reason = "a test, helpers included")]

use flumen_io::executor::{CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::glommio_backend::{GlommioConfig, GlommioMachine};
use flumen_io::plain_backend::PlainMachine;
use flumen_io::ring_backend::RingMachine;
use flumen_io::{Core, IoBackend, Machine};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const DIRECTORY: &str = "FLUMEN_PANIC_TEST_DIRECTORY";

/// Runs an ignored test of this file in a child process, which must abort after its panic.
fn dies(child: &str) {
    // The child aborts without cleaning up.
    let dir = tempfile::tempdir().unwrap();
    let child = Command::new(std::env::current_exe().unwrap())
        .env(DIRECTORY, dir.path())
        .args(["--exact", child, "--ignored", "--nocapture"])
        .output()
        .unwrap();
    assert_eq!(child.status.signal(), Some(libc::SIGABRT), "{:?}", child.status);
    let said = String::from_utf8_lossy(&child.stderr);
    assert!(said.contains("an invariant is broken"), "the panic is reported first: {said}");
}

#[test]
fn a_panic_on_a_core_ends_the_process() {
    dies("child_on_glommio");
    dies("child_on_the_ring");
    dies("child_on_the_plain_backend");
}

fn panics<M: Machine>(make: impl FnOnce(Vec<usize>) -> M) {
    let mut cpus = cpus_allowed().unwrap();
    cpus.push(cpus[0]);
    let main = |backend: M::Backend| async move {
        backend.sleep(Duration::from_millis(10)).await;
        assert_eq!(backend.core(), Core(0), "an invariant is broken");
        backend.sleep(Duration::from_secs(3600)).await;
    };
    make(cpus).run(vec![main, main]).unwrap();
}

#[test]
#[ignore = "panics on purpose; the test above runs it"]
fn child_on_glommio() {
    let probe_dir = PathBuf::from(std::env::var_os(DIRECTORY).expect("the test above sets it"));
    let spin = Duration::ZERO;
    let dsync = DsyncMethod::ODsync;
    panics(|cpus| GlommioMachine::new(GlommioConfig { cpus, spin, dsync, probe_dir }));
}

#[test]
#[ignore = "panics on purpose; the test above runs it"]
fn child_on_the_ring() {
    let spin = Duration::ZERO;
    let dsync = DsyncMethod::ODsync;
    panics(|cpus| RingMachine::new(CoreConfig { cpus, spin, dsync, read_only: false }));
}

#[test]
#[ignore = "panics on purpose; the test above runs it"]
fn child_on_the_plain_backend() {
    let spin = Duration::ZERO;
    let dsync = DsyncMethod::ODsync;
    panics(|cpus| PlainMachine::new(CoreConfig { cpus, spin, dsync, read_only: false }));
}
