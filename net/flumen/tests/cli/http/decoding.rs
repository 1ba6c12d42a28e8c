//! Tests of `flumen consume --decode` and the console's decoding, against a mock schema registry.

use super::{http_of, http_request};
use crate::common::cluster::free_address;
use crate::common::{FLUMEN, Node, assert_output, node, output_text, until};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

const PASSWORD: &str = "s3cret word";
/// Schema 1 is a string, and schema 2 an order.
const RECORDS: &str = concat!(
    r#"{"key":{"hex":"000000000106616e6e"},"value":{"hex":"0000000002aa93041e5ac3bc72696368203c623e1b5b324a"}}"#,
    "\n",
    r#"{"key":"plain","value":{"hex":"000000000902"}}"#,
    "\n",
);
const ORDER: &str = r#"{"number":34005,"city":"Zürich <b>\u001b[2J"}"#;

/// Starts a registry that needs a login, and whose error pages repeat it. Returns its URL.
fn registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/registry", listener.local_addr().unwrap());
    let fields = json!([{ "name": "number", "type": "long" }, { "name": "city", "type": "string" }]);
    let order = json!({ "type": "record", "name": "Order", "fields": fields });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = Vec::from_iter(
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let login = format!("Basic {}", BASE64_STANDARD.encode(format!("ann:{PASSWORD}")));
            let (status, body) = match head[0].split(' ').nth(1).unwrap() {
                _ if !head.iter().any(|line| line.ends_with(&login)) => (401, json!({ "message": PASSWORD })),
                "/registry/schemas/ids/1" => (200, json!({ "schema": "\"string\"" })),
                "/registry/schemas/ids/2" => (200, json!({ "schema": order.to_string() })),
                _ => (404, json!({ "error_code": 40403, "message": PASSWORD })),
            };
            let body = body.to_string();
            let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    url
}

fn password_file(directory: &Path, password: &str) -> String {
    let path = directory.join("password");
    std::fs::write(&path, format!("{password}\r\n")).unwrap();
    path.display().to_string()
}

fn fill(node: &Node, flags: &[&str]) {
    node.ok(&[&["topic", "create", "t"], flags].concat());
    node.produce(&["t", "--format", "json"], RECORDS);
}

const CONSUME: [&str; 5] = ["consume", "t", "--from", "start", "--to-end"];

#[test]
fn consume_decodes_what_it_can_and_prints_the_rest_raw_with_the_reason() {
    let (directory, node) = node();
    fill(&node, &[]);
    let (url, file) = (registry(), password_file(directory.path(), PASSWORD));
    let login = ["--registry", &url, "--registry-user", "ann", "--registry-password-file", &file];
    let consume = |flags: &[&str]| node.run(&[&CONSUME[..], &login, flags].concat());

    let output = consume(&["--decode", "--format", "%k %v"]);
    assert_eq!(output.stdout, format!("\"ann\" {ORDER}\nplain \0\0\0\0\x09\x02\n").as_bytes());
    assert_output(&output, 0, "schema 9: the registry has no such schema");
    assert!(consume(&["--decode=value", "--format", "%k"]).stdout.starts_with(b"\0\0\0\0\x01"));
    assert_output(&consume(&[]), 64, "--decode");
    let piped = [&CONSUME[..], &login[..5], &["/dev/stdin", "--decode"]].concat();
    assert_output(&node.feed(&piped, PASSWORD.as_bytes()), 0, ORDER);
    assert!(node.run(&CONSUME).stderr.is_empty(), "a pipe gets no hint");

    let saved = consume(&["--decode", "--json"]).stdout;
    let lines =
        Vec::from_iter(saved.lines().map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap()));
    assert_eq!((&lines[0]["value"]["number"], &lines[0]["value_schema"]), (&json!(34005), &json!("2")));
    assert_eq!(lines[1]["value_error"], "the registry has no such schema");
    assert_output(&node.feed(&["produce", "t", "--format", "json"], &saved), 64, "without --decode");
}

#[test]
fn a_failed_login_or_connection_gives_raw_bytes_and_never_shows_a_password() {
    let (directory, node) = node();
    fill(&node, &[]);
    let raw = node.run(&CONSUME).stdout;
    let file = password_file(directory.path(), "wrong s3cret");
    for (url, code, reason) in [
        (registry(), 0, "401 Unauthorized; check --registry-user"),
        (format!("http://{}", free_address()), 0, "failed to read from the schema registry"),
        ("https://ann:s3cret@localhost".to_owned(), 64, "cannot contain a login"),
    ] {
        let login =
            ["--decode", "--registry", &url, "--registry-user", "ann", "--registry-password-file", &file];
        let output = node.run(&[&CONSUME[..], &login].concat());
        assert_output(&output, code, reason);
        assert!(!output_text(&output).contains("s3cret"));
        assert!(code != 0 || output.stdout == raw);
    }
}

#[test]
fn a_record_is_not_committed_while_its_registry_is_unreachable() {
    let (directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    node.produce(&["t"], "no schema\n");
    node.produce(&["t", "--format", "json"], RECORDS);
    let file = password_file(directory.path(), PASSWORD);
    for reader in [["--group", "g"], ["--subscription", "s"]] {
        let consume = |url: &str| {
            let login =
                ["--decode", "--registry", url, "--registry-user", "ann", "--registry-password-file", &file];
            node.run(&[&CONSUME[..], &reader, &login].concat())
        };
        let stopped = consume(&format!("http://{}", free_address()));
        assert_output(&stopped, 75, "t/0 1: failed to read from the schema registry");
        assert_eq!(stopped.stdout, b"no schema\n");
        let resumed = consume(&registry());
        assert_output(&resumed, 0, "the registry has no such schema");
        assert!(resumed.stdout.starts_with(ORDER.as_bytes()));
    }
}

#[test]
fn a_password_in_the_wrong_setting_is_refused_and_not_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("flumen.toml");
    for line in ["schema_registry = https://ann:s3cret@localhost", "schema_registry_user = \"ann:s3cret\""] {
        std::fs::write(&path, line).unwrap();
        let output = Command::new(FLUMEN).args(["config", "--config"]).arg(&path).output().unwrap();
        assert_output(&output, 78, "line 1");
        assert!(!output_text(&output).contains("s3cret"), "{}", output_text(&output));
    }
}

#[test]
fn a_contexts_login_goes_only_to_its_own_registry() {
    let (directory, node) = node();
    fill(&node, &[]);
    let run = |args: &[&str]| {
        Command::new(FLUMEN).args(args).env_clear().env("HOME", directory.path()).output().unwrap()
    };
    let (server, file) = (node.addr.to_string(), password_file(directory.path(), PASSWORD));
    let add = ["context", "add", "c", "--server", &server, "--registry", &registry()];
    assert_output(
        &run(&[&add[..], &["--registry-user", "ann", "--registry-password-file", &file]].concat()),
        0,
        "saved",
    );
    assert_output(&run(&["context", "use", "c"]), 0, "");
    let consume = |flags: &[&str]| run(&[&CONSUME[..], &["--decode"], flags].concat());
    assert_output(&consume(&[]), 0, ORDER);
    assert_output(&consume(&["--registry", &registry()]), 0, "401");
    assert_output(&consume(&["--server", &server]), 64, "--decode needs your schema registry");
}

#[test]
fn the_console_shows_and_searches_decoded_records_and_dead_letters() {
    let directory = tempfile::tempdir().unwrap();
    let settings = [
        "http=127.0.0.1:0",
        &format!("schema_registry={}", registry()),
        "schema_registry_user=ann",
        &format!("schema_registry_password_file={}", password_file(directory.path(), PASSWORD)),
    ];
    let node = Node::start_with(&directory.path().join("data"), 1, &settings);
    fill(&node, &["--queue"]);
    let get = |query: &str| http_request(http_of(&node), &format!("GET /console/api/{query}")).1;
    let records = |query: &str| {
        let page: Value =
            serde_json::from_str(&get(&format!("records?from=oldest&{query}"))).unwrap_or_default();
        page["records"].as_array().cloned().unwrap_or_default()
    };

    let all = records("name=t");
    assert_eq!(all[0]["value"]["decoded"]["json"]["text"], ORDER);
    assert_eq!(all[1]["value"]["decoded"]["error"], "the registry has no such schema");
    for (query, count) in
        [("text=34005", 1), ("text=34006", 0), ("key=ann", 1), ("key=an", 0), ("key=plain", 1)]
    {
        assert_eq!(records(&format!("name=t&{query}")).len(), count, "{query}");
    }
    assert!(get("records?from=oldest&name=t&text=34006").contains(r#""undecoded":"Schema 9: "#));
    assert_eq!(get("value?name=t&partition=0&offset=0&decoded=true"), ORDER);
    node.ok(&["queue", "consume", "t", "--count", "2", "--exec", "exit 100"]);
    until("the dead letter is found", || records("name=dlq.t&text=34005").len() == 1);
}
