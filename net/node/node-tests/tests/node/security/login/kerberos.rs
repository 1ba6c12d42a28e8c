//! Tests of GSSAPI logins, with a library whose tickets are the client's principal as text.

use super::*;
use flumen_access::{KerberosLogin, KerberosPolicy};
use flumen_model::Result;
use flumen_sasl::gssapi::{SecurityContext, Ticket, TicketAcceptor};
use std::sync::Arc;

const HEADER: &[u8] = b"\x60\x20\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const NO_LAYER: &str = "\x01\0\0\0";

struct Unsigned;

impl TicketAcceptor for Unsigned {
    fn accept(&self, token: &[u8]) -> Result<Ticket> {
        match String::from_utf8(token[HEADER.len()..].to_vec()).unwrap() {
            client if client == "replay" => Err(Error::new(Code::NotReady, client)),
            client => Ok(Ticket {
                client,
                service: "kafka/h@A".into(),
                response: Vec::new(),
                context: Box::new(Unsigned),
            }),
        }
    }
}

impl SecurityContext for Unsigned {
    fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        Ok(message.to_vec())
    }
    fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>> {
        Ok(token.to_vec())
    }
}

fn with_keytab() -> Setup {
    let login = || {
        let policy = KerberosPolicy { super_users: "admin/ops@A".into(), ..KerberosPolicy::default() };
        let kerberos =
            KerberosLogin { acceptor: Arc::new(Unsigned), default_realm: Some("A".into()), policy };
        LoginConfig { kerberos: Some(Arc::new(kerberos)), ..(Setup::default().login)() }
    };
    Setup { login, ..with_default_deadline() }
}

async fn connect(s: &Secured) -> KafkaClient {
    let client = s.kafka_anonymous(1).await;
    assert_eq!(handshake(&client, 1, "GSSAPI").await.error_code, 0);
    client
}

async fn log_in(s: &Secured, principal: &str, last: &str) -> KafkaClient {
    let client = connect(s).await;
    assert_eq!(authenticate(&client, 1, [HEADER, principal.as_bytes()].concat()).await.auth_bytes, NO_LAYER);
    authenticate(&client, 1, last.into()).await;
    client
}

#[test]
fn a_ticket_gives_neither_another_user_nor_an_unlisted_super_user() {
    run(1, with_keytab(), |s| async move {
        for (principal, last, is_accepted) in [
            ("app/h@A", "\x01\0\0\0app/h@A", true),
            ("app@A", "\x01\0\0\0kafka@h", true),
            ("app@A", "\x04\0\0\0", false),
            ("app@B", NO_LAYER, false),
            ("ANONYMOUS@A", NO_LAYER, false),
            ("admin/laptop@A", NO_LAYER, false),
            ("admin/ops@A", NO_LAYER, true),
        ] {
            assert_eq!(
                is_served(&log_in(&s, principal, last).await).await,
                is_accepted,
                "{principal} {last:?}"
            );
        }
        let client = log_in(&s, "app@A", "\x01\0\0\0admin").await;
        assert_eq!(client.topic("t").await.topics[0].error_code, 29);
        s.change(&flumen_wire::node::SetSuperUserRequest {
            principal: "User:app".into(),
            is_super_user: true,
        })
        .await;
        assert!(is_closed(&s, &client).await);
    });
}

#[test]
fn a_malformed_token_is_refused_and_a_replay_or_an_oversized_one_gets_no_response() {
    run(1, with_keytab(), |s| async move {
        for token in [&b""[..], b"\x60\xff", b"NTLMSSP", &HEADER[..12]] {
            assert_eq!(authenticate(&connect(&s).await, 1, token.to_vec()).await.error_code, 58);
        }
        for ticket in [&b"replay"[..], &[b'a'; 70_000]] {
            let request =
                SaslAuthenticateRequest::default().with_auth_bytes([HEADER, ticket].concat().into());
            assert_eq!(
                connect(&s)
                    .await
                    .try_call::<SaslAuthenticateResponse>(Api::SaslAuthenticate, 1, &request)
                    .await,
                None
            );
        }
    });
}

#[test]
fn the_last_token_after_the_first_version_of_the_handshake_has_no_response() {
    run(1, with_keytab(), |s| async move {
        let client = s.kafka_anonymous(1).await;
        assert_eq!(handshake(&client, 0, "GSSAPI").await.error_code, 0);
        for token in [[HEADER, b"app@A"].concat(), NO_LAYER.into()] {
            client.send([&(token.len() as u32).to_be_bytes()[..], &token].concat()).await;
        }
        assert_eq!(client.response().await.unwrap(), NO_LAYER);
        assert!(is_served(&client).await);
    });
}
