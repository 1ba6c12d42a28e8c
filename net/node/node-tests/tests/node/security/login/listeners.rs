//! Tests of a listener's protocol, and of the limit on one address's connections.

use super::*;
use flumen_access::{ListenerPolicy, SecurityProtocol};
use flumen_kafka::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use flumen_model::security::{CLUSTER_NAME, Operation, ResourceType};
use flumen_wire::node::ChangeSettingsRequest;

fn listener(protocol: SecurityProtocol) -> LoginConfig {
    LoginConfig {
        kafka_listeners: vec![ListenerPolicy { protocol, methods: None }],
        ..(Setup::default().login)()
    }
}

#[test]
fn an_anonymous_client_has_its_acls_and_no_deadline_but_never_manages_security() {
    run(1, Setup { login: || listener(SecurityProtocol::Plaintext), ..Setup::default() }, |s| async move {
        s.create_topic("t", 1).await;
        let client = s.kafka_anonymous(1).await;
        for _ in 0..20 {
            assert_eq!(client.topic("t").await.topics[0].error_code, 29);
            s.backend.sleep(CLOSED_WITHIN / 10).await;
        }
        s.allow("ANONYMOUS", Operation::Describe, ResourceType::Topic, "t").await;
        s.allow("ANONYMOUS", Operation::All, ResourceType::Cluster, CLUSTER_NAME).await;
        assert_eq!(client.partitions("t").await, 1);
        let users: DescribeUserScramCredentialsResponse = client
            .call(Api::DescribeUserScramCredentials, &DescribeUserScramCredentialsRequest::default())
            .await;
        assert_eq!(users.error_code, 31);
        assert!(s.native_anonymous(1, 0).await.call(&StatusRequest {}).await.is_err());
    });
}

#[test]
fn a_listener_without_tls_offers_no_mechanism_that_reveals_its_secret() {
    run(
        1,
        Setup { login: || listener(SecurityProtocol::SaslPlaintext), ..Setup::default() },
        |s| async move {
            let response = handshake(&s.kafka_anonymous(1).await, 1, "PLAIN").await;
            assert_eq!(
                (response.error_code, response.mechanisms),
                (33, vec![text("SCRAM-SHA-256"), text("SCRAM-SHA-512")])
            );
            assert!(!is_served(&s.kafka_anonymous(1).await).await);
            assert!(is_served(&s.kafka(1, ADMIN).await).await);
        },
    );
}

#[test]
fn an_address_has_one_limit_for_both_protocols_and_a_lower_one_closes_nothing() {
    run(1, Setup { is_secured: false, ..Setup::default() }, |s| async move {
        let native = s.native_anonymous(1, 0).await;
        let set = async |key: &str, value: &str| {
            let set = vec![(key.to_owned(), value.to_owned())];
            native.call_node(&ChangeSettingsRequest { node: None, set, unset: Vec::new() }).await.map(drop)
        };
        let (first, second) = (s.kafka_anonymous(1).await, s.kafka_anonymous(1).await);
        assert!(is_served(&first).await && is_served(&second).await);
        assert_eq!(set("max.connections.per.ip", "0").await.unwrap_err().code, Code::InvalidSetting);
        set("max.connections.per.ip", "2").await.unwrap();
        for open in [first, second] {
            assert!(!is_served(&s.kafka_anonymous(1).await).await && is_served(&open).await);
            drop(open);
            s.backend.sleep(Duration::from_secs(1)).await;
        }
        assert!(is_served(&s.kafka_anonymous(1).await).await);
    });
}
