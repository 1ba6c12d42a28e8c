//! The subscriber's core: which partitions are read from which offsets, their flow-control credit, and the
//! received records. A `PartitionState` holds one partition's state, and the engine routes the partitions
//! over a session.

mod engine;
pub(crate) mod open;
mod part;
mod settings;

pub use engine::{ConsumedOffsets, Read, SubscriberEngine};
pub use settings::{GroupSettings, OutOfRange, Start, SubscriberSettings};
