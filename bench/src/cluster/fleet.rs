//! The node processes of a cluster run: start, kill, pause, terminate and restart. Signals go only to
//! processes started here, by pid, and no process outlives the fleet.

use super::releases::{Release, with_program};
use super::{Member, Members};
use crate::error::failed;
use crate::subject::child::log_tail;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for a node to become ready or to exit.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Running {
    child: Child,
    ready: Receiver<()>,
}

struct Node {
    member: Member,
    release: Release,
    running: Option<Running>,
}

/// All nodes, indexed from 0.
pub(super) struct Fleet {
    members: Arc<dyn Members>,
    /// The binary of an earlier release.
    earlier: Option<PathBuf>,
    nodes: Vec<Node>,
}

impl Fleet {
    /// Creates the fleet. The nodes start with the earlier release's binary, if one is given.
    pub(super) fn new(members: Arc<dyn Members>, all: Vec<Member>, earlier: Option<&Path>) -> Fleet {
        let release = if earlier.is_some() { Release::Earlier } else { Release::Current };
        let nodes = all.into_iter().map(|member| Node { member, release, running: None }).collect();
        Fleet { members, earlier: earlier.map(Path::to_path_buf), nodes }
    }

    /// The release that a node runs.
    pub(super) fn release(&self, node: usize) -> Release {
        self.nodes[node].release
    }

    /// Sets the release that a node runs from its next start.
    pub(super) fn set_release(&mut self, node: usize, release: Release) {
        self.nodes[node].release = release;
    }

    pub(super) fn member(&self, node: usize) -> &Member {
        &self.nodes[node].member
    }

    /// Runs `flumen drive replace` for a stopped node.
    pub(super) fn replace_drive(&self, node: usize, drive: &Path) -> Result<()> {
        let mut command = Command::new(self.members.start(self.member(node)).get_program());
        command.args(["drive", "replace"]).arg(drive);
        command.args(self.member(node).directories().flat_map(|path| [Path::new("--data"), path]));
        let output =
            command.output().map_err(|error| failed("failed to run `flumen drive replace`", error))?;
        let refused = || {
            self.failure(node, format!("refused its new drive: {}", String::from_utf8_lossy(&output.stderr)))
        };
        output.status.success().then_some(()).ok_or_else(refused)
    }

    /// A node's data directory.
    pub(super) fn data(&self, node: usize) -> &PathBuf {
        &self.nodes[node].member.data
    }

    /// The indexes of the running nodes.
    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].running.is_some()).collect()
    }

    /// Configures a node to join the running nodes with an empty directory at its next start.
    pub(super) fn prepare_join(&mut self, node: usize) -> Result<()> {
        self.nodes[node].member.join =
            self.running().iter().map(|other| self.nodes[*other].member.peer).collect();
        if self.data(node).exists() { self.wipe(node) } else { Ok(()) }
    }

    /// Waits until a node exits on its own with `why` in its log.
    pub(super) fn wait_for_exit_with(&mut self, node: usize, why: &str) -> Result<()> {
        match self.wait_ended(node) {
            Err(ended) if self.nodes[node].running.is_none() && ended.message.contains(why) => Ok(()),
            _ => Err(self.failure(node, format!("should have exited with the message '{why}'"))),
        }
    }

    /// The nodes' native protocol addresses, which also serve status requests.
    pub(super) fn natives(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.member.native).collect()
    }

    fn log(&self, node: usize) -> PathBuf {
        self.nodes[node].member.data.with_extension("log")
    }

    /// Starts a node without waiting for it, because nodes may need each other to become ready.
    pub(super) fn start(&mut self, node: usize) -> Result<()> {
        let at = |error| failed(format!("failed to start node {}", node + 1), error);
        let member = &self.nodes[node].member;
        fs::create_dir_all(&member.data).map_err(at)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log(node)).map_err(at)?;
        let mut command = self.members.start(member);
        if let Some(program) = self.earlier.as_ref().filter(|_| self.release(node) == Release::Earlier) {
            command = with_program(program, &command);
        }
        sys::die_with_parent(&mut command);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().map_err(at)?;
        let ready = ready_line(child.stdout.take().expect("it is piped"));
        self.nodes[node].running = Some(Running { child, ready });
        Ok(())
    }

    /// Waits until a node is ready.
    pub(super) fn wait_ready(&mut self, node: usize) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let running = self.nodes[node].running.as_ref().expect("it was started");
            if running.ready.recv_timeout(POLL_INTERVAL).is_ok() {
                return Ok(());
            }
            self.check_alive()?;
        }
        Err(self.failure(node, format!("is not ready after {} s", TIMEOUT.as_secs())))
    }

    /// Fails if a node has exited unexpectedly.
    pub(super) fn check_alive(&mut self) -> Result<()> {
        for node in 0..self.nodes.len() {
            let running = self.nodes[node].running.as_mut();
            let ended = running.and_then(|running| running.child.try_wait().transpose());
            if let Some(ended) = ended {
                self.nodes[node].running = None;
                let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
                return Err(self.failure(node, format!("exited unexpectedly ({how})")));
            }
        }
        Ok(())
    }

    fn failure(&self, node: usize, how: String) -> Error {
        let log = log_tail(&self.log(node));
        Error::new(Code::Closed, format!("node {} {how}; its log ends with:\n{log}", node + 1))
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(super) fn kill(&mut self, node: usize) -> Result<()> {
        let Some(Running { mut child, .. }) = self.nodes[node].running.take() else { return Ok(()) };
        let killed = child.kill().and_then(|()| child.wait());
        killed.map(drop).map_err(|error| failed(format!("failed to kill node {}", node + 1), error))
    }

    /// Deletes the contents of a killed node's data directory.
    pub(super) fn wipe(&self, node: usize) -> Result<()> {
        let remove = |entry: std::io::Result<fs::DirEntry>| {
            let entry = entry?;
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path()),
                false => fs::remove_file(entry.path()),
            }
        };
        let wiped =
            self.member(node).directories().try_for_each(|path| fs::read_dir(path)?.try_for_each(remove));
        wiped.map_err(|error| failed(format!("failed to wipe the disk of node {}", node + 1), error))
    }

    /// The pid of a running node.
    pub(super) fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].running.as_ref().map(|running| running.child.id())
    }

    /// Pauses or resumes a node.
    pub(super) fn set_paused(&self, node: usize, paused: bool) -> Result<()> {
        let Some(running) = &self.nodes[node].running else { return Ok(()) };
        sys::set_paused(running.child.id(), paused)
            .map_err(|error| failed(format!("failed to signal node {}", node + 1), error))
    }

    /// Sends SIGTERM to all given nodes and waits for them. Each must exit successfully.
    pub(super) fn terminate(&mut self, nodes: &[usize]) -> Result<()> {
        for &node in nodes {
            let Some(running) = &self.nodes[node].running else { continue };
            sys::terminate(running.child.id())
                .map_err(|error| failed(format!("failed to signal node {}", node + 1), error))?;
        }
        nodes.iter().try_for_each(|node| self.wait_ended(*node))
    }

    fn wait_ended(&mut self, node: usize) -> Result<()> {
        let Some(mut running) = self.nodes[node].running.take() else { return Ok(()) };
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            match running.child.try_wait() {
                Ok(None) => thread::sleep(POLL_INTERVAL),
                Ok(Some(status)) if status.success() => return Ok(()),
                ended => {
                    let how = ended.map_or_else(|error| error.to_string(), how_ended);
                    return Err(self.failure(node, format!("exited with {how} after SIGTERM")));
                }
            }
        }
        self.nodes[node].running = Some(running);
        Err(self.failure(node, format!("is still running {} s after SIGTERM", TIMEOUT.as_secs())))
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // A process that cannot be killed here dies with its parent.
        (0..self.nodes.len()).for_each(|node| drop(self.kill(node)));
    }
}

fn how_ended(status: Option<ExitStatus>) -> String {
    status.map_or(String::new(), |status| status.to_string())
}

/// Drains a node's standard output so that it never blocks, and signals its `ready` line.
fn ready_line(printed: ChildStdout) -> Receiver<()> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in BufReader::new(printed).lines().map_while(std::io::Result::ok) {
            if line.starts_with("ready ") {
                // The receiver may be gone.
                let _ = sender.send(());
            }
        }
    });
    receiver
}
