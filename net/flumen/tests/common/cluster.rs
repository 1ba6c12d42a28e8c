//! A test cluster of three real processes on loopback.

use super::{Node, start_command_with};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

/// A free loopback address. Its port lies below the ephemeral range, so it stays free while its node is down.
pub fn free_address() -> String {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    loop {
        let port =
            10_000 + (std::process::id() * 101 + u32::from(TAKEN.fetch_add(1, Ordering::Relaxed))) % 20_000;
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return address;
        }
    }
}

/// The addresses of one node, which it keeps across restarts.
pub struct Addresses {
    pub native: String,
    pub kafka: String,
    pub peer: String,
    pub http: String,
}

/// Nodes 1 to 3, with one shard each. Dropping the cluster kills them.
pub struct Cluster {
    nodes: [Option<Node>; 3],
    addresses: [Addresses; 3],
    settings: Vec<String>,
    credentials: Option<PathBuf>,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts all nodes with these `key=value` settings, and waits until they are ready.
    pub fn start(settings: &[&str]) -> Cluster {
        let addresses = [(); 3].map(|()| Addresses {
            native: free_address(),
            kafka: free_address(),
            peer: free_address(),
            http: free_address(),
        });
        let settings = settings.iter().map(ToString::to_string).collect();
        let mut cluster = Cluster {
            nodes: [None, None, None],
            addresses,
            settings,
            credentials: None,
            directory: tempfile::tempdir().unwrap(),
        };
        cluster.start_nodes(&[1, 2, 3], &[]);
        cluster
    }

    /// Starts stopped nodes at the same time, with settings that override the cluster's.
    pub fn start_nodes(&mut self, ids: &[usize], settings: &[&str]) {
        let starting: Vec<_> = ids
            .iter()
            .map(|&id| {
                let command = self.command(id, settings);
                let data = self.data(id);
                (id, std::thread::spawn(move || Node::try_run(command, &data)))
            })
            .collect();
        for (id, thread) in starting {
            let mut node =
                thread.join().unwrap().unwrap_or_else(|printed| panic!("node {id} did not start: {printed}"));
            node.credentials.clone_from(&self.credentials);
            self.nodes[id - 1] = Some(node);
        }
    }

    /// Sets the `--credentials` of all nodes' subcommands, also after a restart.
    pub fn set_credentials(&mut self, credentials: Option<&Path>) {
        self.credentials = credentials.map(Path::to_owned);
        self.nodes.iter_mut().flatten().for_each(|node| node.credentials.clone_from(&self.credentials));
    }

    /// The `flumen start` command of a node.
    pub fn command(&self, id: usize, settings: &[&str]) -> Command {
        let Addresses { native, kafka, peer, http } = self.addresses(id);
        let members: Vec<_> = (1..=3).map(|id| format!("{id}={}", self.addresses(id).peer)).collect();
        let own = [format!("kafka={kafka}"), format!("http={http}")];
        let all: Vec<_> =
            own.iter().chain(&self.settings).map(String::as_str).chain(settings.iter().copied()).collect();
        let mut command = start_command_with(&self.data(id), native, 1, &all);
        command.args(["--peer", peer, "--initial-cluster", &members.join(",")]);
        command
    }

    /// A running node.
    pub fn node(&self, id: usize) -> &Node {
        self.nodes[id - 1].as_ref().expect("the node is running")
    }

    /// Hands a running node to the test, to be killed or terminated.
    pub fn take(&mut self, id: usize) -> Node {
        self.nodes[id - 1].take().expect("the node is running")
    }

    pub fn addresses(&self, id: usize) -> &Addresses {
        &self.addresses[id - 1]
    }

    pub fn data(&self, id: usize) -> PathBuf {
        self.directory.path().join(format!("node{id}"))
    }

    /// The value of `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        self.addresses.each_ref().map(|addresses| addresses.kafka.as_str()).join(",")
    }
}
