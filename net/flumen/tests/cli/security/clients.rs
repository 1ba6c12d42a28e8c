//! Tests of `--credentials`: the client subcommands against nodes that enforce security.

use crate::common::security::{SecuredCluster, SecuredNode, SecurityFiles};
use crate::common::{FLUMEN, feed, node, output_text, until};
use flumen_client::blocking::RawConnection;
use flumen_client::{Security, Settings};
use flumen_model::security::{Acl, Operation, PatternType, Permission, ResourceType, ScramMechanism};
use flumen_wire::node::{AlterUserRequest, CreateAclsRequest, DeleteUserRequest};
use std::assert_matches;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

const PASSWORD: &str = "correct horse, battery=staple";

fn admin(secured: &SecuredNode) -> RawConnection {
    let security = Security::from_file(secured.files.admin()).unwrap();
    RawConnection::connect_secure(&secured.node.addr.to_string(), None, &Settings::default(), &security)
        .unwrap()
}

/// Creates the user `app` with these rights.
fn add_user(secured: &SecuredNode, rights: &[(Operation, ResourceType, &str)]) {
    let credential =
        |mechanism| flumen_sasl::credential_from_password(mechanism, PASSWORD.as_bytes(), &[7; 16], 4096);
    let credentials = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(credential).into();
    let acl = |&(operation, resource_type, name): &(Operation, ResourceType, &str)| Acl {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:app".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    };
    let mut admin = admin(secured);
    admin.call(&AlterUserRequest { name: "app".to_owned(), credentials, must_be_new: true }).unwrap();
    admin.call(&CreateAclsRequest { acls: rights.iter().map(acl).collect() }).unwrap();
}

/// Writes client settings for `app`, as a user would by hand.
fn profile(secured: &SecuredNode, mechanism: &str, password: &str) -> PathBuf {
    let file = secured.files.dir().join("app.toml");
    let servers = secured.node.addr;
    let login = format!("username = 'app'\npassword_file = 'app.password'\nmechanism = '{mechanism}'");
    std::fs::write(&file, format!("servers = '{servers}'\n{login}\n")).unwrap();
    std::fs::write(file.with_extension("password"), format!("{password}\r\n")).unwrap();
    file
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, text: &str) {
    let printed = output_text(output);
    assert!(output.status.code() == Some(code) && printed.contains(text), "{}: {printed}", output.status);
}

#[test]
fn every_client_subcommand_logs_in() {
    let secured = SecuredNode::start();
    let node = &secured.node;
    node.ok(&["topic", "create", "orders", "--partitions", "1"]);
    node.produce(&["orders"], "one\ntwo\nthree\n");
    assert_eq!(
        node.ok(&["consume", "orders", "--subscription", "s", "--from", "start", "--count", "1"]),
        "one\n"
    );
    assert_eq!(node.ok(&["consume", "orders", "--group", "s", "--count", "1"]), "two\n");
    node.ok(&["topic", "alter", "orders", "--partitions", "2"]);
    assert_eq!(node.json(&["topic", "describe", "orders"])["partitions"].as_array().unwrap().len(), 2);
    assert!(node.ok(&["group", "describe", "s"]).contains("orders"));
    assert!(node.groups().iter().any(|group| group == "s"));
    node.ok(&["status"]);

    node.ok(&["topic", "create", "jobs", "--queue"]);
    node.produce(&["jobs"], "job\n");
    node.ok(&["queue", "consume", "jobs", "--count", "1", "--exec", "exit 100"]);
    until("the dead-letter record is written", || {
        node.ok(&["queue", "dead-letters", "jobs"]).contains("job")
    });
    node.ok(&["queue", "redrive", "jobs"]);
    assert_eq!(node.ok(&["queue", "consume", "jobs", "--count", "1"]), "job\n");
    node.ok(&["queue", "stats"]);
    node.ok(&["queue", "purge", "jobs"]);

    node.ok(&["backup", secured.scratch().join("backup").to_str().unwrap()]);
    node.ok(&["topic", "delete", "orders"]);
    assert!(!node.ok(&["topic", "list"]).contains("orders"));
}

#[test]
fn the_benchmark_logs_in_at_a_running_node_and_writes_to_no_existing_topic() {
    let secured = SecuredNode::start();
    let options = ["--only", "batches", "--rounds", "1", "--seconds", "0.02", "--journal-mib", "64"];
    let bench = [&["bench", "load", "--dir", secured.scratch().to_str().unwrap()], &options[..]].concat();
    let report = secured.node.ok(&bench);
    assert!(report.contains("singles") && report.contains("batches"), "{report}");
    assert!(!secured.node.run_as(None, &bench).status.success());
    let again = secured.node.run(&bench);
    assert!(
        !again.status.success() && output_text(&again).contains("flumen topic delete bench-"),
        "{}",
        output_text(&again)
    );
}

#[test]
fn the_cluster_subcommands_log_in_at_every_node() {
    let secured = SecuredCluster::start(&[]);
    let node = secured.cluster.node(1);
    node.ok(&["topic", "create", "orders", "--partitions", "3"]);
    node.produce(&["orders", "--key-separator", ":"], "a:1\nb:2\nc:3\nd:4\n");
    assert_eq!(
        secured.cluster.node(2).ok(&["consume", "orders", "--from", "start", "--count", "4"]).len(),
        8
    );
    until("the cluster is healthy", || node.run(&["cluster", "check"]).status.success());
    let nodes = node.json(&["cluster", "status"])["nodes"].clone();
    assert!(nodes.as_array().unwrap().iter().all(|node| node["leads"].is_u64()), "{nodes}");
    node.ok(&["cluster", "balance", "--no-wait"]);
    let recover = ["cluster", "recover", "--lost", "3"];
    assert!(!matches!(node.run(&recover).status.code(), Some(77 | 78)));
    assert_matches!(node.run_as(None, &recover).status.code(), Some(77 | 78));
}

#[test]
fn an_application_needs_only_rights_on_its_topic_and_group() {
    let secured = SecuredNode::start();
    let node = &secured.node;
    for topic in ["orders", "secrets"] {
        node.ok(&["topic", "create", topic, "--partitions", "1"]);
    }
    let topic = ResourceType::Topic;
    let group = ResourceType::Group;
    add_user(
        &secured,
        &[
            (Operation::Write, topic, "orders"),
            (Operation::Read, topic, "orders"),
            (Operation::Read, group, "billing"),
        ],
    );
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        let mut produce = Command::new(FLUMEN);
        produce.args(["produce", "orders"]).env("FLUMEN_CREDENTIALS", profile(&secured, mechanism, PASSWORD));
        let output = feed(produce, b"x\n");
        assert!(output.status.success(), "{mechanism}: {}", output_text(&output));
    }
    let app = profile(&secured, "SCRAM-SHA-256", PASSWORD);
    let run = |args: &[&str]| node.run_as(Some(&app), args);
    let consumed = run(&["consume", "orders", "--group", "billing", "--from", "start", "--count", "3"]);
    assert!(consumed.status.success() && consumed.stdout == b"x\nx\nx\n", "{}", output_text(&consumed));
    assert!(!output_text(&run(&["topic", "list"])).contains("secrets"));
    assert_fails(&run(&["consume", "secrets"]), 77, "secrets");
    assert_fails(&run(&["produce", "absent"]), 77, "absent");
    assert_fails(&run(&["consume", "orders", "--group", "other"]), 77, "Read on group other");
    assert_fails(&run(&["topic", "delete", "orders"]), 77, "Delete");
    assert_fails(&run(&["status"]), 77, "cluster");
}

#[test]
fn a_running_consumer_exits_when_its_user_is_deleted() {
    let secured = SecuredNode::start();
    secured.node.ok(&["topic", "create", "orders"]);
    secured.node.produce(&["orders"], "x\n");
    add_user(&secured, &[(Operation::Read, ResourceType::Topic, "orders")]);
    let app = profile(&secured, "SCRAM-SHA-256", PASSWORD);
    let mut command = secured.node.command_as(Some(&app), &["consume", "orders", "--from", "start"]);
    let mut consumer =
        crate::common::ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    std::io::Read::read_exact(consumer.0.stdout.as_mut().unwrap(), &mut [0; 2]).unwrap();
    admin(&secured).call(&DeleteUserRequest { name: "app".to_owned() }).unwrap();
    until("the consumer exits", || consumer.0.try_wait().unwrap().is_some());
    assert_eq!(consumer.0.wait().unwrap().code(), Some(77));
}

#[test]
fn each_failure_to_connect_names_its_remedy() {
    let secured = SecuredNode::start();
    let list = |credentials| secured.node.run_as(credentials, &["topic", "list"]);
    let anonymous = list(None);
    assert!(!anonymous.status.success() && output_text(&anonymous).contains("--credentials FOLDER"));

    let wrong = profile(&secured, "PLAIN", "hunter2");
    let other_cluster = SecurityFiles::init();
    let refused = list(Some(&wrong));
    assert_fails(&refused, 77, "password");
    assert!(!output_text(&refused).contains("hunter2"));
    let other_admin = other_cluster.admin();
    let node_folder = secured.files.node();
    assert_fails(&list(Some(&other_admin)), 78, "CA");
    assert_fails(&list(Some(&node_folder)), 64, "client.toml");

    let (_directory, plain) = node();
    assert_fails(&plain.run_as(Some(&secured.files.admin()), &["status"]), 78, "--security");
}
