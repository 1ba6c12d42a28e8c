//! Tests of bearer tokens, session lifetimes, re-authentication, and the sessions of deleted users.

use super::*;
use crate::common::kafka::name;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::{FetchRequest, FetchResponse};
use flumen_model::UnixMillis;
use flumen_model::security::{Operation, ResourceType};
use flumen_sasl::{OAuthVerifier, TestIssuer};
use std::sync::Arc;

fn with_lifetime() -> Setup {
    let login = || LoginConfig { session_lifetime: Some(Duration::from_secs(10)), ..LoginConfig::default() };
    Setup { login, ..Setup::default() }
}

fn with_oauth() -> Setup {
    let login =
        || LoginConfig { oauth: Some(Arc::new(TestIssuer::new(1).verifier())), ..LoginConfig::default() };
    Setup { login, ..with_default_deadline() }
}

/// A token that expires after this many seconds.
fn token(s: &Secured, key: u8, user: &str, seconds: i64) -> Credentials {
    Credentials::bearer(TestIssuer::new(key).token(user, UnixMillis(s.backend.wall_ms() + seconds * 1000)))
}

#[test]
fn a_session_ends_after_its_lifetime_unless_the_client_reauthenticates() {
    run(1, with_lifetime(), |s| async move {
        let renewing = s.kafka(1, ADMIN).await;
        let expiring = s.kafka(1, ADMIN).await;
        let idle = s.kafka(1, ADMIN).await;
        let native_renewing = s.native(1, 0, ADMIN).await;
        let native_idle = s.native(1, 1, ADMIN).await;
        // These clients cannot learn the lifetime, and must not escape it.
        let bare = s.kafka_anonymous(1).await;
        let old = s.kafka_anonymous(1).await;
        assert!(login_with_bare_messages(&bare, &plain(ADMIN)).await);
        handshake(&old, 1, "PLAIN").await;
        assert_eq!(
            authenticate(&old, 0, ClientExchange::start(&plain(ADMIN), [0; 24]).1).await.error_code,
            0
        );
        s.backend.sleep(Duration::from_secs(9)).await;
        let admin = credentials_of(ADMIN);
        assert_eq!(
            (renewing.login(&admin).await, native_renewing.login(&admin).await),
            (Ok(10_000), Ok(10_000))
        );
        assert!(closing_error(&s, &native_idle).await.message.contains("expired"));
        s.backend.sleep(Duration::from_secs(3)).await;
        assert!(is_served(&renewing).await && native_renewing.call(&PingRequest {}).await.is_ok());
        assert!(!is_served(&expiring).await && !is_served(&bare).await && !is_served(&old).await);
        // The Java client re-authenticates an idle connection only before its next request.
        assert!(idle.login(&admin).await.is_ok() && is_served(&idle).await);
    });
}

#[test]
fn a_reauthentication_keeps_the_user_and_the_mechanism_and_is_paced() {
    on_node(2, |s| async move {
        s.add_user("app").await;
        for (credentials, cause) in
            [(credentials_of(ADMIN), "keep the user"), (plain("app"), "keep the mechanism")]
        {
            let kafka = s.kafka(1, "app").await;
            let native = s.native(1, 0, "app").await;
            assert!(kafka.login(&credentials).await.is_err() && is_closed(&s, &kafka).await);
            assert!(native.login(&credentials).await.unwrap_err().message.contains(cause));
        }
        let client = s.kafka(1, "app").await;
        let credentials = credentials_of("app");
        let started = s.backend.now();
        for _ in 0..3 {
            client.login(&credentials).await.unwrap();
        }
        assert_eq!(s.backend.now().since(started).as_secs(), 2);
    });
}

#[test]
fn a_deleted_users_connections_are_closed_even_while_they_wait_or_if_the_name_returns() {
    on_node(3, |s| async move {
        s.create_topic("orders", 1).await;
        s.add_user("app").await;
        s.allow("*", Operation::Read, ResourceType::Topic, "orders").await;
        let waiting = s.kafka(1, "app").await;
        let idle = s.kafka(1, "app").await;
        let native = s.native(1, 1, "app").await;
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(name("orders")).with_partitions(vec![partition]);
        let fetch =
            FetchRequest::default().with_max_wait_ms(20_000).with_min_bytes(1).with_topics(vec![topic]);
        let fetch =
            timeout(&s.backend, CLOSED_WITHIN, waiting.try_call::<FetchResponse>(Api::Fetch, 11, &fetch));
        let recreate = async {
            s.delete_user("app").await;
            s.add_user("app").await;
        };
        let (fetched, ()) = join2(fetch, recreate).await;
        assert!(fetched.is_ok() && is_closed(&s, &waiting).await && is_closed(&s, &idle).await);
        assert!(closing_error(&s, &native).await.message.contains("deleted"));
        assert!(is_served(&s.kafka(1, "app").await).await);
    });
}

#[test]
fn a_token_names_the_user_and_its_expiry_ends_the_session() {
    run(4, with_oauth(), |s| async move {
        s.kafka(1, ADMIN).await;
        let kafka = s.kafka_anonymous(1).await;
        let native = s.native_anonymous(1, 0).await;
        let lifetime_ms = kafka.login(&token(&s, 1, "app", 5)).await.unwrap();
        assert!((3500..=5000).contains(&lifetime_ms), "{lifetime_ms}");
        native.login(&token(&s, 1, "app", 5)).await.unwrap();
        assert!(native.call(&StatusRequest {}).await.is_err());
        s.allow("app", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
        assert!(native.login(&token(&s, 1, "app", 1 << 50)).await.unwrap() < (i64::MAX / 1_000_000) as u64);
        assert!(is_served(&kafka).await);
        s.backend.sleep(Duration::from_secs(6)).await;
        assert!(!is_served(&kafka).await && native.call(&StatusRequest {}).await.is_ok());
    });
}

#[test]
fn a_token_is_a_super_user_only_if_it_is_listed() {
    let login = || LoginConfig { oauth_super_users: "ops, lead".to_owned(), ..(with_oauth().login)() };
    run(4, Setup { login, ..with_oauth() }, |s| async move {
        let refusal = s.native_anonymous(1, 0).await.login(&token(&s, 1, ADMIN, 60)).await.unwrap_err();
        assert!(refusal.message.contains("oauth_super_users"), "{refusal}");
        for (name, is_listed) in [("lead", true), ("app", false)] {
            let client = s.native_anonymous(1, 0).await;
            client.login(&token(&s, 1, name, 60)).await.unwrap();
            assert!(client.call(&StatusRequest {}).await.is_err(), "the list promotes no user");
            let principal = format!("User:{name}");
            s.change(&flumen_wire::node::SetSuperUserRequest { principal, is_super_user: true }).await;
            assert_eq!(matches!(client.try_call(&StatusRequest {}).await, Some(Ok(_))), is_listed);
        }
    });
}

#[test]
fn a_bad_token_gets_a_status_and_then_the_cause() {
    run(5, with_oauth(), |s| async move {
        let kafka = s.kafka_anonymous(1).await;
        let expired = token(&s, 1, "app", -60);
        handshake(&kafka, 1, "OAUTHBEARER").await;
        let status = authenticate(&kafka, 2, ClientExchange::start(&expired, [0; 24]).1).await;
        assert_eq!((status.error_code, &status.auth_bytes[..]), (0, &br#"{"status":"invalid_token"}"#[..]));
        // A valid token in place of the acknowledgement does not help.
        let refusal =
            authenticate(&kafka, 2, ClientExchange::start(&token(&s, 1, "app", 60), [0; 24]).1).await;
        assert!(refusal.error_code == 58 && refusal.error_message.unwrap().contains("expired"));
        assert!(
            s.native_anonymous(1, 0).await.login(&expired).await.unwrap_err().message.contains("expired")
        );
        assert!(!login_with_bare_messages(&s.kafka_anonymous(1).await, &expired).await);
    });
}

#[test]
fn a_token_of_a_new_key_waits_for_the_refresh_and_a_node_without_keys_lets_clients_retry() {
    let login = || {
        let verifier = OAuthVerifier::new(TestIssuer::ISSUER, TestIssuer::AUDIENCE, "sub");
        LoginConfig { oauth: Some(Arc::new(verifier)), ..LoginConfig::default() }
    };
    run(6, Setup { login, ..with_default_deadline() }, |s| async move {
        let verifier = s.security(1).login.oauth.clone().unwrap();
        let login = async |key| {
            s.kafka_anonymous(1).await.login(&token(&s, key, "app", 60)).await.map_err(|error| error.code)
        };
        assert_eq!(login(1).await, Err(Code::Closed));
        for (key, published) in [(1, 1), (2, 2), (1, 2)] {
            verifier.take_refresh_request();
            let refresh = async {
                s.backend.sleep(Duration::from_secs(1)).await;
                assert!(verifier.take_refresh_request());
                verifier.begin_refresh();
                verifier.finish_refresh(Some(TestIssuer::new(published).keys()));
            };
            assert_eq!(
                join2(login(key), refresh).await.0.err(),
                (key != published).then_some(Code::AuthenticationFailed)
            );
        }
        assert_eq!(login(3).await, Err(Code::Closed), "without a refresh, the key may be new");
    });
}

#[test]
fn a_tokens_groups_allow_and_deny_until_a_reauthentication_changes_them() {
    use flumen_kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
    use flumen_model::security::{Acl, Permission};
    let login = || LoginConfig {
        oauth: Some(Arc::new(TestIssuer::new(1).verifier().with_groups_claim("g"))),
        ..LoginConfig::default()
    };
    run(21, Setup { login, ..with_default_deadline() }, |s| async move {
        let partition = s.create_topic("t", 1).await[0];
        s.create_topic("hidden", 1).await;
        let all = |group, kind| Acl::allow(group, Operation::All, kind, "t");
        let deny = Acl { permission: Permission::Deny, ..all("Group:left", ResourceType::Topic) };
        s.create_acls(vec![
            all("Group:ops", ResourceType::Topic),
            all("Group:ops", ResourceType::Group),
            deny,
        ])
        .await;
        let member_of = |groups: &[&str]| {
            let claims = format!(
                r#"{{"iss":"{}","aud":"flumen","sub":"ann","exp":9e9,"g":{groups:?}}}"#,
                TestIssuer::ISSUER
            );
            Credentials::bearer(TestIssuer::new(1).sign(r#"{"alg":"EdDSA"}"#, &claims))
        };
        let native = s.native_anonymous(1, 0).await;
        for (groups, may_write) in
            [(&["a", "ops"][..], true), (&["ops", "left"], false), (&["ops"], true), (&["admin"], false)]
        {
            native.login(&member_of(groups)).await.unwrap();
            assert_eq!(native.produce(partition, &["record"]).await.is_ok(), may_write, "{groups:?}");
        }
        // The coordinator matches a pattern with the rights of the groups.
        let kafka = s.kafka_anonymous(1).await;
        kafka.login(&member_of(&["a", "ops"])).await.unwrap();
        let join = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(name("t").0.into())
            .with_member_id("m".into())
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_regex(Some(".*".into()))
            .with_topic_partitions(Some(Vec::new()));
        let assigned = async || {
            let response: ConsumerGroupHeartbeatResponse =
                kafka.call(Api::ConsumerGroupHeartbeat, &join).await;
            Some(response.assignment?.topic_partitions.len()).filter(|topics| *topics > 0)
        };
        assert_eq!(s.wait("an assignment", assigned).await, 1);
    });
}

#[test]
fn a_session_outlasts_the_pauses_of_its_quota_but_not_for_ever() {
    use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};
    run(22, with_lifetime(), |s| async move {
        let partition = s.create_topic("t", 1).await[0];
        s.set_quota(
            QuotaEntity { user: Some(QuotaName::Default), client_id: None },
            QuotaKind::Produce,
            Some(100),
        )
        .await;
        let client = s.native(1, 0, ADMIN).await;
        let value = "x".repeat(1_500);
        client.produce(partition, &[&value]).await.unwrap();
        client.login(&credentials_of(ADMIN)).await.unwrap();
        let began = s.backend.now();
        let mut served = 0;
        while served < 100 && client.produce(partition, &[&value]).await.is_ok() {
            served += 1;
        }
        assert!((600..630).contains(&s.backend.now().since(began).as_secs()), "{served}");
    });
}
