//! Where blocking producers, subscribers and admins come from.

use crate::blocking::{Admin, Producer, RawConnection, Subscriber};
use crate::core::producer::ProducerSettings;
use crate::core::subscriber::{GroupSettings, SubscriberEngine, SubscriberSettings};
use crate::servers::Servers;
use crate::settings::{Settings, member_id};
use flumen_model::Result;

/// Where nodes are and how to behave towards them. Holds no connection: each producer, subscriber and admin has its own.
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
    /// use flumen_client::{blocking::Client, Settings};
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
    pub fn ping(&self) -> Result<()> {
        RawConnection::connect_first(&self.servers, &self.settings).map(drop)
    }

    /// A producer. It connects when it first sends. Flush before you end: what is on its way then may be lost.
    pub fn producer(&self, settings: ProducerSettings) -> Result<Producer> {
        Producer::new(&self.servers, self.settings.clone(), settings)
    }

    /// A subscriber. Add topics or partitions to it; it connects when it first reads.
    pub fn subscriber(&self, settings: SubscriberSettings) -> Result<Subscriber> {
        Ok(Subscriber::new(&self.servers, SubscriberEngine::new(self.settings.clone(), settings)?))
    }

    /// A member of a group: it shares the partitions of some topics with the others, Kafka's consumers among them. It begins where
    /// the group stopped, waits for topics that are not there yet, and leaves when it is dropped: `commit` before that.
    /// It is heard of during calls alone: after 45 s without one, others get its partitions.
    pub fn group(&self, name: &str, topics: &[&str], settings: GroupSettings) -> Result<Subscriber> {
        let engine = SubscriberEngine::member(self.settings.clone(), (name, member_id()), topics, &settings)?;
        Ok(Subscriber::new(&self.servers, engine))
    }

    /// An admin. It connects when it is first asked.
    pub fn admin(&self) -> Result<Admin> {
        Admin::new(&self.servers, self.settings.clone())
    }
}
