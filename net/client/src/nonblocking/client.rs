//! The non-blocking client, a factory for producers, subscribers and workers.

use super::{Producer, Resolver, Subscriber, Worker};
use crate::core::subscriber::SubscriberEngine;
use crate::settings::member_id;
use crate::target::Target;
use crate::{
    GroupSettings, ProducerSettings, Security, Servers, Settings, SubscriberSettings, WorkerSettings,
};
use flumen_model::Result;
use std::time::Duration;

/// The bootstrap addresses and client settings. Each handle has its own connections, and opens them on first
/// use.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) target: Target,
    pub(super) settings: Settings,
    pub(super) resolver: Resolver,
    pub(super) busy_poll: Duration,
}

impl Client {
    /// A client of a cluster.
    pub fn new(servers: Servers, settings: Settings) -> Client {
        Client {
            target: Target::plaintext(servers),
            settings,
            resolver: Resolver::default(),
            busy_poll: Duration::ZERO,
        }
    }

    /// Uses TLS and a login.
    pub fn with_security(mut self, security: Security) -> Client {
        self.target.security = security;
        self
    }

    /// Sets how host names are resolved.
    pub fn with_resolver(self, resolver: Resolver) -> Client {
        Client { resolver, ..self }
    }

    /// Lets a call that waits spin for this long before it sleeps. That saves the thread's wake-up, and
    /// occupies its CPU.
    pub fn with_busy_poll(self, busy_poll: Duration) -> Client {
        Client { busy_poll, ..self }
    }

    /// Creates a producer.
    pub fn producer(&self, settings: ProducerSettings) -> Result<Producer> {
        Producer::new(self, settings)
    }

    /// Creates a subscriber. Add topics or partitions to it.
    pub fn subscriber(&self, settings: SubscriberSettings) -> Result<Subscriber> {
        Subscriber::new(self, SubscriberEngine::new(self.settings.clone(), settings)?)
    }

    /// Joins a consumer group, like [`crate::blocking::Client::consumer_group`].
    pub fn consumer_group(&self, name: &str, topics: &[&str], settings: GroupSettings) -> Result<Subscriber> {
        Subscriber::new(
            self,
            SubscriberEngine::member(self.settings.clone(), (name, member_id()), topics, &settings)?,
        )
    }

    /// Creates a worker for a queue.
    pub fn worker(&self, queue: &str, settings: WorkerSettings) -> Result<Worker> {
        Worker::new(self, queue, settings)
    }
}
