//! The handler for operations on mirrors, which the controller carries out.

use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_mirror::api::{Operation, Response, to_json};
use flumen_model::Result;
use flumen_rpc::mirror::MirrorAdmin;
use flumen_wire::node::{MirrorReply, MirrorRequest};

pub(crate) async fn handle<B: IoBackend>(
    context: &RequestContext<B>,
    request: MirrorRequest,
) -> Result<MirrorReply> {
    let is_change = match Operation::parse(&request.json)? {
        Operation::Topic { name } => {
            return Ok(MirrorReply { json: to_json(&Response::of_topic(&context.shard.view(), &name)) });
        }
        operation => !operation.is_read_only(),
    };
    if is_change {
        // An operation that fails may still have contacted the source, or begun a promotion.
        context.access.audit("request mirror operation", &request.json);
    }
    let json = context.router.call_controller(MirrorAdmin(request.json)).await?;
    if is_change {
        context.router.catch_up(&context.shard).await;
    }
    Ok(MirrorReply { json })
}
