//! Tests descriptor exhaustion: opens and accepts fail temporarily, and nothing is lost. It is a separate
//! binary because the limit applies to the whole process.

#![allow(clippy::unwrap_used, reason = "a test, helpers included")]

use flumen_io::executor::{CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::glommio_backend::{GlommioConfig, GlommioMachine};
use flumen_io::local::timeout;
use flumen_io::plain_backend::PlainMachine;
use flumen_io::ring_backend::RingMachine;
use flumen_io::{Access, Durability, File, IoBackend, Listener, Machine, Stream};
use flumen_model::node::limits::BLOCK_BYTES;
use socket2::{Domain, Socket, Type};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Sets the descriptor limit and returns the previous one.
fn allow_descriptors(most: u64) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only use `limit`, which outlives them.
    unsafe {
        assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit), 0);
        let before = std::mem::replace(&mut limit.rlim_cur, most);
        assert_eq!(libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit), 0);
        before
    }
}

/// Allows no descriptor beyond those that are open.
fn allow_no_more() -> u64 {
    let next = std::fs::File::open("/dev/null").unwrap().as_raw_fd();
    allow_descriptors(next as u64)
}

async fn accepts_when_it_can<B: IoBackend>(backend: &B) {
    let listener = backend.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let before = allow_no_more();
    // The kernel completes the handshake before the connection is accepted.
    client.connect(&listener.local_addr().into()).unwrap();
    let refused = timeout(backend, Duration::from_millis(120), listener.accept()).await;
    assert!(refused.is_err(), "accept keeps waiting while there is no descriptor");
    allow_descriptors(before);
    let server = listener.accept().await.unwrap();
    server.shutdown(std::net::Shutdown::Both).unwrap();
}

/// Runs every operation that needs a new descriptor, and returns the results by name.
async fn opens<B: IoBackend>(backend: &B, dir: &Path) -> Vec<(&'static str, io::Result<()>)> {
    let listener = backend.listen(([127, 0, 0, 1], 0).into()).await;
    let address = listener.as_ref().map_or(([127, 0, 0, 1], 1).into(), Listener::local_addr);
    vec![
        ("open", backend.open(&dir.join("f"), Access::READ).await.map(drop)),
        ("open to write", backend.open(&dir.join("f"), Access::DURABLE).await.map(drop)),
        ("create", backend.open(&dir.join("new"), Access::WRITE).await.map(drop)),
        ("list_dir", backend.list_dir(dir).await.map(drop)),
        ("sync_dir", backend.sync_dir(dir).await),
        ("lock", backend.lock(&dir.join("lock")).await.map(drop)),
        ("connect", backend.connect(address).await.map(drop)),
        ("listen", listener.map(drop)),
    ]
}

async fn opens_when_it_can<B: IoBackend>(backend: &B, dir: &Path) {
    let file = backend.open(&dir.join("f"), Access::DURABLE).await.unwrap();
    let before = allow_no_more();
    let refused = opens(backend, dir).await;
    let (written, _) = file.write_at(backend.buf(BLOCK_BYTES), 0, Durability::Durable).await;
    allow_descriptors(before);
    for (what, refused) in refused {
        let errno = refused.as_ref().err().and_then(io::Error::raw_os_error);
        assert_eq!(errno, Some(libc::EMFILE), "{what}: {refused:?}");
    }
    written.expect("an open file keeps working");
    for (what, opened) in opens(backend, dir).await {
        assert!(opened.is_ok(), "{what}: {opened:?}");
    }
}

fn survives<M: Machine>(machine: M, dir: PathBuf) {
    let main = |backend: M::Backend| async move {
        accepts_when_it_can(&backend).await;
        opens_when_it_can(&backend, &dir).await;
    };
    machine.run(vec![main]).unwrap();
}

#[test]
fn operations_fail_without_descriptors_and_recover_afterwards() {
    let cpus = vec![cpus_allowed().unwrap()[0]];
    let spin = Duration::ZERO;
    let dsync = DsyncMethod::ODsync;
    let config = CoreConfig { cpus: cpus.clone(), spin, dsync, read_only: false };
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [ring, glommio, plain] = [0, 1, 2].map(|at| dirs[at].path().to_owned());
    survives(RingMachine::new(config.clone()), ring);
    survives(PlainMachine::new(config), plain);
    let probe_dir = glommio.clone();
    survives(GlommioMachine::new(GlommioConfig { cpus, spin, dsync, probe_dir }), glommio);
}
