//! The subscriber's core: which partitions are read from which offsets, their flow-control credit, and the
//! received records. A `PartitionState` holds one partition's state, and the engine routes the partitions
//! over a session.

mod end_offsets;
mod engine;
mod events;
pub(crate) mod open;
mod part;
mod settings;

pub use engine::{AssignedPartition, ConsumedOffsets, Read, SubscriberEngine};
pub use events::{EventKind, PartitionEvent};
pub use settings::{GroupSettings, OutOfRange, Start, SubscriberSettings};
