//! Tests of pattern subscriptions under ACLs: a member is assigned only topics that it may describe.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use crate::security::SecurityChange;
use crate::security::tests::init;
use flumen_model::security::{Acl, AclFilter, Operation, ResourceType, SecurityMode};
use std::net::IpAddr;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A client that subscribes to all topics by pattern, and does what the coordinator says.
struct Consumer {
    id: &'static str,
    client: Option<(&'static str, IpAddr)>,
    epoch: i32,
    owned: Assigned,
}

impl Consumer {
    fn new(id: &'static str, principal: &'static str, host: u8) -> Consumer {
        Consumer { id, client: Some((principal, [10, 0, 0, host].into())), epoch: 0, owned: Vec::new() }
    }

    fn heartbeat(&mut self, node: &mut Node) {
        node.client = self.client;
        let response = node.durable(match self.epoch {
            0 => ConsumerHeartbeat { topics: None, pattern: Some(".*".into()), ..join_of(self.id) },
            epoch => ConsumerHeartbeat { owned: Some(self.owned.clone()), ..heartbeat_of(self.id, epoch) },
        });
        self.epoch = response.epoch;
        self.owned = response.assigned.unwrap_or_else(|| self.owned.clone());
    }

    /// The names of the topics that it owns, concatenated.
    fn topics(&self, topics: &Topics) -> String {
        NAMES.into_iter().filter(|name| self.owned.iter().any(|(id, _)| *id == topics.id(name))).collect()
    }
}

fn converge(node: &mut Node, consumers: &mut [Consumer]) {
    for _ in 0..4 {
        node.pass(1_000);
        consumers.iter_mut().for_each(|consumer| consumer.heartbeat(node));
    }
}

fn read(principal: &str, topic: &str) -> Acl {
    Acl::allow(principal, Operation::Read, ResourceType::Topic, topic)
}

fn enforcing(acls: &[Acl]) -> (Node, Topics) {
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &NAMES.map(|name| (name, 2)));
    topics.change_security(&mut node, init("admin", 1));
    topics.change_security(&mut node, SecurityChange::CreateAcls(acls.to_vec()));
    (node, topics)
}

#[test]
fn members_with_the_same_pattern_get_only_the_topics_of_their_own_principal() {
    let (mut node, topics) = enforcing(&[read("User:x", "a"), read("User:y", "b")]);
    let mut consumers = [Consumer::new("1", "User:x", 1), Consumer::new("2", "User:y", 1)];
    converge(&mut node, &mut consumers);
    assert_eq!(consumers.each_ref().map(|consumer| consumer.topics(&topics)), ["a", "b"]);
}

#[test]
fn grants_and_revocations_change_the_assignment_without_a_topic_change() {
    let (mut node, mut topics) = enforcing(&[read("User:x", "a")]);
    let mut consumers = [Consumer::new("1", "User:x", 1)];
    let revoke = AclFilter { resource_name: Some("a".into()), ..AclFilter::default() };
    let from_host = |host: &str, topic| Acl { host: host.into(), ..read("User:x", topic) };
    for (change, expected) in [
        (SecurityChange::CreateAcls(Vec::new()), "a"),
        (SecurityChange::CreateAcls(vec![from_host("10.0.0.1", "b"), from_host("10.0.0.2", "c")]), "ab"),
        (SecurityChange::DeleteAcls(revoke), "b"),
        (SecurityChange::SetMode(SecurityMode::Observe), "abc"),
        (SecurityChange::SetMode(SecurityMode::Enforce), "b"),
    ] {
        topics.change_security(&mut node, change);
        converge(&mut node, &mut consumers);
        assert_eq!(consumers[0].topics(&topics), expected);
    }
}

#[test]
fn a_new_coordinator_knows_the_rights_of_members_that_have_not_reported_yet() {
    let from_host = Acl { host: "10.0.0.1".into(), ..read("User:x", "a") };
    let (mut node, topics) = enforcing(&[from_host, read("User:y", "b")]);
    let mut consumers = [Consumer::new("1", "User:x", 1)];
    converge(&mut node, &mut consumers);
    node.restart(settings());
    let mut second = Consumer::new("2", "User:y", 2);
    second.heartbeat(&mut node);
    let members = node.consumers().members;
    assert_eq!(
        (&members[0].target, members[0].pattern.as_deref()),
        (&topics.places("a", &[0, 1]), Some(".*"))
    );
    assert_eq!(second.topics(&topics), "b");
}

#[test]
fn a_member_that_reconnects_as_another_principal_loses_its_topics() {
    let (mut node, topics) = enforcing(&[read("User:x", "a"), read("User:y", "b")]);
    let mut consumers = [Consumer::new("1", "User:x", 1)];
    for (client, expected) in
        [(consumers[0].client, "a"), (Consumer::new("", "User:y", 1).client, "b"), (None, "")]
    {
        consumers[0].client = client;
        converge(&mut node, &mut consumers);
        assert_eq!(consumers[0].topics(&topics), expected);
    }
}

#[test]
fn an_address_that_no_acl_names_causes_no_rebalance_when_it_changes() {
    let (mut node, _) = enforcing(&[read("User:x", "*")]);
    let mut consumers = [Consumer::new("1", "User:x", 1)];
    converge(&mut node, &mut consumers);
    let epoch = consumers[0].epoch;
    consumers[0].client = Consumer::new("", "User:x", 2).client;
    converge(&mut node, &mut consumers);
    assert_eq!(consumers[0].epoch, epoch);
}
