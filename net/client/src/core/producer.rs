//! The producer's core: records go in; batches and per-record results come out. A `SendQueue` keeps one
//! partition's batches in order, and the engine routes the queues over a session.

mod batch_pool;
mod engine;
mod flushes;
mod progress;
mod send_queue;
mod settings;
mod stamp;
mod values;

pub use engine::ProducerEngine;
pub use settings::ProducerSettings;
pub(crate) use values::borrow_all;
pub use values::{Done, RecordRef};
