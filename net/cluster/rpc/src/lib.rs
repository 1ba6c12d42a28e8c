//! RPC from any core of any node to any shard.
//!
//! A request is a plain value whose type determines its response. A core's [`Router`] passes it to a local
//! [`RequestHandler`], or sends it to the core that owns the shard, on this node or another. The router does
//! not depend on the transport, and cores share nothing but messages. The handlers are in `flumen-service`
//! and `flumen-controller`. This crate speaks no client protocol; `FORMAT.md` specifies the frames between
//! nodes.
#![forbid(unsafe_code)]

mod channels;
mod cluster;
mod codec;
mod compaction;
mod drive;
mod fetch;
#[doc(hidden)]
pub mod fuzz_targets;
mod handler;
mod health;
mod isr;
mod leader_calls;
mod leaders;
mod leadership_updates;
pub mod mirror;
mod queue;
mod relay;
mod remote;
mod request;
mod router;
mod security;
mod share;
mod shared_fetch;
pub mod tiering;
pub mod transactions;
mod watched_fetch;

pub use channels::{ChannelEnds, CoreChannels, create_channels};
pub use cluster::{ElectPreferred, ForceReconfigure, Reassign};
pub use compaction::{Compact, DescribeCompaction};
pub use drive::{DescribeDrive, DriveReport};
pub use fetch::{FetchBounds, FetchId, REFUSED_WAIT, fetch_deadline, single_result};
pub use handler::{AppendOutcome, PendingResponse, Proposal, ProposalSink, RequestHandler};
pub use health::DescribeHealth;
pub use isr::{OutOfSync, OutOfSyncReport};
pub use leaders::{Leaders, UpdateSource};
pub use leadership_updates::{NodeLeaderships, PollLeaderships};
pub use queue::{
    Acknowledge, Acquire, AcquiredRecords, CountJobs, CountQueues, DescribeDelivery, LeaveQueue, MarkStarted,
    MarkUnconfirmed, QueueStatus, ReleaseUnreachable, ReportRenewalLag, ScanJobs,
};
pub use request::{
    AlterTopic, AnyRequest, AnyResponse, Append, AppendsDone, AwaitParked, ChangeMetadata, CommittedEnds,
    CompactedRecords, CompleteFetch, CreateTopic, DeleteRecords, DeleteTopic, DescribeGaps,
    DescribePartitions, DiskBytes, EpochEnds, EpochsAt, Fetch, FetchPart, FetchSnapshot, FetchSource,
    FetchedPart, GrowTopic, HoldRecords, LeaderEpochs, MetadataVersion, MissingRecords, NewProducer,
    OffsetsByTime, PARKED, PartitionDescription, PreviewRetention, Producers, READER_HEARTBEAT_INTERVAL,
    ReaderHeartbeat, Request, TransferLeadership,
};
pub use router::{CONTROLLER, Message, Router, needs_validation, shutting_down};
pub use security::{ChangeSecurity, SecurityChanged};
pub use share::{
    AcknowledgeShared, AcquireOutcome, AcquireShared, AnnounceRenewal, CloseShareSession, CountShared,
    ExtendLocks, QuarantineWorker, ResetShared, ShareAcquireParams,
};
pub use watched_fetch::{PartitionRead, WatchedFetches};
