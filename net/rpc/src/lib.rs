//! RPC from any core of any node to any shard.
//!
//! A request is a plain value whose type determines its response. A core's [`Router`] passes it to a local
//! handler, or sends it to the core that owns the shard, on this node or another. The router does not depend
//! on the transport, and cores share nothing but messages. This crate speaks no client protocol; `FORMAT.md`
//! specifies the frames between nodes.
#![forbid(unsafe_code)]

mod channels;
mod codec;
mod fetch;
#[doc(hidden)]
pub mod fuzz_targets;
mod isr;
mod leaders;
mod leadership_updates;
mod queue;
mod reassignment;
mod reassignment_manager;
mod recover;
mod remote;
mod request;
mod router;
mod service;
mod share;

pub use channels::{ChannelEnds, CoreChannels, create_channels};
pub use fetch::{FetchBounds, FetchId, single_result};
pub use isr::{OutOfSync, OutOfSyncReport};
pub use leaders::{Leaders, UpdateSource};
pub use queue::{Acknowledge, Acquire, AcquiredRecords, CountQueues, LeaveQueue, QueueStatus};
pub use reassignment::{ElectPreferred, ForceReconfigure, NodeLeaderships, PollLeaderships, Reassign};
pub use request::{
    AlterTopic, AnyRequest, AnyResponse, Append, AppendsDone, ChangeMetadata, CompleteFetch, CreateTopic,
    DeleteRecords, DeleteTopic, DescribePartitions, DiskBytes, EpochEnds, EpochsAt, Fetch, FetchPart,
    FetchSnapshot, FetchedPart, GrowTopic, LeaderEpochs, MetadataVersion, MissingRecords, NewProducer,
    OffsetsByTime, PartitionDescription, Producers, Request, TransferLeadership,
};
pub use router::{CONTROLLER, Message, Router, needs_validation};
pub use service::readers::{READER_HEARTBEAT_INTERVAL, ReaderHeartbeat};
pub use service::{REFUSED_WAIT, ShardService};
pub use share::{
    AcknowledgeShared, AcquireOutcome, AcquireShared, CountShared, ResetShared, ShareAcquireParams,
};
