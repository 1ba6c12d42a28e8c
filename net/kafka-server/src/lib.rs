//! Kafka's protocol on a node. A client's connection lives on any core; what it asks of a partition is done on the
//! core that owns it. This room turns Kafka's requests into those of `flumen-cores` and results into answers; it decides
//! nothing about records, and reaches sockets only through the host seam.
#![forbid(unsafe_code)]

mod acceptor;
mod affinity;
mod brokers;
mod budget;
mod connection;
mod fetch_session;
mod handlers;
mod isolation;
mod outgoing;
mod reader;
mod server;
mod setup;
mod share_session;

use flumen_kafka::Api;
use flumen_model::Error;

pub use acceptor::{Arrival, accept};
pub use server::Server;
pub use setup::{Advertised, Broker, KafkaConfig, KafkaListener, Setup};

/// Kafka's code of an error as the clients of an API understand it.
pub(crate) fn kafka_code(api: Api, error: &Error) -> i16 {
    error.code.kafka_on(api.row().key)
}

/// A result, or the error code that Kafka has for what is wrong.
pub(crate) type KafkaResult<T> = std::result::Result<T, i16>;
