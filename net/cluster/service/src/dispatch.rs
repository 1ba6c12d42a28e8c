//! The call of each RPC request's handler, in the shard service or in a role of shard 0. It is generated from
//! the table in `net/cluster/rpc/src/kinds.rs`, whose sections name the receivers.

use crate::ShardService;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::{Code, Error};
use flumen_rpc::{
    AnyRequest, AnyResponse, FetchPart, FetchedPart, PendingResponse, Proposal, RequestHandler,
};
use std::future::ready;
use std::rc::Rc;

macro_rules! dispatch {
    (
        appends { $_append:literal Append -> $_appended:ty => $append:ident [$($_ordered:tt)*]; }
        reads { $(
            $_read:literal $read_kind:ident -> $_read_response:ty => $read_handler:ident $([$($_r:tt)*])?;
        )* }
        fetches { $(
            $_fetch:literal $fetch_kind:ident -> $_fetched:ty => $fetch_handler:ident $([$($_f:tt)*])?;
        )* }
        shard { $($_number:literal $kind:ident -> $_response:ty => $handler:ident $([$($_s:tt)*])?;)* }
        $($role:ident { $(
            $_role:literal $role_kind:ident -> $_role_response:ty => $role_handler:ident $([$($_p:tt)*])?;
        )* })*
        @groups $_groups:tt
    ) => {
        #[inline]
        fn dispatch<B: IoBackend>(service: Rc<ShardService<B>>, request: AnyRequest) -> PendingResponse<B> {
            match request {
                AnyRequest::Append(request) => service.$append(request),
                AnyRequest::Groups(request) => {
                    PendingResponse::boxed(service.coordinator_request(request), AnyResponse::Groups)
                }
                $(AnyRequest::$read_kind(request) => {
                    let shard = service.shard.clone();
                    let response = Box::pin(service.$read_handler(request));
                    let after_acks = async move {
                        shard.wait_for_acked(|_| true).await;
                        response.await
                    };
                    PendingResponse::boxed(after_acks, AnyResponse::$read_kind)
                })*
                $(AnyRequest::$fetch_kind(request) => {
                    let response = service.fetches.clone().$fetch_handler(request);
                    PendingResponse::boxed(response, AnyResponse::$fetch_kind)
                })*
                $(AnyRequest::$kind(request) => {
                    PendingResponse::boxed(service.$handler(request), AnyResponse::$kind)
                })*
                $($(AnyRequest::$role_kind(request) => match service.$role.clone() {
                    Some(role) => {
                        PendingResponse::boxed(role.$role_handler(request), AnyResponse::$role_kind)
                    }
                    None => wrong_shard(),
                },)*)*
            }
        }
    };
}

flumen_rpc::with_rpc_kinds!(dispatch);

impl<B: IoBackend> RequestHandler<B> for ShardService<B> {
    fn shard(&self) -> &Rc<Shard<B>> {
        &self.shard
    }

    fn handle(self: Rc<Self>, request: AnyRequest) -> PendingResponse<B> {
        // Reads that rely on the leader lease must account for a pause of the process.
        self.shard.detect_pause();
        dispatch(self, request)
    }

    fn propose(&self, proposal: Proposal) {
        self.appender.submit(proposal);
    }

    fn fetch_cached(&self, part: FetchPart) -> Option<FetchedPart> {
        self.fetches.read_cached(part)
    }

    fn close(&self) {
        self.appender.close();
        self.mirrors.iter().for_each(|mirrors| mirrors.close());
        self.transactions.iter().for_each(|coordinator| coordinator.close());
        self.fetches.close();
    }
}

fn wrong_shard<B: IoBackend>() -> PendingResponse<B> {
    let error =
        Error::new(Code::WrongShard, "only shard 0 serves requests for the controller; connect to shard 0");
    PendingResponse::Other(Box::pin(ready(Err(error))))
}
