//! The async client, a factory for producers, subscribers, workers and admin clients.

use crate::core::producer::ProducerSettings;
use crate::core::subscriber::{GroupSettings, SubscriberEngine, SubscriberSettings};
use crate::core::worker::WorkerSettings;
use crate::security::Security;
use crate::servers::Servers;
use crate::settings::{Settings, member_id};
use crate::target::Target;
use crate::tokio_api::{Admin, Producer, Subscriber, TransactionalProducer, Worker};
use crate::transaction::TransactionSettings;
use flumen_model::Result;

/// The bootstrap addresses and client settings. It holds no connection: each producer, subscriber and admin
/// client has its own.
///
/// ```no_run
/// use flumen_client::{Client, NewRecord, ProducerSettings, Settings, SubscriberSettings};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> flumen_client::model::Result<()> {
/// let client = Client::new("127.0.0.1:9644", Settings::default());
/// client.admin()?.create_topic("orders", 4, &[]).await?;
///
/// let producer = client.producer(ProducerSettings::default())?;
/// let sent = producer.send(NewRecord::to("orders").key("customer-7").value("two apples")).await?;
/// println!("at {:?} of partition {}", sent.offset, sent.partition);
///
/// let mut subscriber = client.subscriber(SubscriberSettings::default())?;
/// subscriber.add_topic("orders");
/// println!("{:?}", subscriber.next().await?.value);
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
    /// use flumen_client::{Client, Settings};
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
    pub async fn ping(&self) -> Result<()> {
        let Target { servers, security } = self.target.clone();
        let client = crate::blocking::Client::with_bootstrap_servers(servers, self.settings.clone())
            .with_security(security);
        tokio::task::spawn_blocking(move || client.ping())
            .await
            .unwrap_or_else(|_| Err(super::shared::closed()))
    }

    /// Creates a producer, which connects on its first send. Flush it before exiting, or unacknowledged
    /// records may be lost.
    pub fn producer(&self, settings: ProducerSettings) -> Result<Producer> {
        Producer::new(&self.target, self.settings.clone(), settings)
    }

    /// Creates a transactional producer, and waits until the earlier producers of its id are fenced.
    pub async fn transactional_producer(
        &self,
        settings: TransactionSettings,
    ) -> Result<TransactionalProducer> {
        TransactionalProducer::new(&self.target, self.settings.clone(), settings).await
    }

    /// Creates a subscriber. Add topics or partitions to it.
    pub fn subscriber(&self, settings: SubscriberSettings) -> Result<Subscriber> {
        Subscriber::new(&self.target, SubscriberEngine::new(self.settings.clone(), settings)?)
    }

    /// Joins a consumer group, which divides the partitions of `topics` among its members, including Kafka
    /// consumers. The member starts at the group's committed offsets and waits for topics that do not exist
    /// yet. It leaves the group when dropped, so `commit` first.
    ///
    /// ```no_run
    /// # use flumen_client::{Client, GroupSettings};
    /// # async fn run(client: Client) -> flumen_client::model::Result<()> {
    /// let mut member = client.consumer_group("billing", &["orders"], GroupSettings::default())?;
    /// loop {
    ///     println!("{:?}", member.next().await?.value);
    /// }
    /// # }
    /// ```
    pub fn consumer_group(&self, name: &str, topics: &[&str], settings: GroupSettings) -> Result<Subscriber> {
        let engine = SubscriberEngine::member(self.settings.clone(), (name, member_id()), topics, &settings)?;
        Subscriber::new(&self.target, engine)
    }

    /// Creates a worker for a queue, which is a topic with the setting `queue=true`.
    ///
    /// ```no_run
    /// # use flumen_client::{Client, Settings, WorkerSettings};
    /// # async fn run(client: Client) -> flumen_client::model::Result<()> {
    /// let mut worker = client.worker("jobs", WorkerSettings::default())?;
    /// loop {
    ///     let job = worker.acquire().await?;
    ///     println!("{:?}", job.value);
    ///     worker.accept(job).await?;
    /// }
    /// # }
    /// ```
    pub fn worker(&self, queue: &str, settings: WorkerSettings) -> Result<Worker> {
        Worker::new(&self.target, self.settings.clone(), queue, settings)
    }

    /// Creates an admin client, which connects on its first request.
    pub fn admin(&self) -> Result<Admin> {
        Admin::new(&self.target, self.settings.clone())
    }
}
