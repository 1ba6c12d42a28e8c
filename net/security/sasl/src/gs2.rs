//! The GS2 header (RFC 5801) that starts the first message of SCRAM and OAUTHBEARER, and its escaping of
//! names.

use crate::{failed, malformed};
use flumen_model::Result;

/// The header that our client sends: no channel binding and no authorization id.
pub(crate) const HEADER: &str = "n,,";

/// Splits a message into its authorization id, which may be empty, and the text after the header.
pub(crate) fn split<'a>(mechanism: &str, message: &'a str) -> Result<(String, &'a str)> {
    let mut parts = message.splitn(3, ',');
    match (parts.next(), parts.next(), parts.next()) {
        // `y`: the client supports channel binding, and has seen that the server does not.
        (Some("n" | "y"), Some(id), Some(rest)) if id.is_empty() || id.starts_with("a=") => {
            Ok((unescape(id.strip_prefix("a=").unwrap_or_default()), rest))
        }
        (Some(flag), ..) if flag.starts_with("p=") => {
            Err(failed("channel binding is not supported; turn it off in the client"))
        }
        _ => Err(malformed(mechanism, "it does not start with a GS2 header")),
    }
}

/// Refuses a client that wants to act as another user.
pub(crate) fn check_authorization_id(id: &str, user: &str) -> Result<()> {
    match id.is_empty() || id == user {
        true => Ok(()),
        false => Err(failed("the authorization id differs from the user name; leave it empty")),
    }
}

pub(crate) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Keeps any other `=`, because kafka-python does not escape names.
pub(crate) fn unescape(name: &str) -> String {
    name.replace("=2C", ",").replace("=3D", "=")
}
