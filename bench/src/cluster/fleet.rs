//! The nodes as processes of their own: started, killed, stopped for a while, told to end, started again. Only what was
//! started here is ever signalled, by its id, and nothing outlives this.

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
use std::process::{Child, ChildStdout, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

/// How long a node may take until it serves, or until it has ended.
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

/// All nodes, by their places from 0.
pub(super) struct Fleet {
    members: Arc<dyn Members>,
    /// The program of an earlier release.
    earlier: Option<PathBuf>,
    nodes: Vec<Node>,
}

impl Fleet {
    /// Nodes that begin with the program of an earlier release, if there is one.
    pub(super) fn new(members: Arc<dyn Members>, all: Vec<Member>, earlier: Option<&Path>) -> Fleet {
        let release = if earlier.is_some() { Release::Earlier } else { Release::Current };
        let nodes = all.into_iter().map(|member| Node { member, release, running: None }).collect();
        Fleet { members, earlier: earlier.map(Path::to_path_buf), nodes }
    }

    /// What a node runs.
    pub(super) fn release(&self, node: usize) -> Release {
        self.nodes[node].release
    }

    /// What a node runs from its next start on.
    pub(super) fn set_release(&mut self, node: usize, release: Release) {
        self.nodes[node].release = release;
    }

    /// Where a node keeps its data.
    pub(super) fn data(&self, node: usize) -> &PathBuf {
        &self.nodes[node].member.data
    }

    /// Those that run.
    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].running.is_some()).collect()
    }

    /// Has a node join those that run, with an empty directory, from its next start on.
    pub(super) fn prepare_join(&mut self, node: usize) -> Result<()> {
        self.nodes[node].member.join =
            self.running().iter().map(|other| self.nodes[*other].member.peer).collect();
        if self.data(node).exists() { self.wipe(node) } else { Ok(()) }
    }

    /// Waits until a node has ended by itself, as it should, and has said why.
    pub(super) fn wait_for_exit_with(&mut self, node: usize, why: &str) -> Result<()> {
        match self.wait_ended(node) {
            Err(ended) if self.nodes[node].running.is_none() && ended.message.contains(why) => Ok(()),
            _ => Err(self.failure(node, format!("should have ended with the words '{why}'"))),
        }
    }

    /// Where the nodes serve native clients, whom they tell how they are.
    pub(super) fn natives(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.member.native).collect()
    }

    fn log(&self, node: usize) -> PathBuf {
        self.nodes[node].member.data.with_extension("log")
    }

    /// Starts a node, and does not wait for it: nodes may need each other before they serve.
    pub(super) fn start(&mut self, node: usize) -> Result<()> {
        let at = |error| failed(format!("node {} cannot be started", node + 1), error);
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

    /// Waits until a node serves.
    pub(super) fn wait_ready(&mut self, node: usize) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let running = self.nodes[node].running.as_ref().expect("it was started");
            if running.ready.recv_timeout(POLL_INTERVAL).is_ok() {
                return Ok(());
            }
            self.check_alive()?;
        }
        Err(self.failure(node, format!("does not serve after {} s", TIMEOUT.as_secs())))
    }

    /// Fails when a node has ended that nobody told to.
    pub(super) fn check_alive(&mut self) -> Result<()> {
        for node in 0..self.nodes.len() {
            let running = self.nodes[node].running.as_mut();
            let ended = running.and_then(|running| running.child.try_wait().transpose());
            if let Some(ended) = ended {
                self.nodes[node].running = None;
                let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
                return Err(self.failure(node, format!("ended by itself ({how})")));
            }
        }
        Ok(())
    }

    fn failure(&self, node: usize, how: String) -> Error {
        let log = log_tail(&self.log(node));
        Error::new(Code::Closed, format!("node {} {how}; its log ends with:\n{log}", node + 1))
    }

    /// kill -9, and the end of the process.
    pub(super) fn kill(&mut self, node: usize) -> Result<()> {
        let Some(Running { mut child, .. }) = self.nodes[node].running.take() else { return Ok(()) };
        let killed = child.kill().and_then(|()| child.wait());
        killed.map(drop).map_err(|error| failed(format!("node {} cannot be killed", node + 1), error))
    }

    /// Takes everything that a killed node had on its disk.
    pub(super) fn wipe(&self, node: usize) -> Result<()> {
        let remove = |entry: std::io::Result<fs::DirEntry>| {
            let entry = entry?;
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path()),
                false => fs::remove_file(entry.path()),
            }
        };
        let wiped = fs::read_dir(self.data(node)).and_then(|mut entries| entries.try_for_each(remove));
        wiped.map_err(|error| failed(format!("the disk of node {} cannot be wiped", node + 1), error))
    }

    /// The process of a node that runs.
    pub(super) fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].running.as_ref().map(|running| running.child.id())
    }

    /// Lets a node stand still, or go on.
    pub(super) fn set_paused(&self, node: usize, paused: bool) -> Result<()> {
        let Some(running) = &self.nodes[node].running else { return Ok(()) };
        sys::set_paused(running.child.id(), paused)
            .map_err(|error| failed(format!("node {} cannot be signalled", node + 1), error))
    }

    /// Tells nodes to end, all at once, and waits for them. They have to end well.
    pub(super) fn terminate(&mut self, nodes: &[usize]) -> Result<()> {
        for &node in nodes {
            let Some(running) = &self.nodes[node].running else { continue };
            sys::terminate(running.child.id())
                .map_err(|error| failed(format!("node {} cannot be signalled", node + 1), error))?;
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
                    return Err(self.failure(node, format!("was told to end, and did so with {how}")));
                }
            }
        }
        self.nodes[node].running = Some(running);
        Err(self.failure(node, format!("was told to end, and still runs after {} s", TIMEOUT.as_secs())))
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Whatever cannot be killed dies with this program.
        (0..self.nodes.len()).for_each(|node| drop(self.kill(node)));
    }
}

fn how_ended(status: Option<ExitStatus>) -> String {
    status.map_or(String::new(), |status| status.to_string())
}

/// Reads everything that a node prints, so that it never waits for a reader, and tells of its first line.
fn ready_line(printed: ChildStdout) -> Receiver<()> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in BufReader::new(printed).lines().map_while(std::io::Result::ok) {
            if line.starts_with("ready ") {
                // Nobody may wait any more.
                let _ = sender.send(());
            }
        }
    });
    receiver
}
