//! The Kafka front end of a node: a server on each core, and the listeners on the first core. It exists only
//! if a Kafka listener is configured.

use crate::assembly::NodeContext;
use crate::cluster::cluster_id;
use crate::core_message::{Channels, CoreMessage};
use crate::heartbeats::LivenessUpdate;
use crate::ports;
use flumen_engine::Shard;
use flumen_io::local::LocalQueue;
use flumen_io::{IoBackend, Listener};
use flumen_kafka_server::{
    Arrival, Broker, ClientAddresses, KafkaConfig, KafkaListener, Server, Setup, accept,
};
use flumen_log::superblock::Superblock;
use flumen_model::{NodeId, Result};
use flumen_rpc::Router;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of connections queued for a core.
const ARRIVALS_MAX: usize = 4096;

/// The Kafka server of one core.
pub(crate) struct KafkaFrontend<B: IoBackend> {
    server: Rc<Server<B>>,
    incoming: LocalQueue<Arrival<B::Parts>>,
}

impl<B: IoBackend> KafkaFrontend<B> {
    /// Starts the server on the core that owns `shard`.
    pub(crate) fn start(
        context: &NodeContext,
        shard: &Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
    ) -> KafkaFrontend<B> {
        let backend = shard.backend();
        let channels = channels.clone();
        let migrate = move |core, arrival| channels.send(core, CoreMessage::ServeKafka(arrival));
        let server = Server::new(
            router.clone(),
            shard.clone(),
            context.quota_buckets.clone(),
            context.kafka_consumers.clone(),
            migrate,
        );
        let incoming = LocalQueue::bounded(ARRIVALS_MAX);
        drop(backend.spawn(server.clone().run(incoming.clone())));
        drop(backend.spawn(server.clone().run_sweeper()));
        KafkaFrontend { server, incoming }
    }

    /// Queues a connection for this core, or drops it if the queue is full.
    pub(crate) fn serve(&self, arrival: Arrival<B::Parts>) {
        drop(self.incoming.try_push(arrival));
    }

    /// Lets the server notice a node whose machine has died.
    pub(crate) fn on_liveness(&self, update: &LivenessUpdate) {
        if let Some(heard) = update.heard() {
            self.server.on_heartbeats(heard);
        }
    }

    /// Closes all connections.
    pub(crate) fn close(&self) {
        self.incoming.close();
        self.server.close();
    }
}

/// The Kafka listeners of a node, on its first core.
pub(crate) struct KafkaListeners<B: IoBackend> {
    listeners: Vec<BoundListener<B>>,
}

/// One listening port.
struct BoundListener<B: IoBackend> {
    listener: Rc<B::Listener>,
    /// The broker identity presented to clients of this port.
    setup: Arc<Setup>,
    /// The core that serves its connections; `None` distributes them round-robin.
    core: Option<usize>,
}

impl<B: IoBackend> KafkaListeners<B> {
    /// Listens on every configured address: once, or once per core on consecutive ports. In a cluster, each
    /// node is one broker whose id is the node id.
    pub(crate) async fn open(
        backend: &B,
        config: &KafkaConfig,
        cores: usize,
        superblock: &Superblock,
        data: Vec<String>,
    ) -> Result<KafkaListeners<B>> {
        let member = superblock.member.as_ref();
        let mut bound = Vec::new();
        for (index, configured) in config.listeners.iter().enumerate() {
            let first = member.map_or(1, |member| member.node.0 as i32);
            let per_core = config.broker_per_core.then_some(cores);
            let (listeners, brokers) = listen(backend, configured, first, per_core).await?;
            let setup = Setup {
                config: config.clone(),
                node: member.map_or(NodeId::FIRST, |member| member.node),
                listener: member.map(|_| index),
                position: index,
                brokers,
                broker: 0,
                cluster: cluster_id(superblock).to_string(),
                data: data
                    .iter()
                    .enumerate()
                    .map(|(index, path)| (path.clone(), superblock.shards_in(index).collect()))
                    .collect(),
            };
            bound.extend(listeners.into_iter().enumerate().map(|(core, listener)| BoundListener {
                listener: Rc::new(listener),
                setup: Arc::new(Setup { broker: core, ..setup.clone() }),
                core: per_core.map(|_| core),
            }));
        }
        Ok(KafkaListeners { listeners: bound })
    }

    /// The address of the first broker of each listener.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let first = self.listeners.iter().filter(|bound| bound.core.is_none_or(|core| core == 0));
        first.map(|bound| bound.listener.local_addr()).collect()
    }

    /// Accepts connections until [`KafkaListeners::close`]. Each goes to the core of its port, or to the
    /// cores round-robin.
    pub(crate) fn accept(
        &self,
        shard: &Rc<Shard<B>>,
        context: &NodeContext,
        channels: &Channels<B>,
        addresses: &Rc<ClientAddresses>,
        closing: impl Fn() -> bool + Clone + 'static,
    ) {
        let cores = context.cores;
        for BoundListener { listener, setup, core } in &self.listeners {
            let channels = channels.clone();
            let core = *core;
            let send = move |count: usize, arrival| {
                channels.send(core.unwrap_or(count % cores), CoreMessage::ServeKafka(arrival));
            };
            let shard = shard.clone();
            let listener = listener.clone();
            let setup = setup.clone();
            let backend = shard.backend().clone();
            drop(backend.spawn(accept(
                shard,
                listener,
                setup,
                context.config.node_security(),
                (context.open_connections.clone(), addresses.clone()),
                send,
                closing.clone(),
            )));
        }
    }

    /// Releases the ports.
    pub(crate) fn close(&self) {
        self.listeners.iter().for_each(|bound| bound.listener.close());
    }
}

/// Binds the ports of one listener, one in all or one per core, and returns them with their brokers, whose
/// ids start at `first`.
async fn listen<B: IoBackend>(
    backend: &B,
    KafkaListener { listen, advertised }: &KafkaListener,
    first: i32,
    cores: Option<usize>,
) -> Result<(Vec<B::Listener>, Vec<Broker>)> {
    let mut listeners = Vec::new();
    let mut brokers = Vec::new();
    for port_index in 0..cores.unwrap_or(1) as u16 {
        let mut address = *listen;
        if address.port() != 0 {
            address.set_port(address.port().saturating_add(port_index));
        }
        let listener = ports::listen_for_kafka(backend, address).await?;
        let bound = listener.local_addr();
        let port = advertised.as_ref().and_then(|advertised| advertised.port);
        let port = port.map_or(bound.port(), |port| port.saturating_add(port_index));
        let host =
            advertised.as_ref().map_or_else(|| bound.ip().to_string(), |advertised| advertised.host.clone());
        brokers.push(Broker { id: first + i32::from(port_index), host, port });
        listeners.push(listener);
    }
    Ok((listeners, brokers))
}
