//! Example requests of the APIs for logins and users.

use super::{body, text};
use crate::messages::*;
use bytes::Bytes;

pub(super) fn handshake(version: i16) -> Vec<u8> {
    body(&SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), version)
}

pub(super) fn authenticate(version: i16) -> Vec<u8> {
    body(&SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"\0a\0b")), version)
}

pub(super) fn describe_users(version: i16) -> Vec<u8> {
    let user = describe_user_scram_credentials_request::UserName::default().with_name(text("a"));
    body(&DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user])), version)
}

pub(super) fn alter_users(version: i16) -> Vec<u8> {
    use alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
    let deletion = ScramCredentialDeletion::default().with_name(text("a")).with_mechanism(1);
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("b"))
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::from_static(&[7; 32]));
    let request = AlterUserScramCredentialsRequest::default();
    body(&request.with_deletions(vec![deletion]).with_upsertions(vec![upsertion]), version)
}
