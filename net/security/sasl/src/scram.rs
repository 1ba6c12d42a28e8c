//! SCRAM-SHA-256 and SCRAM-SHA-512. The client sends a name and a nonce, the server a salt and a longer
//! nonce, and then each side proves that it knows the password.

pub(crate) mod client;
pub(crate) mod keys;
mod server;
#[cfg(test)]
mod tests;

pub use keys::decoy_credential;
pub use server::{ClientFirst, ServerExchange};

use crate::malformed;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flumen_model::Result;

const NAME: &str = "SCRAM";

/// Reads the comma-separated attributes of a message in order. Unread attributes are extensions, which are
/// ignored.
struct Attributes<'a>(std::str::Split<'a, char>);

impl<'a> Attributes<'a> {
    fn new(message: &'a str) -> Attributes<'a> {
        Attributes(message.split(','))
    }

    /// The value of the next attribute, which must have this name and must not be empty.
    fn text(&mut self, name: char) -> Result<&'a str> {
        let value = self.0.next().and_then(|attribute| attribute.strip_prefix(name)?.strip_prefix('='));
        let value = value.filter(|value| !value.is_empty());
        value.ok_or_else(|| malformed(NAME, &format!("the attribute `{name}` is missing")))
    }

    fn bytes(&mut self, name: char) -> Result<Vec<u8>> {
        decode(self.text(name)?)
    }
}

fn decode(value: &str) -> Result<Vec<u8>> {
    STANDARD.decode(value).map_err(|_| malformed(NAME, "an attribute is not Base64"))
}

fn encode(value: impl AsRef<[u8]>) -> String {
    STANDARD.encode(value)
}

/// Hexadecimal digits, which every client's parser accepts in a nonce.
pub(crate) fn nonce_text(random: [u8; crate::NONCE_BYTES]) -> String {
    flumen_model::HEX.encode(&random)
}
