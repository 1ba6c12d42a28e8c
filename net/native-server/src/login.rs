//! The Authenticate request. It runs in the reader task, so requests that the client sent behind it wait for
//! the login.

use crate::connection::Connection;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use flumen_wire::node::{AuthenticateReply, AuthenticateRequest};
use flumen_wire::{Body, FrameKind, encode_reply};

impl<B: IoBackend> Connection<B> {
    /// Handles one step of a login. A failure closes the connection, unless the node runs without security.
    pub(crate) async fn authenticate(&self, correlation: u32, body: Bytes) -> Result<()> {
        self.wait_for_response_capacity().await;
        // Earlier appends must not wait for the login.
        self.context.shard.flush();
        let slot = self.reserve_response(FrameKind::Authenticate, correlation, None);
        match self.login_step(&body).await {
            Ok(reply) => {
                let mut frame = BytesMut::new();
                encode_reply::<AuthenticateRequest>(correlation, &reply, &mut frame);
                self.respond(slot, Ok(vec![frame.freeze()]));
                Ok(())
            }
            Err(error) => {
                self.respond_error(slot, &error);
                if self.context.access.is_enabled() { Err(error) } else { Ok(()) }
            }
        }
    }

    /// Unlike other requests, a login does not wait for the journal: an admin must get in when the disk is
    /// full.
    async fn wait_for_response_capacity(&self) {
        while !self.transport.has_capacity(self.context.shard.limits()) && !self.is_closed() {
            self.context.shard.flush();
            self.transport.drained.notified().await;
        }
    }

    async fn login_step(&self, body: &Bytes) -> Result<AuthenticateReply> {
        let request = AuthenticateRequest::get(body)?;
        match self.context.access.login_in_progress() {
            None => self.context.access.start_login(&request.mechanism)?,
            Some(mechanism) if mechanism.name() == request.mechanism => {}
            Some(_) => {
                let message =
                    "failed to authenticate: the mechanism changed during the login; keep it in every step";
                return Err(Error::new(Code::AuthenticationFailed, message));
            }
        }
        let step = self.context.access.login_step(&self.context.router, &request.token).await?;
        let is_complete = step.is_complete;
        let session_lifetime_ms = step.session_lifetime_ms();
        Ok(AuthenticateReply { token: step.response.into(), is_complete, session_lifetime_ms })
    }
}
