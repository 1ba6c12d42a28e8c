//! Tests of what the ACL, quota and user APIs store and list, and of the inputs that only Flumen rejects.

use super::probe::{call, probe};
use super::requests::*;
use crate::common::kafka::{KafkaClient, text};
use crate::security::fixture::{ADMIN, Setup, acl, credentials_of, on_cluster, on_node, run};
use flumen_kafka::messages::{
    ApiVersionsRequest, DescribeAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use flumen_model::security::Operation::{Read, Write};
use flumen_model::security::ResourceType::Topic;
use flumen_model::security::{Acl, PatternType, ScramMechanism};
use flumen_sasl::Credentials;

/// `PBKDF2-HMAC-SHA-256("password", "salt", 4096)`, a published test vector.
const SALTED_PASSWORD: &[u8] = b"\xc5\xe4\x78\xd5\x92\x88\xc8\x41\xaa\x53\x0d\xb6\x84\x5c\x4c\x8d\
    \x96\x28\x93\xa0\x01\xce\x4e\x11\xa4\x96\x38\x73\xaa\x98\x13\x4a";

/// The name and pattern type of each resource, with the number of its ACLs.
async fn listed(client: &KafkaClient, request: DescribeAclsRequest) -> String {
    let resources = call(client, 3, &request).await.resources.into_iter();
    let resources =
        resources.map(|one| format!("{}/{}:{}", &*one.resource_name, one.pattern_type, one.acls.len()));
    resources.collect::<Vec<_>>().join(" ")
}

#[test]
fn acls_are_listed_by_resource_and_deleted_by_exact_filters() {
    on_cluster(1, |nodes| async move {
        let admin = nodes.kafka(2, ADMIN).await;
        let read = |name| acl("app", Read, Topic, name);
        let prefix = Acl { pattern_type: PatternType::Prefixed, ..read("ord") };
        let mut create = create_acls(&[
            read("orders"),
            read(""),
            acl("app", Write, Topic, "orders"),
            read("*"),
            prefix,
            read("any"),
        ]);
        create.creations[5].resource_pattern_type = 2;
        let results = call(&admin, 3, &create).await.results;
        assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [0, 42, 0, 0, 0, 42]);
        let named = |name, pattern| {
            describe_acls("User:app")
                .with_resource_name_filter(Some(text(name)))
                .with_pattern_type_filter(pattern)
        };
        assert_eq!(listed(&admin, named("orders", 2)).await, "*/3:1 ord/4:1 orders/3:2");
        assert_eq!(listed(&admin, named("orders", 1)).await, "orders/3:2");
        assert_eq!(listed(&admin, named("ord", 3)).await, "");
        assert_eq!(probe(3, named("orders", 0)).outcome(&admin).await, [42]);

        // In a filter, `*` is the name of the wildcard ACL and selects nothing else.
        let mut delete = delete_acls("User:app");
        delete.filters = vec![
            delete.filters[0].clone().with_resource_name_filter(Some(text("*"))),
            delete.filters[0].clone().with_operation(0),
        ];
        let results = call(&admin, 3, &delete).await.filter_results;
        assert_eq!(
            results.iter().map(|one| (one.error_code, one.matching_acls.len())).collect::<Vec<_>>(),
            [(0, 1), (42, 0)]
        );
        assert_eq!(listed(&admin, describe_acls("User:app")).await, "ord/4:1 orders/3:2");
    });
}

#[test]
fn a_repeated_acl_is_stored_once_and_keeps_its_pattern_type_in_every_version() {
    on_node(7, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("orders", 1).await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        let prefix = Acl { pattern_type: PatternType::Prefixed, ..acl("app", Write, Topic, "o") };
        for version in 1..=3 {
            let create = probe(version, create_acls(&[prefix.clone(), prefix.clone()]));
            assert_eq!([create.outcome(&admin).await, create.outcome(&admin).await], [[0; 0]; 2]);
            assert_eq!(listed(&admin, describe_acls("User:app")).await, "o/4:1");
            assert_eq!(probe(12, produce("orders")).outcome(&app).await, [0; 0]);

            // Two filters that select the same ACL.
            let mut delete = delete_acls("User:app");
            delete.filters.push(delete.filters[0].clone());
            let results = call(&admin, version, &delete).await.filter_results;
            assert!(results.iter().all(|result| result.error_code == 0), "{results:?}");
            assert_eq!(results[0].matching_acls[0].pattern_type, 4);
            assert_eq!(probe(12, produce("orders")).outcome(&app).await, [29]);
        }
    });
}

#[test]
fn principals_and_hosts_of_acls_are_taken_literally() {
    on_node(8, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("orders", 1).await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        let write = |principal| Acl::allow(principal, Write, Topic, "orders");
        let others = ["Group:app", "user:app", "User:App", "User:a*", "Group:*"].map(write);
        assert_eq!(probe(3, create_acls(&others)).outcome(&admin).await, [0; 0]);
        assert_eq!(listed(&admin, describe_acls("Group:app")).await, "orders/3:1");
        assert_eq!(probe(12, produce("orders")).outcome(&app).await, [29]);

        // A filter with a wildcard principal or host does not delete the narrower ACL.
        let own = Acl { host: nodes.cluster.outside().ip().to_string(), ..write("User:app") };
        call(&admin, 3, &create_acls(&[own])).await;
        let mut delete = delete_acls("User:*");
        delete.filters.push(delete_acls("User:app").filters.remove(0).with_host_filter(Some(text("*"))));
        let results = call(&admin, 3, &delete).await.filter_results;
        assert!(results.iter().all(|one| one.error_code == 0 && one.matching_acls.is_empty()), "{results:?}");
        assert_eq!(probe(12, produce("orders")).outcome(&app).await, [0; 0]);
    });
}

#[test]
fn quotas_are_selected_by_exact_default_and_any_names() {
    on_node(2, |nodes| async move {
        let admin = nodes.kafka(1, ADMIN).await;
        let app = ("user", Some("app"));
        let default = ("user", None);
        let client = ("client-id", Some("etl"));
        let entities: [&[_]; 4] = [&[app], &[default], &[client, app], &[client]];
        for (rate, entity) in (1..).zip(entities) {
            let request = alter_quota(entity, "producer_byte_rate", Some(f64::from(rate)));
            assert_eq!(probe(1, request).outcome(&admin).await, [0; 0]);
        }
        call(&admin, 1, &alter_quota(&[app], "producer_byte_rate", Some(9.0)).with_validate_only(true)).await;
        let rates = async |components: &[_], is_strict| {
            let entries = call(&admin, 1, &describe_quotas(components).with_strict(is_strict)).await.entries;
            let mut rates: Vec<_> =
                entries.unwrap().iter().map(|entry| entry.values[0].value as u8).collect();
            rates.sort_unstable();
            rates
        };
        assert_eq!(rates(&[], false).await, [1, 2, 3, 4]);
        assert_eq!(rates(&[("user", 0, Some("app"))], false).await, [1, 3]);
        assert_eq!(rates(&[("user", 0, Some("app"))], true).await, [1]);
        assert_eq!(rates(&[("user", 1, None)], false).await, [2]);
        assert_eq!(rates(&[("user", 2, None)], true).await, [1, 2]);
        assert_eq!(rates(&[("user", 2, None), ("client-id", 2, None)], true).await, [3]);
        assert_eq!(rates(&[("ip", 2, None)], false).await, [0; 0]);
        call(&admin, 1, &alter_quota(&[app], "producer_byte_rate", None)).await;
        assert_eq!(rates(&[], false).await, [2, 3, 4]);
    });
}

#[test]
fn quotas_that_would_not_be_enforced_are_refused_by_name() {
    on_node(3, |nodes| async move {
        let admin = nodes.kafka(1, ADMIN).await;
        let refused = [
            ("user", "request_percentage", 50.0, "\"request_percentage\""),
            ("user", "controller_mutation_rate", 50.0, "\"controller_mutation_rate\""),
            ("ip", "connection_creation_rate", 50.0, "\"ip\""),
            ("user", "consumer_byte_rate", f64::NAN, "consumer_byte_rate"),
        ];
        for (entity_type, key, value, named) in refused {
            let entry = call(&admin, 1, &alter_quota(&[(entity_type, None)], key, Some(value)))
                .await
                .entries
                .remove(0);
            assert_eq!(entry.error_code, 42);
            assert!(entry.error_message.as_ref().unwrap().contains(named), "{entry:?}");
        }
    });
}

#[test]
fn a_user_from_a_salted_password_logs_in_until_its_credential_is_deleted() {
    on_node(4, |nodes| async move {
        let admin = nodes.kafka(1, ADMIN).await;
        let mut upsert = upsert_user("app", 1, 4096);
        upsert.upsertions[0].salted_password = SALTED_PASSWORD.into();
        assert_eq!(probe(0, upsert).outcome(&admin).await, [0; 0]);
        let described = call(&admin, 0, &describe_users(&[]).with_users(None)).await.results;
        let users: Vec<_> =
            described.iter().map(|user| (user.user.as_str(), user.credential_infos.len())).collect();
        assert_eq!(users, [(ADMIN, 2), ("app", 1)]);
        assert_eq!(
            (described[1].credential_infos[0].mechanism, described[1].credential_infos[0].iterations),
            (1, 4096)
        );
        let credentials = Credentials::scram(ScramMechanism::Sha256, "app", "password");
        nodes.kafka_anonymous(1).await.login(&credentials).await.unwrap();
        assert_eq!(probe(0, delete_user("app", 1)).outcome(&admin).await, [0; 0]);
        assert_eq!(probe(0, describe_users(&["app"])).outcome(&admin).await, [91]);

        // The last super user keeps a credential.
        assert_eq!(probe(0, delete_user(ADMIN, 2)).outcome(&admin).await, [0; 0]);
        assert_ne!(probe(0, delete_user(ADMIN, 1)).outcome(&admin).await, [0; 0]);
        nodes.kafka_anonymous(1).await.login(&credentials_of(ADMIN)).await.unwrap();
    });
}

async fn broker_setting(client: &KafkaClient, key: &str) -> Option<String> {
    let configs = call(client, 4, &describe_configs(BROKER, "1")).await.results.remove(0).configs;
    configs
        .into_iter()
        .find(|config| config.name.as_str() == key)
        .map(|config| config.value.unwrap().to_string())
}

async fn advertises_user_apis(client: &KafkaClient) -> bool {
    let apis = call(client, 0, &ApiVersionsRequest::default()).await.api_keys;
    apis.iter().any(|api| api.api_key == 51)
}

#[test]
fn broker_settings_describe_the_security() {
    on_node(5, |nodes| async move {
        let admin = nodes.kafka(1, ADMIN).await;
        assert!(advertises_user_apis(&admin).await);
        assert_eq!(broker_setting(&admin, "authorizer.class.name").await.unwrap(), "flumen");
        assert_eq!(
            broker_setting(&admin, "sasl.enabled.mechanisms").await.unwrap(),
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"
        );
        assert!(
            !broker_setting(&admin, "listener.security.protocol.map").await.unwrap().contains("PLAINTEXT")
        );
    });
}

#[test]
fn a_node_without_security_refuses_logins_and_users_and_keeps_the_connection() {
    run(6, Setup { is_secured: false, ..Setup::default() }, |nodes| async move {
        let client = nodes.kafka_anonymous(1).await;
        let refused = [
            (probe(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))), 34),
            (probe(2, SaslAuthenticateRequest::default()), 34),
            (probe(0, upsert_user("app", 1, 4096)), 35),
        ];
        for (probe, code) in refused {
            assert_eq!(probe.outcome(&client).await, [code]);
        }
        assert!(!advertises_user_apis(&client).await);
        let users = call(&client, 0, &describe_users(&[])).await;
        assert_eq!((users.error_code, users.results.len()), (0, 0));
        assert!(broker_setting(&client, "advertised.listeners").await.unwrap().starts_with("PLAINTEXT://"));
        assert_eq!(broker_setting(&client, "authorizer.class.name").await, None);
        let operations = probe(5, describe_group("billing")).reading("authorized_operations");
        assert_eq!(operations.outcome(&client).await, [0b1_0100_1000]);
    });
}
