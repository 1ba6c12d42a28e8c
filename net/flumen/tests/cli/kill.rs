//! Repeated kill -9 under load, at random moments, including during recovery. Writers, a named subscription
//! and an operator run throughout. After every kill the whole node is read back and compared with everything
//! that was acked. `FLUMEN_KILL_ROUNDS` extends the run; `FLUMEN_KILL_SEED` repeats its random choices.

mod ledger;
mod operator;
mod reader;
mod verify;
mod writer;

use crate::common::seed::rng_of_run;
use crate::common::{BACKENDS, Node, assert_checks, start_command_with};
use flumen_client::Settings;
use flumen_io::rng::Rng;
use ledger::{Ledger, PARTITIONS, WRITERS};
use operator::Operator;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The number of rounds, unless `FLUMEN_KILL_ROUNDS` is set.
const ROUNDS: u64 = 8;
/// The average acked bytes that most rounds wait for, so that the journals wrap around. The other rounds end
/// at a random moment.
const BYTES_A_ROUND: u64 = 10 << 20;
/// How much more the writers may write while the node is killed and verified.
const BYTES_AHEAD: u64 = 8 << 20;
/// A kill during recovery or formatting comes within this time after the start.
const RECOVERY_MILLIS: u64 = 250;

/// Client settings: reconnect quickly, and do not time out on a busy machine.
fn settings(rng: &mut Rng) -> Settings {
    Settings {
        backoff_max: Duration::from_millis(100),
        delivery_timeout: Duration::from_secs(600),
        seed: rng.next_u64(),
        ..Settings::default()
    }
}

/// Stops all threads on drop, so that a failure shows immediately.
struct StopAtEnd<'a>(&'a Ledger);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Runs one client. A panic stops all others.
fn work(ledger: &Ledger, work: impl FnOnce()) {
    let _at_end = StopAtEnd(ledger);
    work();
}

/// A data directory that is kept if the test fails.
struct Data(Option<tempfile::TempDir>);

impl Data {
    fn path(&self) -> PathBuf {
        self.0.as_ref().unwrap().path().join("data")
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the data directory is kept: {}", self.0.take().unwrap().keep().display());
        }
    }
}

/// The node that is repeatedly killed and restarted.
struct Victim<'a> {
    backend: &'a str,
    data: &'a Path,
    addr: SocketAddr,
    kills: u64,
}

impl Victim<'_> {
    fn command(&self) -> Command {
        let backend = format!("io_backend={}", self.backend);
        let spin = format!("spin_us={}", flumen_config::Config::default().spin_us);
        // The writers' largest batches bypass the journal.
        let settings = [&backend, &spin, "segment_bytes=256KiB", "limits.journal_bypass_bytes_min=32KiB"];
        start_command_with(self.data, &self.addr.to_string(), 2, &settings)
    }

    /// Starts the node and kills it after a random delay.
    fn start_and_kill(&mut self, rng: &mut Rng) {
        let mut child = self.command().spawn().unwrap();
        std::thread::sleep(rng.duration_below(Duration::from_millis(RECOVERY_MILLIS)));
        child.kill().unwrap();
        child.wait().unwrap();
        self.kills += 1;
    }

    fn start(&self) -> Node {
        Node::restart(|| self.command(), self.data)
    }
}

/// Waits for the moment of a kill.
fn wait_for_kill_time(ledger: &Ledger, rng: &mut Rng) {
    let bytes = || ledger.bytes.load(Ordering::Relaxed);
    let any_moment = rng.one_in(4);
    let wanted = if any_moment { 0 } else { rng.below(2 * BYTES_A_ROUND) };
    ledger.allow(wanted + BYTES_AHEAD);
    let wanted = bytes() + wanted;
    while bytes() < wanted && ledger.is_running() {
        std::thread::sleep(Duration::from_millis(1));
    }
    std::thread::sleep(rng.duration_below(Duration::from_millis(50)));
}

/// In a short run, some operation may not have happened yet.
fn wait_until_everything_was_done(ledger: &Ledger, operator: &Mutex<Operator>) {
    let is_missing = || {
        let done = &operator.lock().unwrap().done;
        done.created.min(done.deleted).min(done.trims).min(ledger.commits.load(Ordering::Relaxed)) == 0
    };
    while ledger.is_running() && is_missing() {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Kills the node `rounds` times, and verifies it after each restart. Returns the last node.
fn rounds(
    victim: &mut Victim<'_>,
    mut node: Node,
    rounds: u64,
    ledger: &Ledger,
    operator: &Mutex<Operator>,
    rng: &mut Rng,
) -> Node {
    for round in 0..rounds {
        wait_for_kill_time(ledger, rng);
        let snapshot = ledger.snapshot();
        node.kill();
        victim.kills += 1;
        // At least once in every third round.
        for _ in 0..rng.below(2) + u64::from(round % 3 == 2) {
            victim.start_and_kill(rng);
        }
        if rng.one_in(4) {
            assert_checks(victim.data, "a kill leaves no corruption");
        }
        node = victim.start();
        assert!(ledger.is_running(), "a client failed");
        verify::verify(node.addr, ledger, &mut operator.lock().unwrap(), &snapshot, rng);
        if round % 25 == 24 {
            let records = ledger.records.load(Ordering::Relaxed);
            eprintln!("round {}: {} kills, {records} records", round + 1, victim.kills);
        }
    }
    node
}

/// How many files a shard's journal has started: the highest use number in its file headers.
fn journal_uses(data: &Path, shard: usize) -> u64 {
    let folder = data.join(format!("shard-{shard:02}/journal"));
    let number = |path: PathBuf| {
        let bytes = std::fs::read(path).unwrap();
        u64::from_le_bytes(bytes[32..40].try_into().unwrap())
    };
    std::fs::read_dir(folder).unwrap().map(|entry| number(entry.unwrap().path())).max().unwrap()
}

/// Waits until the files of deleted topics are gone.
fn wait_until_deleted_topics_are_gone(data: &Path, live: usize) {
    let stored = |shard: &str| std::fs::read_dir(data.join(shard).join("t")).unwrap().count();
    for _ in 0..600 {
        // The existing small topics, and `load`.
        if stored("shard-00").max(stored("shard-01")) <= live + 1 {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("the files of deleted topics are never removed");
}

fn campaign(backend: &str, count: u64, mut rng: Rng) {
    let directory = Data(Some(tempfile::tempdir().unwrap()));
    let data = directory.path();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut victim = Victim { backend, data: &data, addr: any, kills: 0 };
    // Also kill it during formatting.
    (0..rng.below(3)).for_each(|_| victim.start_and_kill(&mut rng));
    let node = victim.start();
    victim.addr = node.addr;
    let ledger = Ledger::new(rng.next_u64());
    let operator = Mutex::new(Operator::new(node.addr, rng.fork()));
    operator.lock().unwrap().admin.create_topic("load", PARTITIONS as u32, &[]).unwrap();
    let addr = node.addr;
    let node = std::thread::scope(|scope| {
        let at_end = StopAtEnd(&ledger);
        let ledger = &ledger;
        let operator = &operator;
        for number in 0..WRITERS {
            let rng = rng.fork();
            scope.spawn(move || work(ledger, || writer::write(number, addr, ledger, rng)));
        }
        let of_reader = rng.fork();
        let of_operator = rng.fork();
        scope.spawn(move || work(ledger, || reader::read(addr, ledger, of_reader)));
        scope.spawn(move || work(ledger, || operator::operate(operator, ledger, of_operator)));
        let node = rounds(&mut victim, node, count, ledger, operator, &mut rng);
        ledger.allow(BYTES_AHEAD);
        wait_until_everything_was_done(ledger, operator);
        drop(at_end);
        node
    });
    let operator = &mut operator.into_inner().unwrap();
    let snapshot = ledger.snapshot();
    verify::verify(addr, &ledger, operator, &snapshot, &mut rng);
    wait_until_deleted_topics_are_gone(&data, operator.topics.len());
    node.kill();
    assert_checks(&data, "the last kill leaves no corruption");
    let node = victim.start();
    verify::verify(addr, &ledger, operator, &snapshot, &mut rng);
    node.kill();
    report(&victim, &ledger, operator, count);
}

/// Prints what the run covered, and asserts that it covered the important cases.
fn report(victim: &Victim<'_>, ledger: &Ledger, operator: &Operator, rounds: u64) {
    let uses = [0, 1].map(|shard| journal_uses(victim.data, shard));
    let count = |number: &std::sync::atomic::AtomicU64| number.load(Ordering::Relaxed);
    let records = count(&ledger.records);
    let bytes = count(&ledger.bytes);
    let commits = count(&ledger.commits);
    let done = &operator.done;
    eprintln!(
        "{}: {rounds} rounds, {} kills, {records} records of {} MiB, {commits} commits, {done:?}, journal \
         files begun: {uses:?}",
        victim.backend,
        victim.kills,
        bytes >> 20,
    );
    assert!(victim.kills > rounds, "it was killed while it recovered");
    assert!(uses.iter().all(|uses| *uses > 8), "each journal has wrapped around: {uses:?}");
}

#[test]
#[ignore = "slow"]
fn everything_acked_survives_kill_9_under_load_in_order_and_once() {
    let mut rng = rng_of_run("kill -9", "FLUMEN_KILL_SEED");
    let rounds = std::env::var("FLUMEN_KILL_ROUNDS").map_or(ROUNDS, |text| text.parse().unwrap());
    for backend in BACKENDS {
        campaign(backend, rounds, rng.fork());
    }
}
