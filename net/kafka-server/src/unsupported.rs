//! The report of a client whose request is not supported. Kafka has no response for that, so the client sees
//! only a closed connection.

use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::request::client_id_of;
use flumen_model::{Code, Error};
use flumen_sasl::gssapi::check_token;

const LOGGED_ID_CHARS_MAX: usize = 100;

/// Lists the client in the node's status, and adds the remedy to the error of its request's header.
#[cold]
pub(crate) fn refuse<B: IoBackend>(context: &RequestContext<B>, frame: &[u8], error: Error) -> Error {
    let (client_id, message) = match *frame {
        _ if error.code != Code::Unsupported => return error,
        _ if check_token(frame).is_ok() => {
            (None, "it sends a Kerberos token without a SASL handshake; upgrade the client".to_owned())
        }
        [0, key, 0, version, ..] => {
            (client_id_of(frame), format!("{}; {}", error.message, remedy(key.into(), version.into())))
        }
        // This is no Kafka client.
        _ => return error,
    };
    let known_id = context.client_id.borrow();
    let client_id = client_id.unwrap_or(&known_id);
    let shard = context.shard();
    shard.metrics().refused_clients.add(client_id, context.peer.ip(), &message, shard.backend().now());
    // The status lists only a few clients, and refers to the log for the others.
    let shown_id = String::from_iter(client_id.chars().take(LOGGED_ID_CHARS_MAX));
    Error::new(error.code, format!("refused the client {shown_id:?}: {message}"))
}

fn remedy(key: i16, version: i16) -> &'static str {
    match Api::of_key(key) {
        Some(api @ (Api::Produce | Api::Fetch)) if version < api.row().first() => {
            "upgrade the client, or set its Kafka version (Version, api_version, broker.version.fallback) to \
             1.0.0 or later"
        }
        Some(_) => "let the client negotiate its versions, or change its configured Kafka version",
        None => "see \"Not supported\" in docs/reference/kafka.md",
    }
}
