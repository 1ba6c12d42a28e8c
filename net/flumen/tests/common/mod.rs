//! Test helpers that run nodes and subcommands as real processes, each node with its own directory and ports.
//! A test kills only the processes that it started, by their id.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, clippy::disallowed_methods)]

pub mod cluster;
pub mod security;
pub mod seed;
#[path = "../../../../engine/io/src/skip.rs"]
pub mod skip;
pub mod small_disk;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

/// The binary under test.
pub const FLUMEN: &str = env!("CARGO_BIN_EXE_flumen");

/// The io_uring backends. Tests that kill or starve processes run on each of them.
pub const BACKENDS: [&str; 2] = ["ring", "glommio"];

/// Small sizes and no busy polling, so that many nodes fit on a test machine, and a free Kafka port.
const SMALL: [&str; 8] = [
    "spin_us=0",
    "kafka=127.0.0.1:0",
    "journal_bytes=64MiB",
    "cache_bytes=8MiB",
    "segment_bytes=1MiB",
    "limits.disk_warn_bytes=64MiB",
    "limits.disk_refuse_bytes=32MiB",
    "limits.disk_reserve_bytes=16MiB",
];

/// A node in its own process, which is killed on drop.
pub struct Node {
    pub addr: SocketAddr,
    pub data: PathBuf,
    pub ready_line: String,
    /// The `--credentials` of its subcommands.
    pub credentials: Option<PathBuf>,
    child: Child,
    rest_of_stdout: Option<JoinHandle<String>>,
    stderr: Option<JoinHandle<String>>,
}

/// `flumen start` with small limits, on two shards.
pub fn start_command(data: &Path, native: &str) -> Command {
    start_command_with(data, native, 2, &[])
}

/// `flumen start` with small limits, a number of shards, and extra `key=value` settings.
pub fn start_command_with(data: &Path, native: &str, shards: u16, settings: &[&str]) -> Command {
    let mut command = Command::new(FLUMEN);
    command.args(["start", "--native", native, "--shards", &shards.to_string(), "--data"]).arg(data);
    // If a key is given twice, the later value applies.
    for setting in SMALL.iter().chain(settings) {
        command.args(["--set", setting]);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

impl Node {
    /// Starts a node on a free port.
    pub fn start(data: &Path) -> Node {
        Node::start_at(data, "127.0.0.1:0")
    }

    /// Starts a node and waits until it is ready.
    pub fn start_at(data: &Path, native: &str) -> Node {
        Node::try_start(data, native)
            .unwrap_or_else(|output_text| panic!("the node did not start: {output_text}"))
    }

    /// Starts a node. The error is its output, if it exits instead.
    pub fn try_start(data: &Path, native: &str) -> Result<Node, String> {
        Node::try_run(start_command(data, native), data)
    }

    /// Starts a node with extra settings, and waits until it is ready.
    pub fn start_with(data: &Path, shards: u16, settings: &[&str]) -> Node {
        let command = start_command_with(data, "127.0.0.1:0", shards, settings);
        Node::try_run(command, data)
            .unwrap_or_else(|output_text| panic!("the node did not start: {output_text}"))
    }

    /// Restarts a killed node. Retries while another process briefly holds its port.
    pub fn restart(start: impl Fn() -> Command, data: &Path) -> Node {
        let mut last = String::new();
        for _ in 0..100 {
            match Node::try_run(start(), data) {
                Ok(node) => return node,
                Err(output_text) if output_text.contains("failed to listen") => last = output_text,
                Err(output_text) => panic!("the node failed to restart: {output_text}"),
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the port is still in use: {last}");
    }

    /// Runs a `flumen start` command. The error is its output, if it exits instead.
    pub fn try_run(mut command: Command, data: &Path) -> Result<Node, String> {
        let mut child = command.spawn().unwrap();
        let stderr = collect(child.stderr.take().unwrap());
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut ready_line = String::new();
        stdout.read_line(&mut ready_line).unwrap();
        let Some(addr) = ready_line.strip_prefix("ready native=").and_then(|rest| rest.split(' ').next())
        else {
            let status = child.wait().unwrap();
            return Err(format!("{status}: {ready_line}{}", stderr.join().unwrap()));
        };
        let addr = addr.parse().unwrap();
        let stdout = Some(collect(stdout));
        let stderr = Some(stderr);
        Ok(Node {
            addr,
            data: data.to_path_buf(),
            ready_line,
            credentials: None,
            child,
            rest_of_stdout: stdout,
            stderr,
        })
    }

    /// The Kafka listen address.
    pub fn kafka(&self) -> &str {
        self.ready_line.split(' ').find_map(|word| word.strip_prefix("kafka=")).unwrap()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The node's resident memory in bytes, without the pages of its code, which depend on the build.
    pub fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
    }

    /// The number of open file descriptors.
    pub fn open_descriptors(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.pid())).unwrap().count()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Waits for the process to exit. Returns its status and standard error.
    pub fn wait(mut self) -> (ExitStatus, String) {
        let status = self.child.wait().unwrap();
        (status, self.stderr.take().unwrap().join().unwrap())
    }

    /// Sends SIGTERM. Returns the exit status, standard output after the ready line, and standard error.
    pub fn terminate(mut self) -> (ExitStatus, String, String) {
        send_signal(self.pid(), "TERM");
        let status = self.child.wait().unwrap();
        let output_text = |half: &mut Option<JoinHandle<String>>| half.take().unwrap().join().unwrap();
        let out = output_text(&mut self.rest_of_stdout);
        let err = output_text(&mut self.stderr);
        (status, out, err)
    }

    /// A subcommand that connects to this node.
    pub fn command(&self, args: &[&str]) -> Command {
        self.command_as(self.credentials.as_deref(), args)
    }

    /// A subcommand that connects to this node with other credentials, or none.
    pub fn command_as(&self, credentials: Option<&Path>, args: &[&str]) -> Command {
        let mut command = Command::new(FLUMEN);
        if let Some(credentials) = credentials {
            command.arg("--credentials").arg(credentials);
        }
        command.args(["--server", &self.addr.to_string()]).args(args).stdin(Stdio::null());
        command
    }

    /// Runs a subcommand with other credentials, or none.
    pub fn run_as(&self, credentials: Option<&Path>, args: &[&str]) -> Output {
        self.command_as(credentials, args).output().unwrap()
    }

    /// Runs a subcommand.
    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Runs a subcommand that must succeed, and returns its standard output.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a subcommand with `--json` that must succeed.
    pub fn json(&self, args: &[&str]) -> serde_json::Value {
        serde_json::from_str(&self.ok(&[&["--json"], args].concat())).unwrap()
    }

    /// The names of the consumer groups and subscriptions.
    pub fn groups(&self) -> Vec<String> {
        serde_json::from_value(self.json(&["group", "list"])["groups"].take()).unwrap()
    }

    /// Runs a subcommand with text on standard input.
    pub fn feed(&self, args: &[&str], input: &[u8]) -> Output {
        feed(self.command(args), input)
    }

    /// Produces one record per line; must succeed.
    pub fn produce(&self, args: &[&str], input: &str) {
        let output = self.feed(&[&["produce"], args].concat(), input.as_bytes());
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A child that has been waited for keeps its status, so no signal is sent to a reused pid.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// A child process that is killed on drop.
pub struct ChildGuard(pub Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

/// Runs a command with text on standard input.
pub fn feed(mut command: Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writer = std::thread::spawn(move || {
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    output
}

/// Reads a child's output on a thread, so that the child never blocks on a full pipe.
pub fn collect(mut from: impl Read + Send + 'static) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut all = Vec::new();
        let _ = from.read_to_end(&mut all);
        String::from_utf8_lossy(&all).into_owned()
    })
}

/// Sends a signal to a process that the test started.
pub fn send_signal(pid: u32, signal: &str) {
    let status = Command::new("kill").args([format!("-{signal}"), pid.to_string()]).status().unwrap();
    assert!(status.success());
}

/// Runs a subcommand that needs no node, such as `check` or `repair`.
pub fn flumen(args: &[&str]) -> Output {
    Command::new(FLUMEN).args(args).stdin(Stdio::null()).output().unwrap()
}

/// Asserts that `flumen check` finds no corruption in a stopped node's directory.
pub fn assert_checks(data: &Path, why: &str) {
    let check = flumen(&["check", data.to_str().unwrap()]);
    assert_eq!(check.status.code(), Some(0), "{why}: {}", output_text(&check));
}

/// Standard output followed by standard error.
pub fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Lines of a text.
pub fn lines(text: &str) -> Vec<&str> {
    text.lines().collect()
}

/// A node with its own empty directory.
pub fn node() -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    (directory, node)
}

/// `from..=to`, one per line.
pub fn numbers(from: u32, to: u32) -> String {
    (from..=to).map(|number| format!("{number}\n")).collect()
}

pub fn sorted(text: &str) -> Vec<u32> {
    let mut all: Vec<u32> = text.lines().map(|line| line.parse().unwrap()).collect();
    all.sort_unstable();
    all
}

/// Waits until a condition holds.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = std::time::Instant::now();
    while !holds() {
        assert!(began.elapsed().as_secs() < 90, "timed out waiting until {what}");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

/// Asserts the exit code, and that the output contains a text.
#[track_caller]
pub fn assert_output(output: &Output, code: i32, text: &str) {
    assert!(
        output.status.code() == Some(code) && output_text(output).contains(text),
        "{}",
        output_text(output)
    );
}
