//! The interface between the router and the code that serves a shard's requests.

use crate::kinds::{AnyRequest, AnyResponse};
use crate::request::{AppendsDone, FetchPart, FetchedPart};
use crate::router::shutting_down;
use bytes::BytesMut;
use flumen_engine::oneshot::Receiver;
use flumen_engine::{AckSink, Acks, Appended, Shard};
use flumen_io::local::map;
use flumen_io::{IoBackend, Mono};
use flumen_model::{RaftGroupId, Result};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

/// Serves the requests for one shard. Registered with [`Router::open`](crate::Router::open).
pub trait RequestHandler<B: IoBackend> {
    /// The shard.
    fn shard(&self) -> &Rc<Shard<B>>;

    /// Starts to handle a request. Steps that determine ordering must be done before this returns: appends
    /// are queued, and fetches are registered.
    fn handle(self: Rc<Self>, request: AnyRequest) -> PendingResponse<B>;

    /// Proposes a batch, after all that were passed here or to [`RequestHandler::handle`] before. The sink
    /// may get its result before this returns.
    fn propose(&self, proposal: Proposal);

    /// The result of a fetch of one partition that waits for any record, if such records are in memory and
    /// are the same at each isolation level. Otherwise the caller must send a [`Fetch`](crate::Fetch).
    fn fetch_cached(&self, part: FetchPart) -> Option<FetchedPart>;

    /// Rejects further appends and completes all waiting fetches.
    fn close(&self);
}

/// A batch for a shard of this core.
pub struct Proposal {
    /// Its partition.
    pub raft_group: RaftGroupId,
    /// The batch, as the producer has sent it.
    pub batch: BytesMut,
    /// The durability to wait for. With [`Acks::None`], the sink gets a result once the batch is proposed or
    /// [parked](crate::PARKED).
    pub acks: Acks,
    /// When this node read the client's request.
    pub received: Mono,
    /// The receiver of the result.
    pub sink: Rc<dyn ProposalSink>,
    /// The batch's slot in the sink.
    pub slot: u64,
}

/// Receives the results of one request's proposals.
pub trait ProposalSink: AckSink {
    /// A batch is assigned its offsets at this time.
    fn accepted(&self, now: Mono);
}

/// The results of one request's appends, and the time at which the last batch was assigned its offset.
pub type AppendOutcome = (Vec<Result<Appended>>, Mono);

/// The response to a request that a handler has started.
pub enum PendingResponse<B> {
    /// Queued appends, and the clock for the time of their ack. This variant keeps a boxed future off the
    /// produce path.
    Append(Receiver<AppendOutcome>, B),
    /// Any other request.
    Other(Pin<Box<dyn Future<Output = Result<AnyResponse>>>>),
}

impl<B: IoBackend> PendingResponse<B> {
    /// Wraps a handler's future; `variant` is the [`AnyResponse`] of its request.
    pub fn boxed<T: 'static>(
        response: impl Future<Output = Result<T>> + 'static,
        variant: fn(T) -> AnyResponse,
    ) -> PendingResponse<B> {
        PendingResponse::Other(Box::pin(map(response, move |result| result.map(variant))))
    }

    pub(crate) async fn wait(self) -> Result<AnyResponse> {
        match self {
            PendingResponse::Append(outcome, backend) => {
                let (results, accepted) = outcome.receive().await.ok_or_else(shutting_down)?;
                Ok(AnyResponse::Append(AppendsDone { results, accepted, durable: backend.now() }))
            }
            PendingResponse::Other(response) => response.await,
        }
    }
}
