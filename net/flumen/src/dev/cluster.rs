//! The running nodes of `flumen dev`.

use super::POLL_INTERVAL;
use super::config::locally;
use crate::logging;
use crate::start::{RunningNode, launch};
use flumen_admin::health::{self, Check};
use flumen_admin::node_client::{NodeClient, connect};
use flumen_cli::args::dev::InitialTopic;
use flumen_config::Config;
use flumen_http::HttpServer;
use flumen_model::{Code, Error, Result};
use flumen_node::Listening;
use flumen_wire::CreateTopicRequest;
use serde::Serialize;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that has failed, or is still starting, may never stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Cluster {
    nodes: Vec<RunningNode>,
    /// In the order of the nodes, once they are ready.
    listening: Vec<Listening>,
    console: HttpServer,
    default_partitions: u32,
}

/// The addresses of all nodes, as clients take them.
#[derive(Serialize)]
pub(super) struct Endpoints {
    pub(super) native: String,
    pub(super) kafka: String,
    pub(super) http: String,
    data: String,
}

impl Endpoints {
    pub(super) fn ready_line(&self) -> String {
        let Endpoints { native, kafka, http, data } = self;
        format!("ready native={native} kafka={kafka} http={http} data={data}")
    }
}

impl Cluster {
    pub(super) fn launch(configs: &[Config]) -> Result<Cluster> {
        let first = &configs[0];
        let address = first.http.expect("the first node serves the console");
        let mut cluster = Cluster {
            nodes: Vec::new(),
            listening: Vec::new(),
            console: HttpServer::open(address, first, None, flumen_cli::COMMIT)?,
            default_partitions: first.limits.default_partitions,
        };
        for config in configs {
            cluster.nodes.push(launch(config, None)?);
        }
        Ok(cluster)
    }

    pub(super) fn await_ready(&mut self, directory: &Path) -> Result<Endpoints> {
        let mut ready = Vec::from_iter(self.nodes.iter().map(|_| None));
        // All are polled, because one node's failure keeps the others waiting.
        wait_until(|| {
            for (node, listening) in self.nodes.iter().zip(&mut ready) {
                *listening = node.poll_ready()?.or(listening.take());
            }
            Ok(ready.iter().all(Option::is_some))
        })?;
        self.listening = ready.into_iter().flatten().collect();
        for node in &mut self.listening {
            node.native = locally(node.native);
            node.kafka[0] = locally(node.kafka[0]);
        }
        self.console.attach(self.nodes[0].handle.clone(), self.listening[0].native);

        let list = |address: fn(&Listening) -> SocketAddr| {
            Vec::from_iter(self.listening.iter().map(|node| address(node).to_string())).join(",")
        };
        Ok(Endpoints {
            native: list(|node| node.native),
            kafka: list(|node| node.kafka[0]),
            http: self.console.address.to_string(),
            data: directory.display().to_string(),
        })
    }

    /// Returns when every node knows the topics, because a client may ask any of them first.
    pub(super) fn create_topics(&self, topics: &[InitialTopic]) -> Result<()> {
        let mut client = NodeClient::connect(&self.listening[0].native.into())?;
        for topic in topics {
            client.call(&CreateTopicRequest {
                name: topic.name.clone(),
                partitions: topic.partitions.map_or(self.default_partitions, u32::from),
                settings: Vec::new(),
            })?;
        }
        for node in &self.listening {
            let mut client = NodeClient::connect(&node.native.into())?;
            wait_until(|| Ok(client.topics()?.len() >= topics.len()))?;
        }
        Ok(())
    }

    /// Waits for the followers of new partitions to join the ISR. Returns the problems that waiting does not
    /// solve, such as a full disk.
    pub(super) fn await_health(&self) -> Result<Vec<String>> {
        let address = self.listening[0].native.to_string();
        let deadline = Instant::now() + HEALTH_TIMEOUT;
        loop {
            let verdict = health::check(&address, Check::Healthy, &connect, false)?;
            if verdict.healthy || self.nodes.len() == 1 || Instant::now() >= deadline {
                return Ok(verdict.problems);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Fails if a node has failed.
    pub(super) fn check(&self) -> Result<()> {
        self.nodes.iter().try_for_each(RunningNode::check)
    }
}

fn wait_until(mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while !is_done()? {
        if Instant::now() >= deadline {
            let message =
                "the nodes are not ready after a minute; retry with --set log_level=info to see why";
            return Err(Error::new(Code::NotReady, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Each node would report the loss of the others.
        logging::set_level("off");
        self.nodes.iter().for_each(|node| node.handle.stop());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.nodes.iter().all(RunningNode::has_stopped) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
