//! Executor tests beyond the contract, on both reactors: configuration errors, shutdown with writes in
//! flight, signals, and descriptor flags and leaks.

use super::{CoreBackend, CoreConfig, DsyncMethod, SPIN_ALWAYS, SPIN_DEDICATED, cpus_allowed};
use crate::local::join2;
use crate::plain_backend::PlainMachine;
use crate::polling::eventually;
use crate::ring_backend::RingMachine;
use crate::{Access, Buf, Durability, File, IoBackend, Listener, Machine, Stream};
use flumen_model::node::limits::BLOCK_BYTES;
use std::future::Future;
use std::io::ErrorKind;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn config() -> CoreConfig {
    let mut cpus = cpus_allowed().unwrap();
    cpus.push(cpus[0]);
    CoreConfig { cpus, spin: SPIN_DEDICATED, dsync: DsyncMethod::ODsync, read_only: false }
}

/// Runs `main` on each reactor in a fresh directory, calling `before` and `after` on that directory.
fn run_between<F: Future<Output = ()> + 'static>(
    config: &CoreConfig,
    before: fn(&Path),
    main: fn(CoreBackend, PathBuf) -> F,
    after: fn(&Path),
) {
    for is_ring in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        before(dir.path());
        let path = dir.path().to_owned();
        let config = config.clone();
        let mains = vec![move |backend| main(backend, path)];
        let ran =
            if is_ring { RingMachine::new(config).run(mains) } else { PlainMachine::new(config).run(mains) };
        ran.unwrap();
        after(dir.path());
    }
}

/// Runs a main on each reactor.
fn run<F: Future<Output = ()> + 'static>(main: fn(CoreBackend, PathBuf) -> F) {
    run_between(&config(), |_| {}, main, |_| {});
}

#[test]
fn a_polling_core_completes_durable_writes_and_does_not_sleep_when_idle() {
    fn sleeps() -> u64 {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))
            .unwrap()
            .trim()
            .parse()
            .unwrap()
    }
    let main = |backend: CoreBackend, dir: PathBuf| async move {
        let file = backend.open(&dir.join("file"), Access::DURABLE).await.unwrap();
        file.write_at(backend.buf(BLOCK_BYTES), 0, Durability::Durable).await.0.unwrap();
        let before = sleeps();
        for _ in 0..50 {
            backend.sleep(Duration::from_millis(1)).await;
        }
        // A page fault may sleep too.
        assert!(sleeps() - before < 25);
    };
    run_between(&CoreConfig { spin: SPIN_ALWAYS, ..config() }, |_| {}, main, |_| {});
}

#[test]
fn the_thread_that_flushes_a_durable_write_may_use_only_the_cores_cpu() {
    fn field(task: &Path, name: &str) -> Option<String> {
        let status = std::fs::read_to_string(task.join("status")).ok()?;
        status.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
    }
    let main = |backend: CoreBackend, dir: PathBuf| async move {
        let file = backend.open(&dir.join("file"), Access::DURABLE).await.unwrap();
        file.write_at(backend.buf(BLOCK_BYTES), 0, Durability::Durable).await.0.unwrap();
        let core = Path::new("/proc/thread-self");
        let name = match backend.io_uring_enters() {
            Some(_) => format!("iou-wrk-{}", field(core, "Pid:").unwrap()),
            None => "writer-0".to_owned(),
        };
        let tasks = std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
        let workers = tasks.filter(|task| field(task, "Name:").as_ref() == Some(&name));
        let mut cpus = Vec::from_iter(workers.filter_map(|task| field(&task, "Cpus_allowed_list:")));
        cpus.dedup();
        assert_eq!(cpus, [field(core, "Cpus_allowed_list:").unwrap()]);
    };
    run_between(&CoreConfig { dsync: DsyncMethod::WriteFlush, ..config() }, |_| {}, main, |_| {});
}

async fn never_runs(_: CoreBackend) {
    unreachable!("no main starts with an invalid configuration");
}

#[test]
fn an_invalid_configuration_is_rejected_before_any_core_starts() {
    let refused = |config: CoreConfig, cores: usize, says: &str| {
        let on_ring = RingMachine::new(config.clone()).run(vec![never_runs; cores]);
        let on_plain = PlainMachine::new(config).run(vec![never_runs; cores]);
        for error in [on_ring.unwrap_err(), on_plain.unwrap_err()] {
            assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(says), "{error}");
        }
    };
    refused(config(), config().cpus.len() + 1, "do not fit");
    refused(CoreConfig { cpus: vec![4_000], ..config() }, 1, "CPU 4000");
    refused(CoreConfig { spin: Duration::from_millis(1), ..config() }, 1, "spin");
}

#[test]
fn stopping_a_core_drops_its_tasks_and_waits_for_writes() {
    let main = |backend: CoreBackend, dir: PathBuf| async move {
        let opened = backend.open(&dir.join("f"), Access::DURABLE).await.unwrap();
        for block in 0..32 {
            let mut buf = backend.buf(BLOCK_BYTES);
            buf.bytes_mut().fill(7);
            let durability = if block % 2 == 0 { Durability::Durable } else { Durability::Background };
            let write = opened.write_at(buf, block * BLOCK_BYTES as u64, durability);
            crate::polling::poll_once_and_drop(write).await;
        }
        // A task that waits forever while it owns a listener.
        let listener = backend.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        drop(backend.spawn(async move { drop(listener.accept().await) }));
        backend.yield_now().await;
    };
    run_between(
        &config(),
        |_| {},
        main,
        |dir| {
            let written = std::fs::read(dir.join("f")).unwrap();
            assert!(written.len() == 32 * BLOCK_BYTES && written.iter().all(|byte| *byte == 7));
            assert!(flags_of(&dir.join("f")).is_empty(), "the file is closed");
        },
    );
}

#[test]
fn a_read_only_machine_changes_nothing() {
    let before = |dir: &Path| std::fs::write(dir.join("f"), [7; BLOCK_BYTES]).unwrap();
    let main = |backend: CoreBackend, dir: PathBuf| async move {
        let path = dir.join("f");
        let file = backend.open(&path, Access::DURABLE).await.unwrap();
        assert_eq!(file.read_at(0, BLOCK_BYTES).await.unwrap()[..], [7; BLOCK_BYTES]);
        file.sync_data().await.unwrap();
        backend.sync_dir(&dir).await.unwrap();
        let (written, _) = file.write_at(backend.buf(BLOCK_BYTES), 0, Durability::Volatile).await;
        assert_eq!(written.unwrap_err().kind(), ErrorKind::PermissionDenied);
        assert_eq!(file.truncate(0).await.unwrap_err().kind(), ErrorKind::PermissionDenied);
        assert_eq!(file.allocate(0, 1).await.unwrap_err().kind(), ErrorKind::PermissionDenied);
        let missing = backend.open(&dir.join("new"), Access::WRITE).await;
        assert_eq!(missing.err().unwrap().kind(), ErrorKind::NotFound);
        let refused = [
            backend.create_dir_all(&dir.join("d")).await,
            backend.rename(&path, &dir.join("g")).await,
            backend.remove_file(&path).await,
            backend.remove_dir(&dir).await,
        ];
        for refused in refused {
            assert_eq!(refused.unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
        }
    };
    let config = CoreConfig { read_only: true, ..config() };
    run_between(&config, before, main, |dir| {
        let names: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["f"]);
        assert_eq!(std::fs::read(dir.join("f")).unwrap(), [7; BLOCK_BYTES]);
    });
}

#[test]
fn signals_disturb_no_operation() {
    extern "C" fn nothing(_: libc::c_int) {}
    // SAFETY: the handler does nothing, so it is async-signal-safe.
    unsafe { libc::signal(libc::SIGUSR1, nothing as *const () as libc::sighandler_t) };
    run(|backend, dir| async move {
        let file = backend.open(&dir.join("f"), Access::DURABLE).await.unwrap();
        let over = Arc::new(AtomicBool::new(false));
        // SAFETY: takes no pointers.
        let core = unsafe { libc::pthread_self() };
        let seen = Arc::clone(&over);
        let sender = std::thread::spawn(move || {
            while !seen.load(Ordering::Relaxed) {
                // SAFETY: the core's thread joins this one, so it is still alive.
                assert_eq!(unsafe { libc::pthread_kill(core, libc::SIGUSR1) }, 0);
                std::thread::sleep(Duration::from_micros(20));
            }
        });
        let mut buf = backend.buf(BLOCK_BYTES);
        for block in 0..200 {
            let position = block * BLOCK_BYTES as u64;
            let (written, back) = file.write_at(buf, position, Durability::Durable).await;
            written.unwrap();
            buf = back;
            backend.sleep(Duration::from_micros(100)).await;
        }
        over.store(true, Ordering::Relaxed);
        sender.join().unwrap();
        assert_eq!(file.size().unwrap(), 200 * BLOCK_BYTES as u64);
    });
}

#[test]
fn a_short_write_is_continued() {
    const FILE_BYTES_MAX: u64 = 1 << 30;
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the calls only use `limit`, which outlives them. No other test writes that far.
    unsafe {
        libc::signal(libc::SIGXFSZ, libc::SIG_IGN);
        assert_eq!(libc::getrlimit(libc::RLIMIT_FSIZE, &raw mut limit), 0);
        limit.rlim_cur = FILE_BYTES_MAX;
        assert_eq!(libc::setrlimit(libc::RLIMIT_FSIZE, &raw const limit), 0);
    }
    run(|backend, dir| async move {
        let file = backend.open(&dir.join("f"), Access::DURABLE).await.unwrap();
        let position = FILE_BYTES_MAX - BLOCK_BYTES as u64;
        let mut buf = backend.buf(2 * BLOCK_BYTES);
        buf.bytes_mut().fill(7);
        // The kernel writes the first block and reports a short write. Only the second block fails.
        let (written, _) = file.write_at(buf, position, Durability::Volatile).await;
        assert_eq!(written.unwrap_err().raw_os_error(), Some(libc::EFBIG));
        let read = file.read_at(position, 2 * BLOCK_BYTES).await.unwrap();
        assert!(read.len() == BLOCK_BYTES && read.iter().all(|byte| *byte == 7));
    });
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
        eventually(&backend, "no descriptor is left", || flags_of(&path).is_empty()).await;
    });
}

#[test]
fn the_arena_works_without_huge_pages_or_prefaulting() {
    crate::seccomp::passes_without(&[(libc::SYS_madvise, libc::EINVAL)], &["executor::arena"]);
}
