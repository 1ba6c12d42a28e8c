//! `flumen user`, `acl`, `quota` and the security mode, on real nodes.

use crate::common::security::{SecuredCluster, SecuredNode};
use crate::common::{Node, assert_output, feed, output_text, until};
use flumen_client::Security;
use flumen_client::blocking::RawConnection;
use flumen_wire::PingRequest;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

const USAGE: i32 = 64;
const RETRY: i32 = 75;
const DENIED: i32 = 77;
const CONFIG: i32 = 78;

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a subcommand with a client folder, and one line of input.
pub(super) fn run_as(node: &Node, folder: &Path, line: &str) -> Output {
    feed(node.command_as(Some(folder), &words(line)), b"record\n")
}

fn password(folder: &Path) -> String {
    fs::read_to_string(folder.join("password")).unwrap().trim_end().to_owned()
}

fn names(node: &Node) -> Vec<Value> {
    node.json(&["user", "list"])["users"]
        .as_array()
        .unwrap()
        .iter()
        .map(|user| user["name"].clone())
        .collect()
}

#[test]
fn one_command_gives_a_user_a_login_its_rights_and_its_settings() {
    let SecuredNode { node, files } = &SecuredNode::start();
    for topic in ["billing", "payroll", "jobs-a --queue"] {
        node.ok(&words(&format!("topic create {topic}")));
        node.produce(&words(topic)[..1], "record\n");
    }
    let added = node.run(&words(
        "user add app --produce orders --consume billing --consume jobs-* --group any --group jobs-*",
    ));
    let app = files.client("app");
    assert_output(&added, 0, app.to_str().unwrap());
    assert!(!output_text(&added).contains(&password(&app)));
    for secret in ["password", "java.properties", "librdkafka.properties"] {
        assert_eq!(fs::metadata(app.join(secret)).unwrap().permissions().mode() & 0o777, 0o600, "{secret}");
    }

    // None of these may even try what the user lacks a right for, or observing would list it.
    node.ok(&words("security observe"));
    assert_output(&run_as(node, &app, "topic create orders"), 0, "");
    assert_output(&run_as(node, &app, "produce orders"), 0, "");
    assert_output(&run_as(node, &app, "consume billing --group any --from start --count 1"), 0, "record");
    assert_output(&run_as(node, &app, "queue consume jobs-a --count 1"), 0, "record");
    assert_eq!(node.json(&words("security enforce"))["clients"], json!([]));
    assert_output(&run_as(node, &app, "produce orders"), 0, "");
    for refused in
        ["produce billing", "consume orders --from start --count 1", "topic delete orders", "user list"]
    {
        assert_output(&run_as(node, &app, refused), DENIED, "not authorized");
    }
    assert!(!output_text(&run_as(node, &app, "topic list")).contains("payroll"));

    let described = node.json(&words("user describe User:app"));
    assert_eq!(described["mechanisms"], json!(["SCRAM-SHA-256", "SCRAM-SHA-512"]));
    assert_eq!(node.json(&words("user delete app"))["acls"], described["acls"]);
    assert_output(&run_as(node, &app, "topic list"), DENIED, "");
    // A new user of the same name inherits nothing.
    fs::remove_dir_all(&app).unwrap();
    node.ok(&words("user add app"));
    assert_eq!(node.json(&words("user describe app"))["acls"], json!([]));
}

#[test]
fn user_add_and_passwd_overwrite_nothing_and_lose_no_password() {
    let secured = SecuredNode::start();
    let node = &secured.node;
    let files = &secured.files;
    let app = secured.files.client("app");
    let given = "p$ \"é\\ ,=";
    let input = format!("\u{feff}{given}\r\n");
    assert_output(
        &node.feed(&words("user add app --password-file -"), input.as_bytes()),
        0,
        "created user app",
    );
    assert_eq!(password(&app), given);
    assert_output(&run_as(node, &app, "topic list"), 0, "");

    let admin_password = files.admin_password();
    assert_output(&node.run(&words("user add app")), USAGE, "already exists");
    assert_output(
        &node.run(&["user", "add", "new", "--out", app.to_str().unwrap()]),
        USAGE,
        "never overwritten",
    );
    assert_output(
        &node.run(&["user", "passwd", "app", "--out", files.admin().to_str().unwrap()]),
        USAGE,
        "never",
    );
    assert_output(&node.run(&words("user add ../new")), USAGE, "--out");
    assert_output(&node.run(&words("user passwd missing")), USAGE, "does not exist");
    // A caller that may list users but not create them.
    node.ok(&words("acl add --user app --cluster --operation Describe"));
    assert_output(&run_as(node, &app, "user add new"), DENIED, "not authorized");
    assert_output(&run_as(node, &app, "user passwd app"), DENIED, "not authorized");
    assert!(!files.client("new").exists() && !app.join("password.new").exists());
    assert_eq!((password(&app), files.admin_password()), (given.to_owned(), admin_password.clone()));
    assert_eq!(names(node), ["admin", "app"]);

    // An interrupted change is finished with the password that it saved.
    let staged = app.join("password.new");
    fs::write(&staged, "saved\n").unwrap();
    assert_output(&node.run(&words("user passwd app")), USAGE, "interrupted");
    node.ok(&["user", "passwd", "app", "--password-file", staged.to_str().unwrap()]);
    assert!(password(&app) == "saved" && !staged.exists());
    assert_output(&run_as(node, &app, "topic list"), 0, "");

    node.ok(&words("user passwd admin"));
    assert_ne!(files.admin_password(), admin_password);
    assert_output(&node.run(&words("user demote admin")), USAGE, "last super user");
    assert_output(&node.run(&words("user delete admin")), USAGE, "last super user");
    node.ok(&words("user promote app"));
    assert_output(&run_as(node, &app, "user demote admin"), 0, "demoted admin");
    assert_output(&node.run(&words("user list")), DENIED, "");
}

#[test]
fn acls_and_quotas_are_added_listed_and_deleted() {
    let SecuredNode { node, .. } = &SecuredNode::start();
    let count = |line: &str| node.json(&words(line))["acls"].as_array().unwrap().len();
    assert_eq!(count("acl add --user CN=app,O=acme --topic orders,orders-* --operation read,Write"), 4);
    let denied = node.json(&words("acl add --user * --topic * --operation delete --deny --host ::1"));
    let expected = json!({
        "principal": "User:*", "permission": "deny", "operation": "Delete", "resource_type": "Topic",
        "resource_name": "*", "pattern_type": "literal", "host": "::1",
    });
    assert_eq!(denied["acls"], json!([expected]));
    assert_eq!([count("acl list"), count("acl list --topic orders-eu"), count("acl list --deny")], [5, 3, 1]);
    assert_eq!([count("acl delete --all --dry-run"), count("acl delete --topic orders-*")], [5, 2]);
    assert_output(&node.run(&words("acl delete --topic orders")), 0, "still apply");
    assert_eq!(count("acl list"), 1);
    node.ok(&["acl", "add", "--user", "a", "--group", "g\x1b[2J", "--operation", "Read"]);
    assert!(node.ok(&words("acl list")).contains("g\\u001b[2J"));

    let rates = |line: &str| {
        let quota = &node.json(&words(line))["quotas"][0];
        json!([quota["produce_bytes_per_second"], quota["consume_bytes_per_second"]])
    };
    assert_eq!(rates("quota set --user User:app --produce 1MiB"), json!([1 << 20, null]));
    assert_eq!(rates("quota set --user app --consume 2kB/s"), json!([1 << 20, 2000]));
    assert_eq!(rates("quota delete --user app --produce"), json!([null, 2000]));
    assert_output(&node.run(&words("quota set --default-user --client-id c --produce 1MB")), 0, "(default)");
    node.ok(&words("quota delete --user app"));
    assert_eq!(node.json(&words("quota list"))["quotas"].as_array().unwrap().len(), 1);
}

/// An open plaintext connection that has made a request.
fn plaintext_client(node: &Node, security: &Security) -> RawConnection {
    let settings = flumen_client::Settings { client_id: "legacy".to_owned(), ..Default::default() };
    let mut connection =
        RawConnection::connect_secure(&node.addr.to_string(), None, &settings, security).unwrap();
    connection.call(&PingRequest {}).unwrap();
    connection
}

#[test]
fn enforce_waits_for_the_clients_and_nodes_that_it_would_shut_out() {
    let SecuredCluster { mut cluster, files } = SecuredCluster::start(&[]);
    let status = |node: &Node| node.json(&words("security status"));
    let nodes = |node: &Node| status(node)["nodes"].as_array().unwrap().clone();
    until("all nodes report", || {
        nodes(cluster.node(1)).iter().all(|node| node["certificate_expiry_ms"].is_i64())
    });
    assert_eq!(cluster.node(1).json(&words("security off"))["mode"], "off");

    // The off mode records nothing, and the client is silent and on another node.
    let mut legacy = plaintext_client(cluster.node(3), &Security::plaintext());
    let refused = cluster.node(1).run(&words("security enforce"));
    assert_output(&refused, RETRY, "1 connected client would be refused");
    assert!(output_text(&refused).contains("legacy") && output_text(&refused).contains("does not use TLS"));
    assert_eq!(status(cluster.node(1))["mode"], "off");
    legacy.call(&PingRequest {}).unwrap();

    // The node itself refuses an admin that would lock itself out.
    let mut admin = plaintext_client(
        cluster.node(1),
        &Security::plaintext().with_password("admin", &files.admin_password()),
    );
    let mode = flumen_model::security::SecurityMode::Enforce;
    let error = admin.call(&flumen_wire::node::SetSecurityModeRequest { mode }).unwrap_err();
    assert!(error.message.contains("locked out"), "{error}");
    drop((admin, legacy));

    let client = &cluster.node(1).json(&words("security observe"))["clients"][0];
    assert_eq!(
        json!([client["node"], client["client_id"], client["connected"]]),
        json!([3, "legacy", false])
    );
    cluster.take(3).terminate();
    assert_output(&cluster.node(1).run(&words("security enforce")), RETRY, "could not be checked: 3");
    cluster.start_nodes(&[3], &["security=off"]);
    assert_output(&cluster.node(1).run(&words("security enforce --force")), CONFIG, "without --security: 3");
    cluster.take(3).terminate();
    assert_eq!(cluster.node(1).json(&words("security enforce --force"))["mode"], "enforce");
}
