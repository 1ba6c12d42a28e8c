//! From any core of any node to any shard: typed requests, and the answers back. A request is a plain value that names its own
//! answer. The router of a core has it done by a desk of this core, or sends it to the core that owns the shard, here or on
//! another node; how its messages travel is not its business. Nothing is shared between cores but what travels. It speaks no
//! client's protocol; `FORMAT.md` has what nodes say.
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
