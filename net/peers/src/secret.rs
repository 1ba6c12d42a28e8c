//! The secret that all nodes of a cluster share, and the proof of knowing it. It never leaves this file, not even into a log.

use flumen_model::node::limits::PEER_SECRET_BYTES_MIN;
use flumen_model::{Code, Error, Result};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;

/// Bytes of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// Who proves. Each side signs its own word, so that no proof can be sent back to its maker.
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
    /// From the contents of its file; the end of a line at their end does not count.
    ///
    /// # Errors
    /// When it is too short to be a secret.
    pub fn from_file(contents: &[u8]) -> Result<Secret> {
        let line = contents.strip_suffix(b"\n").unwrap_or(contents);
        let secret = line.strip_suffix(b"\r").unwrap_or(line);
        if secret.len() < PEER_SECRET_BYTES_MIN {
            let message = format!(
                "the cluster's secret has {} bytes and needs {PEER_SECRET_BYTES_MIN}: make one with \
                 `head -c 32 /dev/urandom | base64`, and give every node the same",
                secret.len()
            );
            return Err(Error::new(Code::InvalidSetting, message));
        }
        if secret.contains(&0) {
            let message = "the file of the cluster's secret holds zero bytes, as after a power cut: copy it from another node";
            return Err(Error::new(Code::InvalidSetting, message));
        }
        Ok(Secret(secret.to_vec()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret")
    }
}

/// Signs what both sides have said. Without a secret everybody can.
pub(crate) fn prove(secret: Option<&Secret>, side: Side, transcript: [&[u8]; 2]) -> [u8; PROOF_BYTES] {
    mac(secret, side, transcript).finalize().into_bytes().into()
}

/// Whether the other side knows the secret. Takes the same time for every wrong answer.
pub(crate) fn is_proven(secret: Option<&Secret>, side: Side, transcript: [&[u8]; 2], proof: &[u8]) -> bool {
    mac(secret, side, transcript).verify_slice(proof).is_ok()
}

fn mac(secret: Option<&Secret>, side: Side, transcript: [&[u8]; 2]) -> Hmac<Sha256> {
    let key = secret.map_or(&[][..], |secret| &secret.0);
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key may have any length");
    mac.update(match side {
        Side::Initiator => b"flumen peer caller",
        Side::Acceptor => b"flumen peer called",
    });
    transcript.into_iter().for_each(|transcript| mac.update(transcript));
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_its_line_and_no_shorter_than_16_bytes() {
        let same = [&b"0123456789abcdef"[..], b"0123456789abcdef\n", b"0123456789abcdef\r\n"];
        let [one, two, three] = same.map(|contents| Secret::from_file(contents).expect("long enough"));
        assert!(one == two && two == three);
        assert_ne!(Secret::from_file(b"0123456789abcdef \n").expect("long enough"), one, "a blank counts");
        for short in [&b""[..], b"\n", b"0123456789abcde\n"] {
            let error = Secret::from_file(short).expect_err("too short");
            assert!(error.message.contains("urandom"), "{error}");
        }
        let lost = Secret::from_file(&[0; 32]).expect_err("a file that a power cut has emptied");
        assert!(lost.message.contains("another node"), "{lost}");
        assert!(!format!("{one:?}").contains("0123"), "a secret is never shown");
    }

    #[test]
    fn a_proof_is_good_for_one_side_one_secret_and_what_was_said() {
        let [mine, other] =
            [b"0123456789abcdef", b"0123456789abcdeF"].map(|it| Secret::from_file(it).expect("long"));
        let transcript = [&b"one"[..], b"two"];
        let proof = prove(Some(&mine), Side::Initiator, transcript);
        assert!(is_proven(Some(&mine), Side::Initiator, transcript, &proof));
        assert!(!is_proven(Some(&mine), Side::Acceptor, transcript, &proof), "not sent back");
        assert!(!is_proven(Some(&other), Side::Initiator, transcript, &proof));
        assert!(!is_proven(None, Side::Initiator, transcript, &proof));
        assert!(!is_proven(Some(&mine), Side::Initiator, [b"two", b"one"], &proof));
        assert!(!is_proven(Some(&mine), Side::Initiator, transcript, &proof[..31]));
    }
}
