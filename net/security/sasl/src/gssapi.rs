//! The server's side of GSSAPI (RFC 4752). A Kerberos library does all cryptography, behind
//! [`TicketAcceptor`].

use crate::{failed, malformed};
use flumen_model::Result;

/// The first byte of a client's first token.
pub const TOKEN_TAG: u8 = 0x60;
/// The object identifier of Kerberos 5, with its tag and length.
const KERBEROS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The bit for "no security layer". As in Kafka, only TLS protects the traffic after the login.
const NO_LAYER: u8 = 1;

/// Validates Kerberos tickets. Its calls read and write files.
pub trait TicketAcceptor: Send + Sync {
    /// Validates a client's first token.
    ///
    /// # Errors
    /// `AuthenticationFailed`, or `NotReady` if a retry may succeed.
    fn accept(&self, token: &[u8]) -> Result<Ticket>;
}

/// The session key of one login.
pub trait SecurityContext: Send {
    /// Signs a message.
    ///
    /// # Errors
    /// `AuthenticationFailed`.
    fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>>;

    /// Returns the message in a signed token.
    ///
    /// # Errors
    /// `AuthenticationFailed`.
    fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>>;
}

/// A valid ticket.
pub struct Ticket {
    /// The client's principal.
    pub client: String,
    /// The principal that it was issued for.
    pub service: String,
    /// The node's proof of its own identity; empty unless the client has requested it.
    pub response: Vec<u8>,
    /// Its session key.
    pub context: Box<dyn SecurityContext>,
}

/// Refuses a first token of another mechanism without calling the library.
///
/// # Errors
/// `AuthenticationFailed`.
pub fn check_token(token: &[u8]) -> Result<()> {
    let body = match token {
        [TOKEN_TAG, 0..0x80, body @ ..] => Some(body),
        [TOKEN_TAG, length, rest @ ..] => rest.get(usize::from(length & 0x7f)..),
        _ => None,
    };
    match body.is_some_and(|body| body.starts_with(KERBEROS)) {
        true => Ok(()),
        false => Err(malformed("GSSAPI", "it is no Kerberos 5 token")),
    }
}

/// A login after its first token.
pub struct Exchange {
    ticket: Ticket,
    /// The offer of no security layer, while the client has yet to confirm the node's proof.
    offer: Option<Vec<u8>>,
}

impl Exchange {
    /// Validates the first token, and returns the first challenge.
    ///
    /// # Errors
    /// As [`TicketAcceptor::accept`].
    pub fn start(acceptor: &dyn TicketAcceptor, service: &str, token: &[u8]) -> Result<(Exchange, Vec<u8>)> {
        let mut ticket = acceptor.accept(token)?;
        if ticket.service.split_once('/').is_none_or(|(name, _)| name != service) {
            return Err(failed(&format!(
                "the ticket is for {:.300?}; set the client's sasl.kerberos.service.name to {service}",
                ticket.service
            )));
        }
        let offer = ticket.context.sign(&[NO_LAYER, 0, 0, 0])?;
        Ok(match std::mem::take(&mut ticket.response) {
            proof if proof.is_empty() => (Exchange { ticket, offer: None }, offer),
            proof => (Exchange { ticket, offer: Some(offer) }, proof),
        })
    }

    /// The ticket of this login.
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// The next challenge; `None` if the client's message is for [`Exchange::finish`].
    pub fn next_challenge(&mut self) -> Option<Vec<u8>> {
        self.offer.take()
    }

    /// Checks the client's last message, which proves that it has the session key.
    ///
    /// # Errors
    /// `AuthenticationFailed`.
    pub fn finish(mut self, token: &[u8]) -> Result<()> {
        // The authorization id after these bytes is ignored: only the ticket names the user, and kafka-python
        // sends the name of the service.
        match self.ticket.context.verify(token)?[..] {
            [NO_LAYER, _, _, _, ..] => Ok(()),
            _ => Err(malformed(
                "GSSAPI",
                "the client wants a security layer; upgrade it, or set its QOP to auth",
            )),
        }
    }
}
