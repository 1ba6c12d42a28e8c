//! Where tokio producers, subscribers and admins come from.

use crate::core::producer::ProducerSettings;
use crate::core::subscriber::{GroupSettings, SubscriberEngine, SubscriberSettings};
use crate::core::worker::WorkerSettings;
use crate::servers::Servers;
use crate::settings::{Settings, member_id};
use crate::tokio_api::{Admin, Producer, Subscriber, Worker};
use flumen_model::Result;

/// Where nodes are and how to behave towards them. Holds no connection: each producer, subscriber and admin has its own.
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
    servers: Servers,
    settings: Settings,
}

impl Client {
    /// A client of the node at `host:port`.
    pub fn new(addr: &str, settings: Settings) -> Client {
        Client { servers: Servers::only(addr), settings }
    }

    /// A client of a cluster. It needs to know one of its nodes that is there, and several for when that dies.
    ///
    /// ```
    /// use flumen_client::{Client, Settings};
    ///
    /// let servers = "one.example:9644,two.example:9644,three.example:9644".parse()?;
    /// let client = Client::of_servers(servers, Settings::default());
    /// # drop(client);
    /// # Ok::<(), flumen_client::model::Error>(())
    /// ```
    pub fn of_servers(servers: Servers, settings: Settings) -> Client {
        Client { servers, settings }
    }

    /// Asks each server once, until one answers: else the error says why none does. Everything else waits, and tries again.
    pub async fn ping(&self) -> Result<()> {
        let client = crate::blocking::Client::of_servers(self.servers.clone(), self.settings.clone());
        tokio::task::spawn_blocking(move || client.ping())
            .await
            .unwrap_or_else(|_| Err(super::shared::closed()))
    }

    /// A producer. It connects when it first sends. Flush before you end: what is on its way then may be lost.
    pub fn producer(&self, settings: ProducerSettings) -> Result<Producer> {
        Producer::new(&self.servers, self.settings.clone(), settings)
    }

    /// A subscriber. Add topics or partitions to it.
    pub fn subscriber(&self, settings: SubscriberSettings) -> Result<Subscriber> {
        Subscriber::new(&self.servers, SubscriberEngine::new(self.settings.clone(), settings)?)
    }

    /// A member of a group: it shares the partitions of some topics with the others, Kafka's consumers among them. It begins where
    /// the group stopped, waits for topics that are not there yet, and leaves when it is dropped: `commit` before that.
    ///
    /// ```no_run
    /// # use flumen_client::{Client, GroupSettings};
    /// # async fn run(client: Client) -> flumen_client::model::Result<()> {
    /// let mut member = client.group("billing", &["orders"], GroupSettings::default())?;
    /// loop {
    ///     println!("{:?}", member.next().await?.value);
    /// }
    /// # }
    /// ```
    pub fn group(&self, name: &str, topics: &[&str], settings: GroupSettings) -> Result<Subscriber> {
        let engine = SubscriberEngine::member(self.settings.clone(), (name, member_id()), topics, &settings)?;
        Subscriber::new(&self.servers, engine)
    }

    /// A worker at a queue: a topic with the setting `queue`.
    ///
    /// ```no_run
    /// # use flumen_client::{Client, Settings, WorkerSettings};
    /// # async fn run(client: Client) -> flumen_client::model::Result<()> {
    /// let mut worker = client.worker("jobs", WorkerSettings::default())?;
    /// loop {
    ///     let job = worker.next().await?;
    ///     println!("{:?}", job.value);
    ///     worker.accept(job).await?;
    /// }
    /// # }
    /// ```
    pub fn worker(&self, queue: &str, settings: WorkerSettings) -> Result<Worker> {
        Worker::new(&self.servers, self.settings.clone(), queue, settings)
    }

    /// An admin. It connects when it is first asked.
    pub fn admin(&self) -> Result<Admin> {
        Admin::new(&self.servers, self.settings.clone())
    }
}
