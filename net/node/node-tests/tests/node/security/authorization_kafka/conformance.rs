//! Runs the same cases against a simulated node and, for `net/kafka-server/clients/compare-acls`, against
//! Kafka.

use super::cases::{APP, Case, Ids, cases, denying, trials, validations};
use super::probe::{Exchange, Probe, call, probe};
use super::requests::{commit, create_acls, create_topic, delete_acls, describe_acls};
use crate::common::kafka::text;
use crate::security::fixture::{ADMIN, on_node};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::examples::{example, frame};
use flumen_kafka::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use flumen_kafka::{APIS, Api, Header, Rule};
use flumen_model::TopicId;
use flumen_model::security::{Acl, Operation, ResourceType};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::task::{Context, Waker};
use std::time::Duration;

/// The errors of a coordinator that is still starting.
const STARTING: [i32; 3] = [14, 15, 16];
const ATTEMPTS_MAX: usize = 3000;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A broker under test. `sleep` waits for [`RETRY_INTERVAL`] on the broker's clock.
struct Run<C, S> {
    admin: C,
    app: C,
    sleep: S,
    differences: Vec<String>,
}

impl<C: Exchange, S: AsyncFn()> Run<C, S> {
    async fn assert_conforms(mut self) {
        let mut ids = Vec::new();
        for topic in ["orders", "old1", "old2", "old3"] {
            ids.push(TopicId(call(&self.admin, 7, &create_topic(topic, 2)).await.topics[0].topic_id));
        }
        let find = flumen_kafka::messages::FindCoordinatorRequest::default().with_key(text("billing"));
        for setup in [probe(3, find), probe(9, commit("billing", "orders"))] {
            assert_eq!(self.outcome(&self.admin, &setup).await, [0; 0]);
        }
        let ids = Ids { orders: ids[0], old3: ids[3] };
        for case in cases(&ids) {
            self.try_case(&case).await;
        }
        for (number, (acls, probe, expected)) in trials(&ids).into_iter().chain(validations()).enumerate() {
            self.try_with(&format!("trial {number}"), &acls, &probe, expected).await;
        }
        assert!(self.differences.is_empty(), "{}", self.differences.join("\n"));
    }

    /// The request is allowed last, since it may delete what it names.
    async fn try_case(&mut self, Case { rights, probe, allowed, denied }: &Case) {
        let refusal = |right: &Acl| {
            denied.unwrap_or(match right.resource_type {
                ResourceType::Topic => 29,
                ResourceType::Group => 30,
                ResourceType::TransactionalId => 53,
                _ => 31,
            })
        };
        if let [first, _, ..] = &rights[..] {
            self.try_with("no rights", &[], probe, refusal(first)).await;
        }
        for right in rights {
            let others: Vec<Acl> = rights.iter().filter(|other| *other != right).cloned().collect();
            self.try_with("a missing right", &others, probe, refusal(right)).await;
            let all = rights.iter().map(|right| Acl { operation: Operation::All, ..right.clone() });
            let mut acls: Vec<Acl> = all.chain([denying(right.clone())]).collect();
            // This API takes either of two rights.
            if probe.header.api == Api::WriteTxnMarkers {
                acls.push(denying(Acl { operation: Operation::ClusterAction, ..right.clone() }));
            }
            self.try_with("a deny", &acls, probe, refusal(right)).await;
        }
        self.try_with("the needed rights", rights, probe, *allowed).await;
    }

    async fn try_with(&mut self, what: &str, acls: &[Acl], probe: &Probe, expected: i32) {
        self.set_acls(acls).await;
        let outcome = self.outcome(&self.app, probe).await;
        if outcome != Vec::from_iter(Some(expected).filter(|expected| *expected != 0)) {
            let Header { api, version, .. } = probe.header;
            let acls =
                acls.iter().map(|acl| format!("{} {} {}", acl.permission, acl.operation, acl.resource_name));
            let acls: Vec<_> = acls.collect();
            self.differences
                .push(format!("{api:?} v{version}, {what} {acls:?}: {outcome:?}, not {expected}"));
        }
    }

    async fn outcome(&self, connection: &C, probe: &Probe) -> Vec<i32> {
        for _ in 0..ATTEMPTS_MAX {
            let outcome = probe.outcome(connection).await;
            if !outcome.iter().any(|code| STARTING.contains(code)) {
                return outcome;
            }
            (self.sleep)().await;
        }
        panic!("no coordinator serves {:?}", probe.header);
    }

    /// Replaces the ACLs of the user `app`.
    async fn set_acls(&self, acls: &[Acl]) {
        call(&self.admin, 3, &delete_acls(APP)).await;
        self.wait_for_acls(0).await;
        if !acls.is_empty() {
            call(&self.admin, 3, &create_acls(acls)).await;
            self.wait_for_acls(acls.len()).await;
        }
        // The user's connection may be on another core.
        (self.sleep)().await;
    }

    async fn wait_for_acls(&self, count: usize) {
        for _ in 0..ATTEMPTS_MAX {
            let resources = call(&self.admin, 3, &describe_acls(APP)).await.resources;
            if resources.iter().map(|resource| resource.acls.len()).sum::<usize>() == count {
                return;
            }
            (self.sleep)().await;
        }
        panic!("the broker does not list {count} ACLs");
    }
}

#[test]
fn every_api_has_a_case_whose_rights_are_those_of_its_rule() {
    let id = TopicId(uuid::Uuid::nil());
    let cases = cases(&Ids { orders: id, old3: id });
    // Every connection of these tests logs in without a right.
    for row in APIS.iter().filter(|row| ![Api::SaslHandshake, Api::SaslAuthenticate].contains(&row.api)) {
        assert!(cases.iter().any(|case| case.probe.header.api == row.api), "{} has no case", row.name);
    }
    for Case { rights, probe, .. } in cases {
        let api = probe.header.api;
        let rule = probe.header.api.rule();
        assert_eq!(rights.is_empty(), rule == Rule::Open, "{api:?}");
        for right in rights {
            let operation = match right.resource_type {
                ResourceType::Topic => rule.on_topic(),
                ResourceType::Group => rule.on_group(),
                ResourceType::TransactionalId => Some(api.on_transactional_id()),
                _ => rule.on_cluster(),
            };
            assert_eq!(operation, Some(right.operation), "{api:?}");
        }
    }
}

#[test]
fn flumen_gives_the_expected_outcomes() {
    on_node(1, |nodes| async move {
        nodes.add_user("app").await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        let sleep = async || nodes.backend.sleep(RETRY_INTERVAL).await;
        Run { admin, app, sleep, differences: Vec::new() }.assert_conforms().await;
    });
}

/// A response cannot be encoded if it sets an error field that its version lacks.
#[test]
fn a_denial_can_be_sent_in_every_version() {
    on_node(2, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("orders", 1).await;
        let client = nodes.kafka(1, "app").await;
        for row in APIS.iter().filter(|row| row.api.rule() != Rule::Open) {
            for version in row.versions.clone() {
                let header = Header { api: row.api, version, correlation: 1 };
                client.send(frame(header, &example(header))).await;
                assert!(client.response().await.is_some(), "{header:?} closed the connection");
            }
        }
    });
}

impl Exchange for TcpStream {
    async fn exchange(&self, frame: Vec<u8>) -> Bytes {
        let mut stream = self;
        let mut length = [0; 4];
        stream.write_all(&frame).unwrap();
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        response.into()
    }
}

#[test]
#[ignore = "needs the Kafka that net/kafka-server/clients/compare-acls starts"]
#[allow(clippy::disallowed_methods, reason = "Kafka does not run on the simulated machine")]
fn kafka_gives_the_expected_outcomes() {
    let address = std::env::var("REFERENCE_KAFKA").expect("the address of Kafka");
    let password = std::env::var("REFERENCE_PASSWORD").expect("the password of its users");
    let log_in = async |user: &str| {
        let stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        call(&stream, 1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).await;
        let login =
            SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into());
        assert_eq!(call(&stream, 2, &login).await.error_code, 0);
        stream
    };
    let run = async {
        let sleep = async || std::thread::sleep(RETRY_INTERVAL);
        let admin = log_in(ADMIN).await;
        let app = log_in("app").await;
        Run { admin, app, sleep, differences: Vec::new() }.assert_conforms().await;
    };
    // Everything in it blocks instead of yielding.
    assert!(std::pin::pin!(run).poll(&mut Context::from_waker(Waker::noop())).is_ready());
}
