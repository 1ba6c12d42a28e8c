//! glommio backend tests beyond the contract: configuration errors, and descriptor flags and leaks.

use super::{DsyncMethod, GlommioBackend, GlommioConfig, GlommioMachine, SPIN_DEDICATED, cpus_allowed};
use crate::local::join2;
use crate::{Access, IoBackend, Listener, Machine, Stream};
use crossbeam_queue::ArrayQueue;
use std::future::{Future, poll_fn};
use std::hint::black_box;
use std::io::ErrorKind;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

fn config(probe_dir: &Path) -> GlommioConfig {
    let mut cpus = cpus_allowed().unwrap();
    cpus.push(cpus[0]);
    let probe_dir = probe_dir.to_owned();
    GlommioConfig { cpus, spin: SPIN_DEDICATED, dsync: DsyncMethod::ODsync, probe_dir }
}

fn run<F: Future<Output = ()> + 'static>(main: impl FnOnce(GlommioBackend, PathBuf) -> F + Send + 'static) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    GlommioMachine::new(config(dir.path())).run(vec![move |backend| main(backend, path)]).unwrap();
}

async fn never_runs(_: GlommioBackend) {
    unreachable!("no main starts with an invalid configuration");
}

#[test]
fn an_invalid_configuration_is_rejected_before_any_core_starts() {
    let dir = tempfile::tempdir().unwrap();
    let good = config(dir.path());
    let refused = |config: GlommioConfig, cores: usize, says: &str| {
        let error = GlommioMachine::new(config).run(vec![never_runs; cores]).unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(says), "{error}");
    };
    let cpus = good.cpus.len();
    refused(good.clone(), cpus + 1, "do not fit");
    refused(good.clone(), 0, "do not fit");
    refused(GlommioConfig { cpus: vec![4_000], ..good.clone() }, 1, "CPU 4000");
    refused(GlommioConfig { spin: Duration::from_millis(1), ..good }, 1, "spin");
}

#[test]
fn a_core_that_cannot_start_stops_all_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let missing = config(&dir.path().join("missing"));
    let error = GlommioMachine::new(missing).run(vec![never_runs; 2]).unwrap_err();
    assert!(error.kind() == ErrorKind::NotFound && error.to_string().contains("probe file"), "{error}");
}

#[test]
fn the_probe_file_is_gone_when_the_main_starts() {
    run(|backend, dir| async move {
        assert!(backend.list_dir(&dir).await.unwrap().is_empty());
    });
}

/// A compute thread or the object store's client can hold the last waker of a finished task.
#[test]
fn another_thread_may_drop_a_waker_while_the_result_of_its_task_is_taken() {
    let wakers = Arc::new(ArrayQueue::<Waker>::new(1));
    let received = Arc::clone(&wakers);
    let other_thread = std::thread::spawn(move || {
        while Arc::strong_count(&received) > 1 {
            drop(received.pop());
        }
    });
    run(|backend, _| async move {
        let started = Instant::now();
        for round in (0_u64..).take_while(|_| started.elapsed() < Duration::from_secs(2)) {
            let (sender, waker) = std::sync::mpsc::channel();
            let task = backend.spawn(poll_fn(move |cx| {
                sender.send(cx.waker().clone()).unwrap();
                Poll::Ready(round)
            }));
            backend.yield_now().await;
            wakers.force_push(waker.try_recv().unwrap());
            // The race lasts nanoseconds, so each round tries another distance between the threads.
            for step in 0..round % 1000 {
                black_box(step);
            }
            assert_eq!(task.await, round);
        }
    });
    other_thread.join().unwrap();
}

/// The flags of every descriptor that this process has open on a path.
fn flags_of(path: &Path) -> Vec<libc::c_int> {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| {
        let entry = entry.ok()?;
        let same = std::fs::read_link(entry.path()).ok()? == path;
        same.then(|| flags(entry.file_name().to_str()?.parse().ok()?)).flatten()
    });
    open.collect()
}

fn flags(fd: RawFd) -> Option<libc::c_int> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).ok()?;
    let octal = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
    libc::c_int::from_str_radix(octal.trim(), 8).ok()
}

#[test]
fn durable_files_have_a_descriptor_with_o_dsync_and_all_are_closed_on_exec() {
    run(|backend, dir| async move {
        let path = dir.join("f");
        let file = backend.open(&path, Access::DURABLE).await.unwrap();
        let all = flags_of(&path);
        assert_eq!(all.iter().filter(|flags| **flags & libc::O_DSYNC != 0).count(), 1, "{all:?}");
        assert!(all.iter().all(|flags| flags & libc::O_CLOEXEC != 0), "{all:?}");
        drop(file);
        let _volatile = backend.open(&path, Access::WRITE).await.unwrap();
        crate::polling::eventually(&backend, "only the ordinary descriptor is left", || {
            let all = flags_of(&path);
            all.len() == 1 && all[0] & libc::O_DSYNC == 0
        })
        .await;
    });
}

#[test]
fn sockets_are_closed_on_exec_and_do_not_delay_small_packets() {
    run(|backend, _| async move {
        let listener = backend.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (client, server) = join2(backend.connect(listener.local_addr()), listener.accept()).await;
        let server = backend.adopt(server.unwrap().detach()).unwrap();
        for stream in [client.unwrap(), server] {
            assert!(flags(stream.fd()).unwrap() & libc::O_CLOEXEC != 0);
            // SAFETY: the descriptor is open; the borrowed socket is never closed.
            let socket = unsafe { std::os::fd::BorrowedFd::borrow_raw(stream.fd()) };
            assert!(socket2::SockRef::from(&socket).tcp_nodelay().unwrap());
        }
    });
}

#[test]
fn cancelled_opens_leak_no_descriptors() {
    run(|backend, dir| async move {
        let path = dir.join("f");
        drop(backend.open(&path, Access::WRITE).await.unwrap());
        for _ in 0..50 {
            crate::polling::poll_once_and_drop(backend.open(&path, Access::READ)).await;
        }
        crate::polling::eventually(&backend, "no descriptor is left", || flags_of(&path).is_empty()).await;
    });
}
