//! Nodes that the benchmark starts as child processes. Each is pinned to a CPU, awaited until ready, and
//! killed with SIGKILL at the end. The binary supplies the command, so this module knows no flags.

use super::native::NativeNode;
use super::{
    IdleConnections, Load, Node, Nodes, Reader, Start, Storm, needs_own_node, read_credentials, secured,
};
use crate::address;
use crate::drive::Target;
use crate::error::failed;
use crate::measure::ServerCounters;
use crate::measure::accounts::resident_bytes;
use crate::sys;
use flumen_model::ShardId;
use flumen_model::error::{Code, Error, Result};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for a node to become ready. Recovery takes seconds, and formatting a journal can take longer.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The delay between connection attempts, short enough to time a restart.
const RETRY_DELAY: Duration = Duration::from_millis(2);
/// How much of a dead node's log is included in the error.
const LOG_TAIL_BYTES: usize = 2000;

type Make = dyn Fn(&Start, SocketAddr) -> Command + Send + Sync;
type MakeInit = dyn Fn(&Path) -> Command + Send + Sync;

/// Starts nodes, or connects to running ones.
pub struct ChildNodes {
    command: Box<Make>,
    security_init: Option<Box<MakeInit>>,
    /// The topics of the running node before the benchmark's first connection.
    foreign_topics: OnceLock<BTreeSet<String>>,
}

impl ChildNodes {
    /// `command` builds the command that starts a node with the given directory, CPU and native protocol
    /// address.
    pub fn new(command: impl Fn(&Start, SocketAddr) -> Command + Send + Sync + 'static) -> ChildNodes {
        ChildNodes { command: Box::new(command), security_init: None, foreign_topics: OnceLock::new() }
    }

    /// `command` builds the command that writes certificates and credentials into a directory.
    pub fn with_security_init(
        self,
        command: impl Fn(&Path) -> Command + Send + Sync + 'static,
    ) -> ChildNodes {
        ChildNodes { security_init: Some(Box::new(command)), ..self }
    }
}

impl Nodes for ChildNodes {
    fn open(&self, start: &Start) -> Result<Box<dyn Node>> {
        let security = read_credentials(start.credentials.as_deref())?;
        if let Some(address) = &start.server {
            let mut node = NativeNode::connect_secure(address, &security)?;
            let names = node.topic_names()?;
            node.foreign_topics = self.foreign_topics.get_or_init(|| names).clone();
            return Ok(Box::new(node));
        }
        let address = address::free(1)?[0];
        let mut child = Running::start((self.command)(start, address), start)?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match NativeNode::connect_secure(&address.to_string(), &security) {
                Ok(node) => {
                    return Ok(Box::new(ChildNode { pid: child.child.id(), child: Mutex::new(child), node }));
                }
                Err(error) if Instant::now() > deadline || error.code == Code::Tls => return Err(error),
                Err(_) => child.check_alive()?,
            }
            thread::sleep(RETRY_DELAY);
        }
    }

    fn init_security(&self, dir: &Path) -> Result<()> {
        let mut command = self.security_init.as_ref().ok_or_else(needs_own_node)?(dir);
        let output = command.output().map_err(|e| failed("failed to create certificates", e))?;
        if !output.status.success() {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(Error::new(Code::Tls, format!("failed to create certificates: {}", cause.trim())));
        }
        Ok(())
    }
}

/// The end of a process's log.
pub(crate) fn log_tail(log: &Path) -> String {
    let log = fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
}

/// A child process that does not outlive its owner.
struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    fn start(mut command: Command, start: &Start) -> Result<Running> {
        let log = start.dir.with_extension("log");
        let at = |e| failed(format!("failed to start a node in {}", start.dir.display()), e);
        fs::create_dir_all(&start.dir).map_err(at)?;
        let file = File::create(&log).map_err(at)?;
        let errors = file.try_clone().map_err(at)?;
        sys::die_with_parent(&mut command);
        let child = command.stdin(Stdio::null()).stdout(file).stderr(errors).spawn().map_err(at)?;
        let running = Running { child, log };
        // Threads that the node starts later, including its core threads, inherit this affinity.
        sys::pin(running.child.id(), &[start.cpu]).map_err(at)?;
        Ok(running)
    }

    fn check_alive(&mut self) -> Result<()> {
        match self.child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => {
                let tail = log_tail(&self.log);
                Err(Error::new(
                    Code::Closed,
                    format!("the node exited with {status}; its log ends with:\n{tail}"),
                ))
            }
            Err(error) => Err(failed("failed to check whether the node is running", error)),
        }
    }

    fn kill(&mut self) -> Result<()> {
        let killed = self.child.kill().and_then(|()| self.child.wait());
        killed.map(|_| ()).map_err(|e| failed("failed to kill the node", e))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // An error means that the node is already dead or cannot be killed.
        let _ = self.kill();
    }
}

/// A node that this program started.
struct ChildNode {
    pid: u32,
    child: Mutex<Running>,
    node: NativeNode,
}

impl Node for ChildNode {
    fn pids(&self) -> Vec<u32> {
        vec![self.pid]
    }

    fn durability(&self) -> String {
        self.node.durability()
    }

    fn producer(&self, load: &Load) -> Result<Box<dyn Target>> {
        self.node.producer(load)
    }

    fn reader(&self, topic: &str) -> Result<Box<dyn Reader>> {
        self.node.reader(topic)
    }

    fn counters(&self) -> Result<ServerCounters> {
        let cpu = sys::cpu_time(self.pid).map_err(|e| failed("failed to read the node's CPU time", e))?;
        let resident_bytes = resident_bytes(self.pid);
        Ok(ServerCounters { cpu, resident_bytes, ..self.node.counters()? })
    }

    fn idle_connections(&self, connections: usize) -> Result<IdleConnections> {
        self.node.idle_connections(connections)
    }

    fn set_paused(&self, paused: bool) -> Result<()> {
        sys::set_paused(self.pid, paused).map_err(|e| failed("failed to pause or resume the node", e))
    }

    fn kill(&self) -> Result<()> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner).kill()
    }

    fn switch_to_user(&mut self, other_acls: usize) -> Result<()> {
        self.node.security =
            secured::add_user(&mut self.node.dial(ShardId(0))?, &self.node.security, other_acls)?;
        Ok(())
    }

    fn attempt_login(&self, storm: Storm) -> Result<()> {
        storm.attempt(&self.node.address, &self.node.security)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_exit_is_reported_with_the_log_tail() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = ChildNodes::new(|_, _| {
            let mut command = Command::new("sh");
            command.args(["-c", "echo the directory is locked >&2; exit 3"]);
            command
        });
        let cpu = sys::allowed_cpus().unwrap()[0];
        let start = Start::usual(dir.path().join("node"), cpu, "any");
        let error = nodes.open(&start).err().unwrap();
        assert_eq!(error.code, Code::Closed);
        assert!(error.message.contains("the directory is locked"), "{error}");
    }
}
