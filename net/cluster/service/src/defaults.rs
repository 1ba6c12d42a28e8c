//! The handler for another node's announcement of its retention defaults.

use crate::ShardService;
use flumen_engine::retention::{DefaultsRequest, DefaultsResponse};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result, UnixMillis};
use std::rc::Rc;

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn exchange_defaults(
        self: Rc<Self>,
        request: DefaultsRequest,
    ) -> Result<DefaultsResponse> {
        let controller = self.shard.require_controller()?;
        let time = UnixMillis(self.shard.backend().wall_ms());
        let response = controller.with_retention_coordinator(|coordinator| {
            let digest = coordinator.digest();
            let response = coordinator.respond(request, time);
            if coordinator.digest() != digest {
                controller.defaults_changed.notify_one();
            }
            response
        });
        response.ok_or_else(|| Error::new(Code::NotReady, "the node is starting; retry in a moment"))
    }
}
