//! Tests of SASL logins on both protocols: mechanisms, refusals, the limits before a login, and the end of
//! sessions.

mod kerberos;
mod limits;
mod listeners;
mod sessions;

use super::fixture::*;
use crate::common::kafka::{KafkaClient, text};
use crate::common::{NativeClient, log};
use flumen_access::LoginConfig;
use flumen_io::IoBackend;
use flumen_io::local::{join2, timeout};
use flumen_io::mem::Link;
use flumen_kafka::Api;
use flumen_kafka::messages::{
    MetadataRequest, MetadataResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use flumen_model::node::limits::Limits;
use flumen_model::security::ScramMechanism::{Sha256, Sha512};
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error};
use flumen_sasl::{ClientExchange, Credentials};
use flumen_simulated_node as simulated;
use flumen_wire::node::{AlterUserRequest, ListUsersRequest};
use flumen_wire::{HelloRequest, PingRequest, StatusRequest, decode_reply};
use std::time::Duration;

/// The login deadline of the simulation's limits, and two sweeps.
const CLOSED_WITHIN: Duration = Duration::from_secs(3);

/// A setup whose waits within a login are as long as in production.
fn with_default_deadline() -> Setup {
    let handshake_ms_max = Limits::production().handshake_ms_max;
    Setup { limits: Limits { handshake_ms_max, ..Limits::simulation() }, ..Setup::default() }
}

fn plain(user: &str) -> Credentials {
    Credentials::plain(user, password_of(user))
}

fn set_password(user: &str, password: &str) -> AlterUserRequest {
    AlterUserRequest {
        name: user.to_owned(),
        credentials: simulated::credentials(password),
        must_be_new: false,
    }
}

async fn is_served(client: &KafkaClient) -> bool {
    client.try_call::<MetadataResponse>(Api::Metadata, 12, &MetadataRequest::default()).await.is_some()
}

async fn is_closed(s: &Secured, client: &KafkaClient) -> bool {
    timeout(&s.backend, CLOSED_WITHIN, client.response()).await == Ok(None)
}

/// The error with which the node closes a native connection.
async fn closing_error(s: &Secured, client: &NativeClient) -> Error {
    let (_, body) =
        timeout(&s.backend, CLOSED_WITHIN, client.reply()).await.unwrap().expect("an error frame");
    assert_eq!(timeout(&s.backend, CLOSED_WITHIN, client.reply()).await, Ok(None));
    decode_reply::<HelloRequest>(&body).unwrap_err()
}

async fn handshake(client: &KafkaClient, version: i16, mechanism: &str) -> SaslHandshakeResponse {
    let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    client.call_version(Api::SaslHandshake, version, &request).await
}

async fn authenticate(client: &KafkaClient, version: i16, message: Vec<u8>) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    client.call_version(Api::SaslAuthenticate, version, &request).await
}

/// Logs in as clients do after version 0 of the handshake; false if the node closes the connection.
async fn login_with_bare_messages(client: &KafkaClient, credentials: &Credentials) -> bool {
    assert_eq!(handshake(client, 0, credentials.mechanism().name()).await.error_code, 0);
    let (mut exchange, first) = ClientExchange::start(credentials, [1; 24]);
    let mut next = Some(first);
    while let Some(message) = next {
        client.send([&(message.len() as u32).to_be_bytes()[..], &message].concat()).await;
        let Some(response) = client.response().await else { return false };
        next = exchange.step(&response).unwrap();
    }
    true
}

#[test]
fn every_password_mechanism_works_on_both_protocols_and_both_handshake_versions() {
    on_node(1, |s| async move {
        // The PLAIN message is shorter than any request header.
        s.change(&set_password("a", "b")).await;
        for credentials in [
            Credentials::plain("a", "b"),
            Credentials::scram(Sha256, "a", "b"),
            Credentials::scram(Sha512, "a", "b"),
        ] {
            let kafka = s.kafka_anonymous(1).await;
            let old = s.kafka_anonymous(1).await;
            let native = s.native_anonymous(1, 1).await;
            assert_eq!((kafka.login(&credentials).await, native.login(&credentials).await), (Ok(0), Ok(0)));
            assert!(login_with_bare_messages(&old, &credentials).await);
            assert!(is_served(&kafka).await && is_served(&old).await, "{credentials:?}");
            native.call(&PingRequest {}).await.unwrap();
        }
        assert!(!login_with_bare_messages(&s.kafka_anonymous(1).await, &Credentials::plain("a", "c")).await);
    });
}

#[test]
fn an_unknown_user_is_refused_like_a_wrong_password_and_the_audit_log_has_no_secret() {
    on_node(2, |s| async move {
        s.kafka(1, ADMIN).await;
        log::capture();
        let mut messages = Vec::new();
        // The second client has swapped its user name and password.
        for (user, password) in [(ADMIN, "hunter2"), ("hunter2", ADMIN)] {
            for credentials in
                [Credentials::plain(user, password), Credentials::scram(Sha256, user, password)]
            {
                let kafka = s.kafka_anonymous(1).await;
                let native = s.native_anonymous(1, 0).await;
                messages.push(kafka.login(&credentials).await.unwrap_err().message);
                let early_close = timeout(&s.backend, Duration::from_millis(300), kafka.response()).await;
                assert!(
                    early_close.is_err() && is_closed(&s, &kafka).await,
                    "the close follows after a pause"
                );
                messages.push(format!("58 {}", native.login(&credentials).await.unwrap_err().message));
                assert_eq!(closing_error(&s, &native).await.code, Code::AuthenticationFailed);
            }
        }
        messages.dedup();
        assert_eq!(messages, [format!("58 {}", flumen_sasl::invalid_credentials().message)]);
        assert_eq!(s.security(1).counters.login_failures.get(), 8);
        let lines = log::take();
        let refused = lines.iter().filter(|line| line.get("message") == "refused login");
        assert_eq!(refused.map(|line| line.get("user")).collect::<Vec<_>>(), [[ADMIN; 4], [""; 4]].concat());
        assert!(!format!("{lines:?}").contains("hunter2"));
    });
}

#[test]
fn a_handshake_out_of_order_or_with_another_mechanism_gets_kafkas_error() {
    on_node(3, |s| async move {
        for mechanism in ["GSSAPI", "plain", "OAUTHBEARER", "LOCAL-TOKEN"] {
            let client = s.kafka_anonymous(1).await;
            let response = handshake(&client, 1, mechanism).await;
            assert_eq!(response.error_code, 33, "{mechanism}");
            assert_eq!(response.mechanisms, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(text));
            assert!(is_closed(&s, &client).await);
        }
        let early = s.kafka_anonymous(1).await;
        let twice = s.kafka_anonymous(1).await;
        assert_eq!(authenticate(&early, 1, b"\0a\0b".to_vec()).await.error_code, 34);
        assert_eq!(handshake(&twice, 1, "PLAIN").await.error_code, 0);
        assert_eq!(handshake(&twice, 1, "PLAIN").await.error_code, 34);
    });
}

#[test]
fn a_node_without_security_refuses_logins_and_keeps_serving() {
    run(4, Setup { is_secured: false, ..Setup::default() }, |s| async move {
        let kafka = s.kafka_anonymous(1).await;
        let native = s.native_anonymous(1, 0).await;
        assert_eq!(handshake(&kafka, 0, "PLAIN").await.error_code, 34);
        assert_eq!(native.login(&plain(ADMIN)).await.unwrap_err().code, Code::SecurityDisabled);
        assert!(is_served(&kafka).await && native.call(&PingRequest {}).await.is_ok());
    });
}

#[test]
fn a_login_is_optional_while_observing_but_a_wrong_password_is_still_refused() {
    on_node(5, |s| async move {
        s.set_mode(SecurityMode::Observe).await;
        let kafka = s.kafka_anonymous(1).await;
        let native = s.native_anonymous(1, 0).await;
        s.backend.sleep(CLOSED_WITHIN).await;
        assert!(is_served(&kafka).await && native.call_node(&ListUsersRequest {}).await.is_err());
        native.login(&plain(ADMIN)).await.unwrap();
        assert!(s.kafka_anonymous(1).await.login(&Credentials::plain(ADMIN, "wrong")).await.is_err());
        s.set_mode(SecurityMode::Enforce).await;
        assert!(is_closed(&s, &kafka).await && native.call_node(&ListUsersRequest {}).await.is_ok());
    });
}

#[test]
fn an_old_password_fails_although_it_was_cached_or_its_login_had_begun() {
    on_node(6, |s| async move {
        s.add_user("app").await;
        s.kafka_anonymous(1).await.login(&plain("app")).await.unwrap();
        let halfway = s.kafka_anonymous(1).await;
        handshake(&halfway, 1, "SCRAM-SHA-256").await;
        let (mut exchange, first) = ClientExchange::start(&credentials_of("app"), [1; 24]);
        let proof = exchange.step(&authenticate(&halfway, 2, first).await.auth_bytes).unwrap().unwrap();
        s.change(&set_password("app", "new")).await;
        assert_eq!(authenticate(&halfway, 2, proof).await.error_code, 58);
        assert!(s.kafka_anonymous(1).await.login(&plain("app")).await.is_err());
        s.kafka_anonymous(1).await.login(&Credentials::plain("app", "new")).await.unwrap();
    });
}

#[test]
fn refusals_slow_down_for_a_failing_address_but_its_correct_logins_do_not() {
    run(7, with_default_deadline(), |s| async move {
        s.kafka(1, ADMIN).await;
        let simulated_ms = async |credentials: &Credentials| {
            let client = s.kafka_anonymous(1).await;
            let started = s.backend.now();
            (client.login(credentials).await.is_ok(), s.backend.now().since(started).as_millis() / 100 * 100)
        };
        let wrong = Credentials::scram(Sha256, ADMIN, "wrong");
        for delay in [100, 100, 100, 200, 400, 800, 1600, 2500, 2500] {
            assert_eq!(simulated_ms(&wrong).await, (false, delay));
        }
        for correct in [plain(ADMIN), credentials_of(ADMIN)] {
            assert_eq!(simulated_ms(&correct).await, (true, 0));
        }
    });
}

#[test]
fn a_new_user_can_log_in_at_once_on_a_node_that_lags() {
    run(8, Setup { nodes: 3, ..with_default_deadline() }, |s| async move {
        s.add_user("first").await;
        let slow = Link { cut: false, delay: Duration::from_millis(40), ..Link::CUT };
        let mut request = set_password("", "secret");
        for (lagging, other, is_plain) in
            (1..=3).flat_map(|id| [(id, id % 3 + 1, true), (id, id % 3 + 1, false)])
        {
            s.cluster.heal_links();
            for id in (1..=3).filter(|id| *id != lagging) {
                s.cluster.set_link(s.machine(id), s.machine(lagging), slow);
            }
            s.backend.sleep(Duration::from_secs(2)).await;
            request.name = format!("user-{lagging}-{is_plain}");
            let credentials = match is_plain {
                true => Credentials::plain(&request.name, "secret"),
                false => Credentials::scram(Sha256, &request.name, "secret"),
            };
            let kafka = s.kafka_anonymous(lagging).await;
            let native = s.native_anonymous(lagging, 1).await;
            let admin = s.native_anonymous(other, 0).await;
            admin.login(&plain(ADMIN)).await.unwrap();
            admin.call_node(&request).await.unwrap();
            let logins = join2(kafka.login(&credentials), native.login(&credentials)).await;
            assert_eq!(logins, (Ok(0), Ok(0)), "{}", request.name);
        }
    });
}

#[test]
fn a_node_without_a_quorum_accepts_known_users_and_refuses_others_in_time() {
    on_cluster(9, |s| async move {
        s.add_user("app").await;
        s.isolate(3);
        for _ in 0..2 {
            s.kafka(3, "app").await;
            let error = s.kafka_anonymous(3).await.login(&credentials_of("other")).await.unwrap_err();
            assert!(error.message.starts_with("58 "), "{error}");
            s.backend.sleep(Duration::from_secs(10)).await;
        }
    });
}

#[test]
fn the_local_token_works_only_from_the_nodes_machine_and_the_probe_token_only_reads_the_status() {
    run(10, Setup { is_started: false, ..Setup::default() }, |s| async move {
        for local_addresses in [vec![], vec![s.cluster.outside().ip()]] {
            let is_local = !local_addresses.is_empty();
            let local_token = Some("local".to_owned());
            let probe_tokens = std::sync::Arc::new(vec!["probe".to_owned()]).into();
            let login = LoginConfig { local_token, probe_tokens, local_addresses, ..LoginConfig::default() };
            s.start_with(1, |config| config.security = Some(simulated::security(login)));
            s.wait_ready().await;
            let login = async |token| {
                let client = s.native_anonymous(1, 0).await;
                client.login(&Credentials::local_token(token)).await.ok().map(|_| client)
            };
            assert!(login("").await.is_none() && login("loca").await.is_none());
            match login("local").await {
                Some(admin) => assert!(is_local && admin.call_node(&ListUsersRequest {}).await.is_ok()),
                None => assert!(!is_local),
            }
            let probe = login("probe").await.unwrap();
            assert!(probe.call(&StatusRequest {}).await.is_ok());
            let error = probe.call_node(&set_password("new", "secret")).await.unwrap_err();
            assert_eq!(error.code, Code::ClusterAuthorizationFailed);
            s.kill(1);
        }
    });
}
