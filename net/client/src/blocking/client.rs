//! The blocking client, a factory for producers, subscribers and admin clients.

use crate::blocking::{Admin, Producer, RawConnection, Subscriber, TransactionalProducer, Worker};
use crate::core::producer::ProducerSettings;
use crate::core::subscriber::{GroupSettings, SubscriberEngine, SubscriberSettings};
use crate::core::worker::WorkerSettings;
use crate::security::Security;
use crate::servers::Servers;
use crate::settings::{Settings, member_id};
use crate::target::Target;
use crate::transaction::TransactionSettings;
use flumen_model::Result;
use flumen_wire::PingRequest;

/// The bootstrap addresses and client settings. It holds no connection: each producer, subscriber and admin
/// client has its own.
///
/// ```no_run
/// use flumen_client::blocking::Client;
/// use flumen_client::{ProducerSettings, Settings};
///
/// # fn main() -> flumen_client::model::Result<()> {
/// let client = Client::new("127.0.0.1:9644", Settings::default());
/// client.admin()?.create_topic("orders", 4, &[])?;
/// let mut producer = client.producer(ProducerSettings::default())?;
/// let offset = producer.send_and_wait("orders", 0, Some(b"key"), Some(b"value"))?;
/// println!("at {offset}");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    target: Target,
    settings: Settings,
}

impl Client {
    /// A client of the node at `host:port`.
    pub fn new(addr: &str, settings: Settings) -> Client {
        Client::with_bootstrap_servers(Servers::only(addr), settings)
    }

    /// A client of a cluster. One reachable bootstrap address is enough; list several for failover.
    ///
    /// ```
    /// use flumen_client::{blocking::Client, Settings};
    ///
    /// let servers = "one.example:9644,two.example:9644,three.example:9644".parse()?;
    /// let client = Client::with_bootstrap_servers(servers, Settings::default());
    /// # drop(client);
    /// # Ok::<(), flumen_client::model::Error>(())
    /// ```
    pub fn with_bootstrap_servers(servers: Servers, settings: Settings) -> Client {
        Client { target: Target::plaintext(servers), settings }
    }

    /// Uses TLS and a login for all connections of the producers, subscribers and other handles that are
    /// created afterwards.
    pub fn with_security(mut self, security: Security) -> Client {
        self.target.security = security;
        self
    }

    /// Tries each server once until one responds, and fails fast if none does. All other calls retry instead.
    pub fn ping(&self) -> Result<()> {
        let Target { servers, security } = &self.target;
        let (_, mut connection) = RawConnection::connect_first_secure(servers, &self.settings, security)?;
        // The handshake does not show whether the node needs a login.
        if security.is_enabled() { connection.call(&PingRequest {}).map(drop) } else { Ok(()) }
    }

    /// Creates a producer, which connects on its first send. Flush it before exiting, or unacknowledged
    /// records may be lost.
    pub fn producer(&self, settings: ProducerSettings) -> Result<Producer> {
        Producer::new(&self.target, self.settings.clone(), settings)
    }

    /// Creates a transactional producer, and waits until the earlier producers of its id are fenced.
    pub fn transactional_producer(&self, settings: TransactionSettings) -> Result<TransactionalProducer> {
        TransactionalProducer::new(&self.target, self.settings.clone(), settings)
    }

    /// Creates a subscriber. Add topics or partitions to it; it connects on its first read.
    pub fn subscriber(&self, settings: SubscriberSettings) -> Result<Subscriber> {
        Subscriber::new(&self.target, SubscriberEngine::new(self.settings.clone(), settings)?)
    }

    /// Joins a consumer group, which divides the partitions of `topics` among its members, including Kafka
    /// consumers. The member starts at the group's committed offsets and waits for topics that do not exist
    /// yet. It leaves the group when dropped, so `commit` first. Heartbeats are sent only during calls: after
    /// 45 s without one, its partitions are reassigned.
    pub fn consumer_group(&self, name: &str, topics: &[&str], settings: GroupSettings) -> Result<Subscriber> {
        let engine = SubscriberEngine::member(self.settings.clone(), (name, member_id()), topics, &settings)?;
        Subscriber::new(&self.target, engine)
    }

    /// Creates a worker for a queue. It connects when it first acquires a record.
    pub fn worker(&self, queue: &str, settings: WorkerSettings) -> Result<Worker> {
        Worker::new(&self.target, self.settings.clone(), queue, settings)
    }

    /// Creates an admin client, which connects on its first request.
    pub fn admin(&self) -> Result<Admin> {
        Admin::new(&self.target, self.settings.clone())
    }
}
