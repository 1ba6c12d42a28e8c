//! A soak test for lost wake-ups on each real backend: cross-core messages, TCP round trips and durable
//! writes, while busy threads compete for the CPUs. A lost wake-up stalls a core and fails the test. It takes
//! about 15 seconds per backend; `FLUMEN_SOAK_SECONDS` overrides that. The memlock limit is set to 8 MiB,
//! which applies unless the test runs as root.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a test, helpers included"
)]

use bytes::{Bytes, BytesMut};
use flumen_io::executor::{CoreConfig, DsyncMethod, SPIN_DEDICATED, cpus_allowed};
use flumen_io::glommio_backend::{GlommioConfig, GlommioMachine};
use flumen_io::local::join2;
use flumen_io::plain_backend::PlainMachine;
use flumen_io::ring_backend::RingMachine;
use flumen_io::{
    Access, Buf, Durability, File, IoBackend, Listener, Machine, Read, Receiver, Sender, Stream,
};
use std::assert_matches;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const BLOCK: usize = flumen_model::node::limits::BLOCK_BYTES;
const MEMLOCK_BYTES: u64 = 8 * 1024 * 1024;
/// No operation takes this long, however contended the CPUs are.
const STANDSTILL: Duration = Duration::from_secs(60);
/// The minimum count of each kind of work.
const COUNT_MIN: u64 = 100;
const MESSAGE_BYTES: usize = 256;

type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// The progress counters and the stop flag.
#[derive(Default)]
struct Progress {
    messages: AtomicU64,
    echoes: AtomicU64,
    writes: AtomicU64,
    stop: AtomicBool,
}

impl Progress {
    fn counts(&self) -> [u64; 3] {
        [&self.messages, &self.echoes, &self.writes].map(|count| count.load(Ordering::Relaxed))
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn limit_memlock() {
    let limit = libc::rlimit { rlim_cur: MEMLOCK_BYTES, rlim_max: MEMLOCK_BYTES };
    // SAFETY: the pointer is valid for the call, which only reads from it. Lowering a limit is always
    // allowed.
    let failed = unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit) };
    assert_eq!(failed, 0, "the memlock limit can be lowered to {MEMLOCK_BYTES}");
}

async fn echo(stream: impl Stream) {
    let mut buf = BytesMut::new();
    loop {
        buf.reserve(4096);
        let (read, mut back) = stream.read(buf).await;
        if !matches!(read, Ok(Read::Bytes(_))) || stream.write(vec![back.split().freeze()]).await.0.is_err() {
            return;
        }
        buf = back;
    }
}

async fn round_trips(stream: impl Stream, progress: Arc<Progress>) {
    let message = Bytes::from_static(&[7; MESSAGE_BYTES]);
    let mut slices = Vec::new();
    let mut buf = BytesMut::new();
    while !progress.stopped() {
        slices.push(message.clone());
        let (sent, back) = stream.write(slices).await;
        sent.unwrap();
        slices = back;
        buf.clear();
        while buf.len() < MESSAGE_BYTES {
            buf.reserve(4096);
            let (read, back) = stream.read(buf).await;
            buf = back;
            assert_matches!(read, Ok(Read::Bytes(_)));
        }
        count(&progress.echoes);
    }
}

async fn durable_writes(backend: impl IoBackend, dir: PathBuf, progress: Arc<Progress>) {
    let file = backend.open(&dir.join(format!("core-{}", backend.core().0)), Access::DURABLE).await.unwrap();
    let mut buf = backend.buf(BLOCK);
    buf.bytes_mut().fill(1);
    let mut position = 0;
    while !progress.stopped() {
        let (written, back) = file.write_at(buf, position % 256 * BLOCK as u64, Durability::Durable).await;
        written.unwrap();
        buf = back;
        position += 1;
        count(&progress.writes);
    }
}

/// Starts an echo server and sends its address to the other core.
async fn serve(backend: &impl IoBackend, address_tx: impl Sender<SocketAddr>, progress: &Progress) {
    let listener = backend.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    assert!(address_tx.send(listener.local_addr()).await.is_ok());
    for _ in 0..2 {
        let stream = listener.accept().await.unwrap();
        drop(backend.spawn(echo(stream)));
    }
    while !progress.stopped() {
        backend.sleep(Duration::from_millis(5)).await;
    }
}

fn mains<M: Machine>(machine: &mut M, dir: PathBuf, progress: &Arc<Progress>) -> Vec<Main<M::Backend>> {
    let (there_tx, there_rx) = machine.channel::<u64>(256);
    let (back_tx, back_rx) = machine.channel::<u64>(256);
    let (address_tx, address_rx) = machine.channel::<SocketAddr>(256);
    let near = Arc::clone(progress);
    let far = Arc::clone(progress);
    let near_dir = dir.clone();
    let asking: Main<M::Backend> = Box::new(move |backend| {
        Box::pin(async move {
            let (tx, rx) = join2(backend.sender(there_tx), backend.receiver(back_rx)).await;
            let address = backend.receiver(address_rx).await.recv().await.unwrap();
            let writes = backend.spawn(durable_writes(backend.clone(), near_dir, Arc::clone(&near)));
            let first = backend.connect(address).await.unwrap();
            let second = backend.connect(address).await.unwrap();
            let first = backend.spawn(round_trips(first, Arc::clone(&near)));
            let second = backend.spawn(round_trips(second, Arc::clone(&near)));
            while !near.stopped() {
                tx.send(1).await.unwrap();
                assert_eq!(rx.recv().await, Some(2));
                count(&near.messages);
            }
            drop(tx);
            join2(writes, join2(first, second)).await;
        })
    });
    let answering: Main<M::Backend> = Box::new(move |backend| {
        Box::pin(async move {
            let (rx, tx) = join2(backend.receiver(there_rx), backend.sender(back_tx)).await;
            let address_tx = backend.sender(address_tx).await;
            let writes = backend.spawn(durable_writes(backend.clone(), dir, Arc::clone(&far)));
            let messages = backend.spawn(async move {
                while let Some(n) = rx.recv().await {
                    tx.send(n + 1).await.unwrap();
                }
            });
            serve(&backend, address_tx, &far).await;
            join2(messages, writes).await;
        })
    });
    vec![asking, answering]
}

/// Aborts if any kind of work stalls. Runs longer if progress is slow.
fn watch(progress: &Progress, time: Duration) {
    let start = Instant::now();
    let mut last = [0; 3];
    let mut moved = [Instant::now(); 3];
    while start.elapsed() < time || last.iter().any(|count| *count <= COUNT_MIN) {
        std::thread::sleep(Duration::from_millis(100));
        let now = progress.counts();
        for kind in 0..3 {
            if now[kind] != last[kind] {
                moved[kind] = Instant::now();
            }
            if moved[kind].elapsed() > STANDSTILL {
                eprintln!("stalled: messages, echoes, writes so far {now:?}, stalled kind {kind}");
                // The cores are stuck, so only aborting the process ends this test.
                std::process::abort();
            }
        }
        last = now;
    }
}

/// `make` builds a machine from the CPUs, the spin time and a directory for its files.
fn soak<M: Machine + Send>(make: impl Fn(Vec<usize>, Duration, PathBuf) -> M) {
    limit_memlock();
    let seconds = std::env::var("FLUMEN_SOAK_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(15);
    for spin in [SPIN_DEDICATED, Duration::ZERO] {
        let dir = tempfile::tempdir().unwrap();
        let mut cpus = cpus_allowed().unwrap();
        cpus.push(cpus[0]);
        let mut machine = make(cpus, spin, dir.path().to_owned());
        let progress = Arc::new(Progress::default());
        let mains = mains(&mut machine, dir.path().to_owned(), &progress);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    while !progress.stopped() {
                        std::hint::spin_loop();
                    }
                });
            }
            let run = scope.spawn(move || machine.run(mains));
            watch(&progress, Duration::from_secs(seconds) / 2);
            progress.stop.store(true, Ordering::Relaxed);
            run.join().unwrap().unwrap();
        });
        println!("spin {spin:?}: messages, echoes, writes: {:?}", progress.counts());
        assert!(progress.counts().iter().all(|count| *count > COUNT_MIN), "{:?}", progress.counts());
    }
}

fn config(cpus: Vec<usize>, spin: Duration) -> CoreConfig {
    CoreConfig { cpus, spin, dsync: DsyncMethod::ODsync, read_only: false }
}

#[test]
#[ignore = "slow"]
fn glommio_loses_no_wake_up_under_load() {
    soak(|cpus, spin, probe_dir| {
        GlommioMachine::new(GlommioConfig { cpus, spin, dsync: DsyncMethod::ODsync, probe_dir })
    });
}

#[test]
#[ignore = "slow"]
fn the_ring_loses_no_wake_up_under_load() {
    soak(|cpus, spin, _| RingMachine::new(config(cpus, spin)));
}

#[test]
#[ignore = "slow"]
fn the_plain_backend_loses_no_wake_up_under_load() {
    soak(|cpus, spin, _| PlainMachine::new(config(cpus, spin)));
}
