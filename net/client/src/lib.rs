//! The native client: producer, subscriber and admin, on tokio or blocking, over one [`core`] that knows neither. The
//! core never reads a clock or a socket; only the faces do.
//!
//! - On tokio: [`Client`], [`Producer`], [`Subscriber`], [`Admin`].
//! - Blocking, for threads that count microseconds: [`blocking::Client`] and its kin, and [`blocking::RawConnection`]
//!   for those who do everything themselves.
//!
//! What a producer promises with idempotence, which is on unless turned off: every record that was acked is in the log
//! once, at the offset that the ack named, in the order of the calls within its partition, whatever connections and
//! nodes did meanwhile. A record that fails with `Timeout` may be in the log or not; any other error says that it is not,
//! unless it was sent before over a connection that was lost.
//!
//! **Flush before you end.** A record is safe once its delivery has said so. Await each one, or [`Producer::flush`]: what is on its
//! way when the producer is dropped, or the process ends, may be lost.
//!
//! Workers share a topic as members of a group: [`Client::group`]. Nodes that do not answer are tried again without end, which is
//! logged through `tracing`; [`Client::ping`] finds a wrong address at once.
//!
//! What a subscriber promises: each record of a partition once, in order, without a gap, over all losses of
//! connections. What was read and not committed under the subscription's name comes again after a restart.
//!
//! ```no_run
//! use flumen_client::{Client, NewRecord, ProducerSettings, Settings};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> flumen_client::model::Result<()> {
//! let client = Client::new("127.0.0.1:9644", Settings::default());
//! let producer = client.producer(ProducerSettings::default())?;
//! let first = producer.send(NewRecord::to("orders").key("7").value("two apples"));
//! let second = producer.send(NewRecord::to("orders").key("7").value("one pear"));
//! // Both are on their way, in this order; each tells its own fate.
//! assert!(first.await?.offset < second.await?.offset);
//! # Ok(()) }
//! ```
#![forbid(unsafe_code)]

pub mod blocking;
pub mod core;
mod record;
mod servers;
mod settings;
mod tokio_api;

pub use crate::core::admin::{Subscription, TopicDescription};
pub use crate::core::producer::ProducerSettings;
pub use crate::core::subscriber::{GroupSettings, OutOfRange, Start, SubscriberSettings};
pub use crate::core::worker::WorkerSettings;
pub use record::{Header, NewRecord, Record, RecordMetadata};
pub use servers::Servers;
pub use settings::Settings;
pub use tokio_api::{Admin, Client, Delivery, Job, Producer, Subscriber, Worker};

/// Ids, errors and record batches: the crate `flumen-model` without the tables that belong to the node.
///
/// ```compile_fail,E0603
/// use flumen_client::model::node;
/// ```
pub mod model {
    pub use flumen_model::*;

    #[allow(hidden_glob_reexports, reason = "it takes the node's module out of the glob")]
    mod node {}
}

/// The frames of the native protocol: the crate `flumen-wire` without the tables that belong to the node.
///
/// ```compile_fail,E0603
/// use flumen_client::wire::node;
/// ```
pub mod wire {
    pub use flumen_wire::*;

    #[allow(hidden_glob_reexports, reason = "it takes the node's module out of the glob")]
    mod node {}
}
