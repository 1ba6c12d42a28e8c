//! SaslHandshake and SaslAuthenticate on a node with security. After version 0 of the handshake, the SASL
//! messages follow their length without a request header, and a refusal has no response.

use crate::connection::Connection;
use bytes::Bytes;
use flumen_connection::Frame;
use flumen_io::IoBackend;
use flumen_kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use flumen_kafka::request::LENGTH_BYTES;
use flumen_kafka::{Header, StrBytes, codes, decode, encode_reply};
use flumen_model::{Code, Error, Result};
use flumen_sasl::Mechanism;
use std::time::Duration;

/// How long a connection stays open after a refusal. kafka-python loses a response that arrives together with
/// the close.
const REFUSAL_LINGER: Duration = Duration::from_millis(500);
/// The maximum size of a SASL message without a request header.
const BARE_MESSAGE_BYTES_MAX: usize = 64 * 1024 - LENGTH_BYTES;

/// Looks for a SASL message without a request header at the start of `received`.
pub(crate) fn next_bare_frame(received: &[u8]) -> Result<Frame<()>> {
    let Some(length) = received.first_chunk() else { return Ok(Frame::Partial { missing: 0 }) };
    let length = u32::from_be_bytes(*length) as usize;
    if length > BARE_MESSAGE_BYTES_MAX {
        let message = "failed to authenticate: the SASL message is larger than 64 KiB; check the client's \
            SASL settings";
        return Err(Error::new(Code::AuthenticationFailed, message));
    }
    Ok(match (LENGTH_BYTES + length).saturating_sub(received.len()) {
        0 => Frame::Complete { header: (), bytes: LENGTH_BYTES + length },
        missing => Frame::Partial { missing },
    })
}

impl<B: IoBackend> Connection<B> {
    /// Handles SaslHandshake.
    pub(crate) async fn sasl_handshake(&self, header: Header, body: Bytes) -> Result<()> {
        let request: SaslHandshakeRequest = decode(header, body)?;
        let names = self
            .context
            .access
            .mechanisms()
            .into_iter()
            .map(|mechanism| StrBytes::from_static_str(mechanism.name()));
        let response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        let (code, result) = match response.mechanisms.contains(&request.mechanism) {
            true => (codes::ILLEGAL_SASL_STATE, self.context.access.start_login(&request.mechanism)),
            false => (codes::UNSUPPORTED_SASL_MECHANISM, Err(self.context.access.unsupported_mechanism())),
        };
        let response = response.with_error_code(if result.is_ok() { codes::NONE } else { code });
        self.respond_to_login(encode_reply(header, &response)?, result).await
    }

    /// Handles SaslAuthenticate.
    pub(crate) async fn sasl_authenticate(&self, header: Header, body: Bytes) -> Result<()> {
        let request: SaslAuthenticateRequest = decode(header, body)?;
        let code = match self.context.access.login_in_progress() {
            Some(_) => codes::SASL_AUTHENTICATION_FAILED,
            None => codes::ILLEGAL_SASL_STATE,
        };
        let response = SaslAuthenticateResponse::default().with_error_message(None);
        let (response, result) =
            match self.context.access.login_step(self.context.router(), &request.auth_bytes).await {
                Ok(step) => {
                    // Version 0 cannot tell the lifetime. The session ends regardless, and the client
                    // reconnects.
                    let lifetime_ms = if header.version == 0 { 0 } else { step.session_lifetime_ms() as i64 };
                    (
                        response.with_session_lifetime_ms(lifetime_ms).with_auth_bytes(step.response.into()),
                        Ok(()),
                    )
                }
                Err(error) if error.code == Code::AuthenticationFailed => {
                    let message = StrBytes::from_string(error.message.clone());
                    (response.with_error_code(code).with_error_message(Some(message)), Err(error))
                }
                // Clients treat every error code as final, but retry after a disconnect.
                Err(error) => return Err(error),
            };
        self.respond_to_login(encode_reply(header, &response)?, result).await
    }

    /// Handles a SASL message without a request header. Returns whether another one follows.
    pub(crate) async fn bare_sasl_message(&self, message: &[u8]) -> Result<bool> {
        let mechanism = self.context.access.login_in_progress();
        let step = self.context.access.login_step(self.context.router(), message).await?;
        // Kafka ends a GSSAPI login without a message, so a client would take one for its next response.
        if !(step.is_complete && mechanism == Some(Mechanism::Gssapi)) {
            self.respond_to_login(step.response.into(), Ok(())).await?;
        }
        Ok(!step.is_complete)
    }

    async fn respond_to_login(&self, response: Bytes, result: Result<()>) -> Result<()> {
        self.respond(self.reserve_response(), vec![response]);
        if result.is_err() {
            self.context.server.backend().sleep(REFUSAL_LINGER).await;
        }
        result
    }
}
