//! The server side of PLAIN. Passwords are checked against SCRAM credentials, so one account serves both
//! mechanisms.

use crate::scram::keys::{decoy_credential, keyed_hash, matches_password};
use crate::{gs2, malformed, utf8};
use flumen_model::Result;
use flumen_model::security::{ScramCredential, ScramMechanism};

/// The client's only message.
pub struct PlainMessage<'a> {
    /// The user name.
    pub user: &'a str,
    /// The password.
    pub password: &'a [u8],
}

impl<'a> PlainMessage<'a> {
    /// Parses `authzid NUL user NUL password`.
    pub fn parse(message: &'a [u8]) -> Result<PlainMessage<'a>> {
        let mut parts = message.split(|byte| *byte == 0);
        let (Some(id), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed("PLAIN", "it does not have three fields"));
        };
        if user.is_empty() || password.is_empty() {
            return Err(malformed("PLAIN", "the user name or the password is empty"));
        }
        let user = utf8("PLAIN", user)?;
        gs2::check_authorization_id(utf8("PLAIN", id)?, user)?;
        Ok(PlainMessage { user, password })
    }
}

pub(crate) fn encode(user: &str, password: &[u8]) -> Vec<u8> {
    [b"\0", user.as_bytes(), b"\0", password].concat()
}

/// Whether the password matches one of a user's credentials. This takes milliseconds. A mismatch costs one
/// PBKDF2 per mechanism whichever credentials exist, so that its duration does not reveal an unknown user.
pub fn verify_password(credentials: &[ScramCredential], password: &[u8]) -> bool {
    if credentials.iter().any(|credential| matches_password(credential, password)) {
        return true;
    }
    for &mechanism in ScramMechanism::ALL {
        if credentials.iter().all(|credential| credential.mechanism != mechanism) {
            std::hint::black_box(matches_password(&decoy_credential(mechanism, &[0; 32], ""), password));
        }
    }
    false
}

/// A keyed hash under which a successful [`verify_password`] can be cached. It changes with the credentials.
pub fn cache_tag(secret: &[u8; 32], credentials: &[ScramCredential], password: &[u8]) -> [u8; 32] {
    let keys = credentials.iter().map(|credential| &credential.stored_key[..]);
    let parts: Vec<&[u8]> = [&b"password cache"[..], password].into_iter().chain(keys).collect();
    keyed_hash(secret, &parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credential_from_password;

    #[test]
    fn a_message_has_three_fields_and_acts_only_as_its_own_user() {
        for message in [&b"\0app\0hunter2"[..], b"app\0app\0hunter2"] {
            let parsed = PlainMessage::parse(message).unwrap();
            assert_eq!((parsed.user, parsed.password), ("app", &b"hunter2"[..]));
        }
        for message in [
            &b"admin\0app\0hunter2"[..],
            b"app\0hunter2",
            b"\0app\0hunter2\0",
            b"\0\0hunter2",
            b"\0app\0",
            b"",
        ] {
            let error = PlainMessage::parse(message).err().unwrap();
            assert!(!error.message.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn the_password_of_either_mechanism_matches_and_the_tag_follows_the_credentials() {
        let credentials = [(ScramMechanism::Sha256, b"one"), (ScramMechanism::Sha512, b"two")]
            .map(|(mechanism, password)| credential_from_password(mechanism, password, b"salt", 1));
        assert!(verify_password(&credentials, b"one") && verify_password(&credentials, b"two"));
        assert!(!verify_password(&credentials, b"three") && !verify_password(&[], b"one"));
        let tag = cache_tag(&[1; 32], &credentials, b"one");
        assert_ne!(tag, cache_tag(&[1; 32], &credentials[1..], b"one"));
        assert_ne!(tag, cache_tag(&[1; 32], &credentials, b"two"));
    }
}
