//! The Kafka side of a node: a server for each core, and the doors on the first one. There only when the node speaks
//! Kafka.

use crate::assembly::NodeContext;
use crate::cluster::cluster_id;
use crate::core_message::{Channels, CoreMessage};
use crate::ports;
use flumen_cores::Router;
use flumen_engine::Shard;
use flumen_io::local::LocalQueue;
use flumen_io::{IoBackend, Listener};
use flumen_kafka_server::{Arrival, Broker, KafkaConfig, KafkaListener, Server, Setup, accept};
use flumen_log::superblock::Superblock;
use flumen_model::{NodeId, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// Connections that wait for their core.
const ARRIVALS_MAX: usize = 4096;

/// The Kafka side of one core.
pub(crate) struct KafkaFrontend<B: IoBackend> {
    server: Rc<Server<B>>,
    incoming: LocalQueue<Arrival<B::Parts>>,
}

impl<B: IoBackend> KafkaFrontend<B> {
    /// Begins to speak for a core that has `shard` among its own.
    pub(crate) fn start(
        shard: &Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
    ) -> KafkaFrontend<B> {
        let (backend, channels) = (shard.backend(), channels.clone());
        let migrate = move |core, arrival| channels.send(core, CoreMessage::ServeKafka(arrival));
        let server = Server::new(router.clone(), shard.clone(), migrate);
        let incoming = LocalQueue::bounded(ARRIVALS_MAX);
        drop(backend.spawn(server.clone().run(incoming.clone())));
        drop(backend.spawn(server.clone().run_sweeper()));
        KafkaFrontend { server, incoming }
    }

    /// Takes a connection for this core. With a full queue it is dropped.
    pub(crate) fn serve(&self, arrival: Arrival<B::Parts>) {
        drop(self.incoming.try_push(arrival));
    }

    /// Ends the connections.
    pub(crate) fn close(&self) {
        self.incoming.close();
        self.server.close();
    }
}

/// The doors of a node, on its first core.
pub(crate) struct KafkaListeners<B: IoBackend> {
    listeners: Vec<BoundListener<B>>,
}

/// One port that is listened on.
struct BoundListener<B: IoBackend> {
    listener: Rc<B::Listener>,
    /// What is said to whoever comes through it.
    setup: Arc<Setup>,
    /// The core that it leads to; none leads to all in turn.
    core: Option<usize>,
}

impl<B: IoBackend> KafkaListeners<B> {
    /// Listens on every address: once, or once for each core on ports that follow each other. In a cluster a node is one broker,
    /// by its number.
    pub(crate) async fn open(
        backend: &B,
        config: &KafkaConfig,
        cores: usize,
        superblock: &Superblock,
        data: String,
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
                brokers,
                broker: 0,
                cluster: cluster_id(superblock).to_string(),
                data: data.clone(),
            };
            bound.extend(listeners.into_iter().enumerate().map(|(core, listener)| BoundListener {
                listener: Rc::new(listener),
                setup: Arc::new(Setup { broker: core, ..setup.clone() }),
                core: per_core.map(|_| core),
            }));
        }
        Ok(KafkaListeners { listeners: bound })
    }

    /// Where the first broker of each listener is.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let first = self.listeners.iter().filter(|port_index| port_index.core.is_none_or(|core| core == 0));
        first.map(|port_index| port_index.listener.local_addr()).collect()
    }

    /// Accepts until [`Doors::close`]. Each core gets the connections of its own door, or all take turns.
    pub(crate) fn accept(
        &self,
        shard: &Rc<Shard<B>>,
        context: &NodeContext,
        channels: &Channels<B>,
        closing: impl Fn() -> bool + Clone + 'static,
    ) {
        let cores = context.cores;
        for BoundListener { listener, setup, core } in &self.listeners {
            let (channels, core) = (channels.clone(), *core);
            let send = move |count: usize, arrival| {
                channels.send(core.unwrap_or(count % cores), CoreMessage::ServeKafka(arrival));
            };
            let (shard, listener, setup) = (shard.clone(), listener.clone(), setup.clone());
            let backend = shard.backend().clone();
            drop(backend.spawn(accept(
                shard,
                listener,
                setup,
                context.open_connections.clone(),
                send,
                closing.clone(),
            )));
        }
    }

    /// Frees the ports.
    pub(crate) fn close(&self) {
        self.listeners.iter().for_each(|port_index| port_index.listener.close());
    }
}

/// The ports of one listener and the brokers that they are, from the first id on: one, or one for each core.
async fn listen<B: IoBackend>(
    backend: &B,
    KafkaListener { listen, advertised }: &KafkaListener,
    first: i32,
    cores: Option<usize>,
) -> Result<(Vec<B::Listener>, Vec<Broker>)> {
    let (mut listeners, mut brokers) = (Vec::new(), Vec::new());
    for port_index in 0..cores.unwrap_or(1) as u16 {
        let mut address = *listen;
        if address.port() != 0 {
            address.set_port(address.port().saturating_add(port_index));
        }
        let listener = ports::listen_for_kafka(backend, address).await?;
        let bound = listener.local_addr();
        let port = advertised.as_ref().and_then(|told| told.port);
        let port = port.map_or(bound.port(), |port| port.saturating_add(port_index));
        let backend = advertised.as_ref().map_or_else(|| bound.ip().to_string(), |told| told.host.clone());
        brokers.push(Broker { id: first + i32::from(port_index), host: backend, port });
        listeners.push(listener);
    }
    Ok((listeners, brokers))
}
