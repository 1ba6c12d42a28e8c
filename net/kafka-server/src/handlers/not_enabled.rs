//! The SASL APIs on a node without security. It responds like a `PLAINTEXT` listener of Kafka.

use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use flumen_kafka::{StrBytes, codes};

pub(super) fn refuse_handshake<B: IoBackend>(
    _: &RequestContext<B>,
    _: SaslHandshakeRequest,
    _version: i16,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(codes::ILLEGAL_SASL_STATE)
}

pub(super) fn refuse_authenticate<B: IoBackend>(
    _: &RequestContext<B>,
    _: SaslAuthenticateRequest,
    _version: i16,
) -> SaslAuthenticateResponse {
    let message = "SASL is not enabled; connect without it, or start the node with --security";
    SaslAuthenticateResponse::default()
        .with_error_code(codes::ILLEGAL_SASL_STATE)
        .with_error_message(Some(StrBytes::from_static_str(message)))
}
