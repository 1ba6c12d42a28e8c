//! The shared secret of a cluster, and the HMAC proof of knowing it. The secret never leaves this module and
//! is never logged.

use flumen_model::node::limits::PEER_SECRET_BYTES_MIN;
use flumen_model::{Code, Error, Result};
use ring::hmac;
use std::fmt;

/// The size of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// The side that proves. Each side signs its own label, so that a proof cannot be reflected to its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Opened the connection.
    Initiator,
    /// Accepted it.
    Acceptor,
}

/// One secret for the whole cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Parses the contents of the secret file, ignoring a trailing line ending.
    ///
    /// # Errors
    /// The secret is too short or contains NUL bytes.
    pub fn from_file(contents: &[u8]) -> Result<Secret> {
        let line = contents.strip_suffix(b"\n").unwrap_or(contents);
        let secret = line.strip_suffix(b"\r").unwrap_or(line);
        if secret.len() < PEER_SECRET_BYTES_MIN {
            let message = format!(
                "the cluster secret has {} bytes but needs at least {PEER_SECRET_BYTES_MIN}; create \
                 one with `head -c 32 /dev/urandom | base64` and copy it to every node",
                secret.len()
            );
            return Err(Error::new(Code::InvalidSetting, message));
        }
        if secret.contains(&0) {
            let message = "the cluster secret file contains NUL bytes, as after a power loss; copy it from \
                another node";
            return Err(Error::new(Code::InvalidSetting, message));
        }
        Ok(Secret(secret.to_vec()))
    }

    /// Derives the secret for one TLS session.
    pub(crate) fn bound_to(&self, channel_binding: &[u8; 32]) -> Secret {
        let message = [&b"flumen peer tls"[..], channel_binding].concat();
        Secret(hmac::sign(&key(Some(self)), &message).as_ref().to_vec())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret")
    }
}

/// Signs both greetings. Without a secret, the key is empty and anyone can sign.
pub(crate) fn prove(secret: Option<&Secret>, side: Side, transcript: [&[u8]; 2]) -> [u8; PROOF_BYTES] {
    let tag = hmac::sign(&key(secret), &signed_bytes(side, transcript));
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Verifies the other side's proof in constant time.
pub(crate) fn is_proven(secret: Option<&Secret>, side: Side, transcript: [&[u8]; 2], proof: &[u8]) -> bool {
    hmac::verify(&key(secret), &signed_bytes(side, transcript), proof).is_ok()
}

fn key(secret: Option<&Secret>) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret.map_or(&[][..], |secret| &secret.0))
}

fn signed_bytes(side: Side, [first, second]: [&[u8]; 2]) -> Vec<u8> {
    let label: &[u8] = match side {
        Side::Initiator => b"flumen peer caller",
        Side::Acceptor => b"flumen peer called",
    };
    [label, first, second].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_ignores_the_line_ending_and_needs_16_bytes() {
        let same = [&b"0123456789abcdef"[..], b"0123456789abcdef\n", b"0123456789abcdef\r\n"];
        let [one, two, three] = same.map(|contents| Secret::from_file(contents).expect("long enough"));
        assert!(one == two && two == three);
        assert_ne!(
            Secret::from_file(b"0123456789abcdef \n").expect("long enough"),
            one,
            "a space is part of the secret"
        );
        for short in [&b""[..], b"\n", b"0123456789abcde\n"] {
            let error = Secret::from_file(short).expect_err("too short");
            assert!(error.message.contains("urandom"), "{error}");
        }
        let lost = Secret::from_file(&[0; 32]).expect_err("a file zeroed by a power loss");
        assert!(lost.message.contains("another node"), "{lost}");
        assert!(!format!("{one:?}").contains("0123"), "a secret is never shown");
    }

    #[test]
    fn proofs_are_those_of_earlier_releases() {
        let bound = Secret::from_file(b"0123456789abcdef").expect("long enough").bound_to(&[7; 32]);
        let transcript = [&b"one"[..], b"two"];
        assert_eq!(prove(None, Side::Initiator, transcript)[..6], [244, 224, 131, 91, 212, 43]);
        assert_eq!(prove(Some(&bound), Side::Acceptor, transcript)[..6], [171, 177, 21, 53, 96, 78]);
    }

    #[test]
    fn a_proof_is_valid_for_one_side_secret_and_transcript() {
        let [mine, other] =
            [b"0123456789abcdef", b"0123456789abcdeF"].map(|it| Secret::from_file(it).expect("long"));
        let transcript = [&b"one"[..], b"two"];
        let proof = prove(Some(&mine), Side::Initiator, transcript);
        assert!(is_proven(Some(&mine), Side::Initiator, transcript, &proof));
        assert!(!is_proven(Some(&mine), Side::Acceptor, transcript, &proof), "a proof cannot be reflected");
        assert!(!is_proven(Some(&other), Side::Initiator, transcript, &proof));
        assert!(!is_proven(None, Side::Initiator, transcript, &proof));
        assert!(!is_proven(Some(&mine), Side::Initiator, [b"two", b"one"], &proof));
        assert!(!is_proven(Some(&mine), Side::Initiator, transcript, &proof[..31]));
    }
}
