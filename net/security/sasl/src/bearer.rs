//! The messages of OAUTHBEARER. A server rejects a token in two steps: it sends [`REJECTION`], and fails the
//! login after the client's acknowledgement.

use crate::{gs2, malformed, utf8};
use flumen_model::Result;

const NAME: &str = "OAUTHBEARER";
const SEPARATOR: char = '\x01';

/// The server's response to an invalid token.
pub const REJECTION: &[u8] = br#"{"status":"invalid_token"}"#;
/// The client's response to a rejection.
pub(crate) const ACKNOWLEDGEMENT: &[u8] = b"\x01";

/// The client's first message.
pub struct BearerMessage<'a> {
    /// The token, not yet verified.
    pub token: &'a str,
    authorization_id: String,
}

impl<'a> BearerMessage<'a> {
    /// Parses the message. Extensions (KIP-342) are ignored.
    pub fn parse(message: &'a [u8]) -> Result<BearerMessage<'a>> {
        let (authorization_id, rest) = gs2::split(NAME, utf8(NAME, message)?)?;
        let pairs = rest.strip_prefix(SEPARATOR).and_then(|rest| rest.strip_suffix(SEPARATOR));
        let pairs = pairs.ok_or_else(|| malformed(NAME, "a separator is missing"))?;
        let mut values = pairs.split(SEPARATOR).filter_map(|pair| pair.strip_prefix("auth="));
        match (values.next().and_then(|value| value.split_once(' ')), values.next()) {
            (Some((scheme, token)), None) if scheme.eq_ignore_ascii_case("bearer") => {
                // A token that was read from a file often ends with a newline.
                Ok(BearerMessage { token: token.trim_ascii(), authorization_id })
            }
            _ => Err(malformed(NAME, "it does not have exactly one bearer token")),
        }
    }

    /// Refuses a client that wants to act as another user than the one in its token.
    pub fn check_user(&self, user: &str) -> Result<()> {
        gs2::check_authorization_id(&self.authorization_id, user)
    }
}

pub(crate) fn encode(token: &str) -> Vec<u8> {
    format!("{}{SEPARATOR}auth=Bearer {token}{SEPARATOR}{SEPARATOR}", gs2::HEADER).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientExchange, Credentials};

    #[test]
    fn a_message_may_have_extensions_but_needs_its_separators_and_one_token() {
        let token =
            |message: &str| BearerMessage::parse(message.as_bytes()).map(|parsed| parsed.token.to_owned());
        for message in
            ["n,,\x01auth=Bearer t\x01\x01", "n,a=app,\x01host=h\x01auth=bearer t\n\x01x=a,b\x01\x01"]
        {
            assert_eq!(token(message).unwrap(), "t");
        }
        for message in [
            "n,,auth=Bearer t",
            "n,,\x01auth=Basic t\x01\x01",
            "n,,\x01auth=Bearer a\x01auth=Bearer b\x01\x01",
            "\x01",
        ] {
            assert!(token(message).is_err(), "{message:?}");
        }
        let parsed = BearerMessage::parse(b"n,a=admin,\x01auth=Bearer t\x01\x01").unwrap();
        assert!(parsed.check_user("admin").is_ok() && parsed.check_user("app").is_err());
    }

    #[test]
    fn a_client_acknowledges_a_rejection_and_never_takes_it_for_success() {
        let credentials = Credentials::bearer("hunter2");
        let (mut client, _) = ClientExchange::start(&credentials, [0; 24]);
        assert!(!format!("{credentials:?} {client:?}").contains("hunter2"));
        assert_eq!(client.step(REJECTION).unwrap().unwrap(), ACKNOWLEDGEMENT);
        assert!(client.step(b"").is_err());
    }
}
