//! All clients of a seed. Their state outlives the node; during each incarnation each client runs as one
//! task.

use super::fetcher::Fetcher;
use super::kafka::{KafkaProducer, Member, Progress};
use super::operator::Operator;
use super::producer::Producer;
use super::raw_producer::RawProducer;
use super::subscriber::Subscriber;
use crate::oracle::RECOVERY_TIMEOUT;
use crate::plan::{Client, Plan};
use crate::sim::Shared;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The time that clients get to finish pending requests when an incarnation ends cleanly.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// How the clients stop at the end of an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// After everything that they sent has a result.
    Settled,
    /// With requests in flight.
    Abruptly,
}

/// The clients.
#[derive(Clone, Debug)]
pub struct Clients {
    producers: Vec<Producer>,
    subscribers: Vec<Subscriber>,
    operator: bool,
    fetcher: bool,
    raw_producer: Option<RawProducer>,
    kafka_producers: Vec<KafkaProducer>,
    members: Vec<Member>,
}

impl Clients {
    /// The clients of a plan.
    pub fn of(plan: &Plan) -> Clients {
        let mut clients = Clients {
            producers: Vec::new(),
            subscribers: Vec::new(),
            operator: false,
            fetcher: false,
            raw_producer: None,
            kafka_producers: Vec::new(),
            members: Vec::new(),
        };
        let progress = Progress::default();
        for client in &plan.clients {
            // A client's number does not depend on which other clients take part.
            let place = crate::plan::CLIENTS.iter().position(|one| one == client);
            let number = place.expect("every client has its place in CLIENTS") as u32;
            match client {
                Client::Operator => clients.operator = true,
                Client::Fetcher => clients.fetcher = true,
                Client::RawProducer => clients.raw_producer = Some(RawProducer::new(number)),
                Client::KafkaIdempotent | Client::KafkaPlain => {
                    clients.kafka_producers.push(KafkaProducer::new(*client, number));
                }
                Client::Member(one) => clients.members.push(Member::new(*one, number, &progress)),
                Client::Idempotent(_) | Client::Plain | Client::Free => {
                    clients.producers.push(Producer::new(*client, number, plan));
                }
                Client::Subscriber(_) | Client::Seeker => {
                    clients.subscribers.push(Subscriber::new(*client, number, plan));
                }
            }
        }
        clients
    }

    /// Passes to the oracle all results that the clients had received when the node stopped.
    pub fn collect_results(&self, shared: &Shared, now: u64) {
        for producer in &self.producers {
            producer.collect_results(shared, now);
        }
    }

    /// Runs all clients until the incarnation's steps are used up. Returns the number of clients with pending
    /// records. With `heals`, no fault remains at the end and consumers must reach the end of every
    /// partition.
    pub async fn work(
        &self,
        backend: &MemBackend,
        shared: &Shared,
        incarnation: u64,
        leave: Leave,
        heals: bool,
    ) -> usize {
        let left = Rc::new(Cell::new(0));
        let heals = heals && !shared.lock().plan.has_corruption();
        let mut tasks: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
        for producer in &self.producers {
            let mut client_task = producer.start(backend, shared, incarnation);
            let left = left.clone();
            tasks.push(Box::pin(async move {
                client_task.run().await;
                if leave == Leave::Settled {
                    left.set(left.get() + client_task.finish(STOP_TIMEOUT).await);
                }
                client_task.stop();
            }));
        }
        for subscriber in &self.subscribers {
            let mut client_task = subscriber.start(backend, shared, incarnation);
            tasks.push(Box::pin(async move {
                client_task.run().await;
                if leave == Leave::Settled {
                    client_task.finish(STOP_TIMEOUT).await;
                }
                if heals {
                    client_task.catch_up(RECOVERY_TIMEOUT).await;
                }
                client_task.stop();
            }));
        }
        for producer in &self.kafka_producers {
            let mut client_task = producer.start(backend, shared, incarnation);
            let left = left.clone();
            tasks.push(Box::pin(async move {
                client_task.run().await;
                if leave == Leave::Settled {
                    left.set(left.get() + client_task.finish(STOP_TIMEOUT).await);
                }
            }));
        }
        for member in &self.members {
            let mut client_task = member.start(backend, shared, incarnation);
            tasks.push(Box::pin(async move {
                client_task.run().await;
                if heals {
                    client_task.catch_up(RECOVERY_TIMEOUT).await;
                }
            }));
        }
        if self.operator {
            let mut operator = Operator::new(backend, shared, incarnation);
            tasks.push(Box::pin(async move { operator.run().await }));
        }
        if self.fetcher {
            let mut fetcher = Fetcher::new(backend, shared, incarnation);
            tasks.push(Box::pin(async move { fetcher.run().await }));
        }
        if let Some(raw_producer) = &self.raw_producer {
            let mut client_task = raw_producer.start(backend, shared, incarnation);
            tasks.push(Box::pin(async move { client_task.run().await }));
        }
        let tasks: Vec<_> = tasks.into_iter().map(|task| backend.spawn(task)).collect();
        for task in tasks {
            task.await;
        }
        left.get()
    }
}
