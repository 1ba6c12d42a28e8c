//! Tests of users with narrow rights.

use super::admin::{run_as, words};
use crate::common::assert_output;
use crate::common::security::SecuredNode;

#[test]
fn read_and_consume_allow_only_the_named_groups() {
    let SecuredNode { node, files } = &SecuredNode::start();
    node.ok(&words("topic create jobs --queue"));
    node.produce(&["jobs"], "work\n");
    node.ok(&words("user add auditor --read jobs --group audit"));
    let run = |line| run_as(node, &files.client("auditor"), line);
    assert_output(&run("consume jobs --group audit --from start --count 1"), 0, "work");
    assert_output(&run("queue consume jobs --count 1"), 77, "Read on group jobs");
    assert!(!node.ok(&words("acl add --user a --read jobs")).to_lowercase().contains("group"));
    assert_output(&node.run(&words("user add b --consume jobs")), 64, "--group");
    node.ok(&words("user add b --consume jobs --group audit"));
    assert_output(
        &run_as(node, &files.client("b"), "queue consume jobs --count 1"),
        77,
        "Read on group jobs",
    );
}

#[test]
fn if_not_exists_keeps_a_users_password_and_rights() {
    let SecuredNode { node, files } = &SecuredNode::start();
    assert_eq!(node.json(&words("user add app --if-not-exists"))["created"], true);
    assert_eq!(node.json(&words("user add app --if-not-exists --super"))["created"], false);
    assert_output(&run_as(node, &files.client("app"), "user list"), 77, "not authorized");
}

#[test]
fn altering_a_topic_needs_no_right_to_describe_it() {
    let SecuredNode { node, files } = &SecuredNode::start();
    node.ok(&words("topic create t"));
    node.produce(&["t"], "record\n");
    node.ok(&words("user add ops"));
    node.ok(&words("acl add --user ops --topic t --operation AlterConfigs"));
    let alter = |options| run_as(node, &files.client("ops"), &format!("topic alter t {options}"));
    assert_output(&alter("--set retention.ms=-1"), 0, "retention.ms: unknown -> -1");
    assert_output(&alter("--set retention.ms="), 64, "--unset retention.ms");
    assert_output(&alter("--set segment.ms="), 0, "changed");
    assert_output(&alter("--unset retention.ms --dry-run"), 0, "needs Describe on the topic");

    node.ok(&words("acl add --user ops --topic t --operation Describe"));
    assert_output(&alter("--set retention.ms="), 64, "--unset retention.ms");
    assert_output(&alter("--set retention.bytes="), 0, "changed");
    assert_output(&alter("--unset retention.ms --dry-run"), 0, "the node's default is unknown");
    assert_output(&alter("--unset retention.ms"), 0, "-1 (forever) -> 604800000");
}
