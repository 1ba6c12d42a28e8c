//! Tests of processes that pause for seconds, as on a machine that swaps or is migrated. The node or the
//! client is stopped under load and then resumed. No record is lost or duplicated, whether the other side
//! waits or drops the connection. A single stalled core aborts the node.

use crate::common::seed::rng_of_run;
use crate::common::skip::skip;
use crate::common::{ChildGuard, Node, output_text, send_signal, start_command};
use flumen_client::blocking::{Client, Producer, RawConnection, Subscriber};
use flumen_client::wire::PingRequest;
use flumen_client::{NewRecord, ProducerSettings, Settings, SubscriberSettings};
use flumen_io::rng::Rng;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const LONG_STOP: Duration = Duration::from_secs(3);
/// The number of short pauses before the long one, and their maximum length.
const SHORT_STOPS: u64 = 10;
const SHORT_STOP_MILLIS: u64 = 60;
const PARTITIONS: u64 = 2;
/// Records sent before waiting for their acks.
const BURST: u64 = 50;

/// The progress of the load, and the stop flag.
#[derive(Default)]
struct Load {
    /// The number of acked records.
    acked: AtomicU64,
    /// The number of records read.
    read: AtomicU64,
    /// The reader dropped its connection.
    disconnected: AtomicBool,
    stop: AtomicBool,
}

impl Load {
    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Acquire)
    }

    /// Waits until a count has increased by `more`.
    fn wait_for_more(&self, count: &AtomicU64, more: u64) {
        let wanted = count.load(Ordering::Acquire) + more;
        while count.load(Ordering::Acquire) < wanted {
            assert!(self.is_running(), "a client failed");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// Stops all threads on drop, so that a failure shows immediately.
struct StopAtEnd<'a>(&'a Load);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Release);
    }
}

/// Writes numbered records round-robin to the partitions, and returns how many.
fn write(mut producer: Producer, load: &Load) -> u64 {
    let _at_end = StopAtEnd(load);
    let mut next = 0;
    while load.is_running() {
        for number in next..next + BURST {
            let record = NewRecord::to("t").partition((number % PARTITIONS) as u32).value(number.to_string());
            producer.send(&record).unwrap();
        }
        producer.flush();
        while let Some((_, result)) = producer.next_completed() {
            result.unwrap();
            next += 1;
        }
        load.acked.store(next, Ordering::Release);
    }
    next
}

/// Reads all written records, each once and in partition order.
fn read(mut subscriber: Subscriber, load: &Load) {
    let _at_end = StopAtEnd(load);
    let mut next: Vec<u64> = (0..PARTITIONS).collect();
    while load.is_running() || load.read.load(Ordering::Relaxed) < load.acked.load(Ordering::Acquire) {
        let record = subscriber.next(Some(Duration::from_millis(50))).unwrap();
        load.disconnected.fetch_or(subscriber.connection_error().is_some(), Ordering::Relaxed);
        let Some(record) = record else { continue };
        let next = &mut next[record.partition.0 as usize];
        assert_eq!(
            record.value.as_deref(),
            Some(next.to_string().as_bytes()),
            "partition {}",
            record.partition
        );
        *next += PARTITIONS;
        load.read.fetch_add(1, Ordering::Release);
    }
}

/// Asserts that a partition of `t` has exactly the records that were written to it.
fn assert_records(node: &Node, partition: u64, total: u64) {
    let args = ["consume", "t", "--partition", &partition.to_string(), "--from", "start", "--to-end"];
    let text = node.ok(&args);
    let wanted =
        (0..total).filter(|number| number % PARTITIONS == partition).map(|number| number.to_string());
    assert!(wanted.eq(text.lines()), "partition {partition}: every record once, in order");
}

/// Pauses and resumes the node under load, with clients that use `settings`.
fn stop_the_node(settings: &Settings, mut rng: Rng) {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    node.ok(&["topic", "create", "t", "--partitions", &PARTITIONS.to_string()]);
    let client = Client::new(&node.addr.to_string(), settings.clone());
    let producer = client.producer(ProducerSettings::default()).unwrap();
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    let mut patient = RawConnection::connect(node.addr, None).unwrap();
    let load = Load::default();
    let total = std::thread::scope(|scope| {
        let at_end = StopAtEnd(&load);
        let writer = scope.spawn(|| write(producer, &load));
        scope.spawn(|| read(subscriber, &load));
        load.wait_for_more(&load.read, 500);
        for _ in 0..SHORT_STOPS {
            send_signal(node.pid(), "STOP");
            std::thread::sleep(rng.duration_below(Duration::from_millis(SHORT_STOP_MILLIS)));
            send_signal(node.pid(), "CONT");
            std::thread::sleep(rng.duration_below(Duration::from_millis(SHORT_STOP_MILLIS)));
        }
        load.wait_for_more(&load.acked, 1);
        send_signal(node.pid(), "STOP");
        patient.send(&PingRequest {}).unwrap();
        std::thread::sleep(LONG_STOP / 2);
        let half_way = load.acked.load(Ordering::Acquire);
        std::thread::sleep(LONG_STOP / 2);
        assert_eq!(load.acked.load(Ordering::Acquire), half_way, "a paused node acks nothing");
        send_signal(node.pid(), "CONT");
        patient.recv().expect("a connection survives a pause of its node");
        load.wait_for_more(&load.acked, 500);
        load.wait_for_more(&load.read, 500);
        drop(at_end);
        writer.join().unwrap()
    });
    let impatient = settings.request_timeout < LONG_STOP;
    assert_eq!(
        load.disconnected.into_inner(),
        impatient,
        "only a client with a short timeout drops its connection"
    );
    (0..PARTITIONS).for_each(|partition| assert_records(&node, partition, total));
    let (status, _, log) = node.terminate();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(!log.contains("has stalled"), "the watchdog watches cores, not the process: {log}");
}

#[test]
fn a_paused_node_resumes_and_waiting_connections_survive() {
    let rng = rng_of_run("a stopped node", "FLUMEN_STOP_SEED");
    stop_the_node(&Settings::default(), rng);
}

#[test]
fn a_paused_node_whose_clients_timed_out_duplicates_nothing() {
    let rng = rng_of_run("an abandoned node", "FLUMEN_STOP_SEED");
    let request_timeout = Duration::from_millis(300);
    stop_the_node(
        &Settings { request_timeout, connect_timeout: request_timeout, ..Settings::default() },
        rng,
    );
}

#[test]
fn a_paused_producer_resumes_and_writes_every_line_once() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    node.ok(&["topic", "create", "t"]);
    let mut command = node.command(&["produce", "t"]);
    let mut producing = ChildGuard(command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut input = producing.0.stdin.take().unwrap();
    let lines = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let total = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut number = 0;
            // While the process is stopped, the pipe fills and this blocks.
            while !stop.load(Ordering::Acquire) && writeln!(input, "{number}").is_ok() {
                number += 1;
                lines.store(number, Ordering::Release);
            }
            drop(input);
            number
        });
        while lines.load(Ordering::Acquire) < 5_000 {
            std::thread::sleep(Duration::from_millis(2));
        }
        send_signal(producing.0.id(), "STOP");
        std::thread::sleep(LONG_STOP);
        // The node serves other clients meanwhile.
        node.produce(&["t", "--key-separator", ":"], "other:other\n");
        send_signal(producing.0.id(), "CONT");
        let before = lines.load(Ordering::Acquire);
        while lines.load(Ordering::Acquire) < before + 20_000 {
            std::thread::sleep(Duration::from_millis(2));
        }
        stop.store(true, Ordering::Release);
        writer.join().unwrap()
    });
    assert!(producing.0.wait().unwrap().success());
    let text = node.ok(&["consume", "t", "--from", "start", "--to-end"]);
    let mine = text.lines().filter(|line| *line != "other");
    assert!(mine.eq((0..total).map(|number| number.to_string())), "every line once, in order");
    assert_eq!(text.lines().count() as u64, total + 1);
}

#[test]
fn a_paused_consumer_blocks_no_producer_and_resumes_without_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    node.ok(&["topic", "create", "t"]);
    let line = |number: u64| format!("{number} {}", "x".repeat(1_000));
    let file = directory.path().join("lines");
    // Several times a consumer's prefetch, and more than the cache holds.
    let lines: String = (0..24_000).map(|number| line(number) + "\n").collect();
    std::fs::write(&file, &lines).unwrap();
    let mut command = node.command(&["consume", "t", "--from", "start", "--count", "24001"]);
    let mut reading = ChildGuard(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut out = BufReader::new(reading.0.stdout.take().unwrap()).lines();
    node.produce(&["t"], "first\n");
    assert_eq!(out.next().unwrap().unwrap(), "first");
    send_signal(reading.0.id(), "STOP");
    let written = node.run(&["produce", "t", "--file", file.to_str().unwrap()]);
    assert!(
        written.status.success(),
        "a paused consumer must not block a producer: {}",
        output_text(&written)
    );
    std::thread::sleep(LONG_STOP);
    send_signal(reading.0.id(), "CONT");
    for number in 0..24_000 {
        assert!(out.next().unwrap().unwrap() == line(number), "line {number}");
    }
    assert!(reading.0.wait().unwrap().success());
}

#[test]
fn routine_signals_do_not_stop_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    // Twice each, since logs are rotated every night.
    for signal in ["HUP", "USR1", "USR2", "ALRM", "VTALRM", "PROF", "POLL", "XFSZ", "PIPE", "WINCH"] {
        for _ in 0..2 {
            send_signal(node.pid(), signal);
            node.ok(&["status"]);
        }
    }
    let (status, _, log) = node.terminate();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(log.matches("SIGHUP reloads the configuration").count() <= 1, "{log}");
}

#[test]
fn a_node_survives_when_the_reader_of_its_log_exits() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = start_command(&directory.path().join("data"), "127.0.0.1:0");
    let mut node = ChildGuard(command.args(["--log-level", "trace"]).spawn().unwrap());
    drop(node.0.stderr.take());
    let mut ready = String::new();
    BufReader::new(node.0.stdout.take().unwrap()).read_line(&mut ready).unwrap();
    assert!(ready.starts_with("ready "), "{ready}");
    send_signal(node.0.id(), "HUP");
    send_signal(node.0.id(), "TERM");
    assert_eq!(node.0.wait().unwrap().code(), Some(0));
}

/// The id of the node's oldest thread with this name.
fn thread_of(node: &Node, name: &str) -> String {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let mut threads: Vec<u32> = tasks
        .map(|task| task.unwrap().path())
        .filter(|task| std::fs::read_to_string(task.join("comm")).is_ok_and(|found| found.trim_end() == name))
        .map(|task| task.file_name().unwrap().to_str().unwrap().parse().unwrap())
        .collect();
    threads.sort_unstable();
    threads[0].to_string()
}

#[test]
fn a_stalled_core_aborts_the_process() {
    let directory = tempfile::tempdir().unwrap();
    let tool = directory.path().join("stand_still");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/stand_still.c");
    let built = Command::new("cc").args(["-o", tool.to_str().unwrap(), source]).output().unwrap();
    assert!(built.status.success(), "{}", output_text(&built));
    let node = Node::start(&directory.path().join("data"));
    let mut command = Command::new(&tool);
    command.arg(thread_of(&node, "core-1")).stdout(Stdio::piped());
    let mut stopping = ChildGuard(command.spawn().unwrap());
    if BufReader::new(stopping.0.stdout.take().unwrap()).lines().next().is_none() {
        skip("the test may not stop a thread of another process on this machine");
        return;
    }
    let (status, printed) = node.wait();
    assert_eq!(status.signal(), Some(6), "it aborts: {printed}");
    assert!(printed.contains("a core has stalled"), "{printed}");
}
