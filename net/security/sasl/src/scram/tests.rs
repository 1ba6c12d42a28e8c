//! Tests of SCRAM, including the deviations of known clients.

use super::client::Password;
use super::keys::{client_proof, salt_password};
use super::*;
use crate::{ClientExchange, Credentials, credential_from_password, credential_from_salted_password};
use flumen_model::security::ScramCredential;
use flumen_model::security::ScramMechanism::{Sha256, Sha512};

const SALT: &[u8] = b"some salt";

fn log_in(credentials: &Credentials, credential: ScramCredential) -> Result<String> {
    let (mut client, message) = ClientExchange::start(credentials, [1; 24]);
    let first = ClientFirst::parse(&message)?;
    let (server, challenge) = ServerExchange::start(&first, credential, [2; 24]);
    let signature = server.finish(&client.step(&challenge)?.unwrap())?;
    assert_eq!(client.step(&signature)?, None);
    Ok(first.user)
}

/// Runs the server, with the nonce `SERVER`, against a client that knows the password and signs `signed`.
fn finish(header: &str, bare: &str, signed: &str) -> Result<Vec<u8>> {
    let message = format!("{header}{bare}");
    let credential = credential_from_password(Sha256, b"pencil", SALT, 1);
    let (server, challenge) =
        ServerExchange::with_nonce(&ClientFirst::parse(message.as_bytes())?, credential, "SERVER");
    let transcript = format!("{bare},{},{signed}", str::from_utf8(&challenge).unwrap());
    let proof = client_proof(Sha256, &salt_password(Sha256, b"pencil", SALT, 1), transcript.as_bytes());
    server.finish(format!("{signed},p={}", encode(proof)).as_bytes())
}

#[test]
fn both_sides_reproduce_the_example_of_rfc_7677() {
    let nonce = "rOprNGfwEbeRWgbNEkqO";
    let server_nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let salt = "W22ZaJ0SNY7soEsUEjb6gQ==";
    let client = Password::new(Sha256, "user".into(), b"pencil".to_vec());
    let first = client.first_message(nonce);
    assert_eq!(first, format!("n,,n=user,r={nonce}").as_bytes());
    let credential = credential_from_password(Sha256, b"pencil", &decode(salt).unwrap(), 4096);
    let (server, challenge) =
        ServerExchange::with_nonce(&ClientFirst::parse(&first).unwrap(), credential, server_nonce);
    assert_eq!(challenge, format!("r={nonce}{server_nonce},s={salt},i=4096").as_bytes());
    let (last, expected) = client.final_message(nonce, &challenge).unwrap();
    let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    assert_eq!(last, format!("c=biws,r={nonce}{server_nonce},p={proof}").as_bytes());
    let signature = server.finish(&last).unwrap();
    assert_eq!(signature, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(expected.verify(&signature), Ok(()));
}

#[test]
fn names_are_escaped_and_passwords_are_not_normalized() {
    // SASLprep would map the soft hyphen to nothing.
    let user = "a,b=c=2C";
    let password = "pä\u{ad}ss, word=";
    let credential = credential_from_password(Sha512, password.as_bytes(), SALT, 4096);
    assert_eq!(log_in(&Credentials::scram(Sha512, user, password), credential.clone()).unwrap(), user);
    assert!(log_in(&Credentials::scram(Sha512, user, "päss, word="), credential).is_err());
    assert_eq!(ClientFirst::parse(b"n,,n=unescaped=name,r=x").unwrap().user, "unescaped=name");
}

#[test]
fn the_final_nonce_must_be_the_servers_or_old_librdkafkas_form_of_it() {
    let with_nonce = |nonce| finish("n,,", "n=user,r=client", &format!("c=biws,r={nonce}"));
    for nonce in ["clientSERVER", "clientclientSERVER"] {
        assert!(with_nonce(nonce).is_ok(), "{nonce}");
    }
    for nonce in ["client", "SERVER", "otherclientSERVER", "clientSERVERmore", "clientclientclientSERVER"] {
        assert!(with_nonce(nonce).unwrap_err().message.contains("nonce"), "{nonce}");
    }
}

#[test]
fn the_header_is_checked_and_extensions_are_ignored() {
    let with_header = |header, bound| {
        finish(header, "n=user,r=c,tokenauth=false", &format!("c={},r=cSERVER,x=1", encode(bound)))
    };
    for header in ["n,,", "y,,", "n,a=user,"] {
        assert!(with_header(header, header).is_ok(), "{header}");
    }
    for (header, bound, cause) in [
        ("y,,", "n,,", "channel binding differs"),
        ("p=tls-unique,,", "p=tls-unique,,", "not supported"),
        ("n,a=admin,", "n,a=admin,", "authorization id"),
        ("n,,m=mandatory,", "n,,", "`n` is missing"),
    ] {
        assert!(with_header(header, bound).unwrap_err().message.contains(cause), "{header}");
    }
    assert!(ClientFirst::parse(format!("n,,n=user,r={}", "x".repeat(5000)).as_bytes()).is_err());
}

#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let decoy = |secret, user| decoy_credential(Sha256, &[secret; 32], user);
    let credentials = Credentials::scram(Sha256, "user", "guess");
    let wrong = log_in(&credentials, credential_from_password(Sha256, b"pencil", SALT, 4096)).unwrap_err();
    assert_eq!(log_in(&credentials, decoy(1, "user")).unwrap_err(), wrong);
    assert_eq!(decoy(1, "user").salt, decoy(1, "user").salt);
    for other in [decoy(1, "other"), decoy(2, "user"), decoy_credential(Sha512, &[1; 32], "user")] {
        assert_ne!(other.salt, decoy(1, "user").salt);
    }
}

#[test]
fn a_client_follows_a_change_of_salt() {
    let credentials = Credentials::scram(Sha256, "user", "pencil");
    for salt in [SALT, b"another salt"] {
        let salted = salt_password(Sha256, b"pencil", salt, 4096);
        assert!(
            log_in(&credentials, credential_from_salted_password(Sha256, &salted, salt, 4096).unwrap())
                .is_ok()
        );
        assert!(credential_from_salted_password(Sha512, &salted, salt, 4096).is_err());
    }
}

#[test]
fn a_client_refuses_a_server_that_is_not_genuine() {
    let client = Password::new(Sha256, "user".into(), b"pencil".to_vec());
    for challenge in [
        "r=other,s=c2FsdA==,i=4096",
        "r=c,s=c2FsdA==,i=4096",
        "r=cS,s=c2FsdA==,i=1",
        "r=cS,s=c2FsdA==,i=4000000000",
        "",
    ] {
        assert!(client.final_message("c", challenge.as_bytes()).is_err(), "{challenge}");
    }
    let mut credential = credential_from_password(Sha256, b"pencil", SALT, 4096);
    credential.server_key[0] ^= 1;
    let error = log_in(&Credentials::scram(Sha256, "user", "pencil"), credential).unwrap_err();
    assert!(error.message.contains("the server does not have"), "{error}");
}
