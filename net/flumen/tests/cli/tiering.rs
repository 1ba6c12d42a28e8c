//! Tests of tiered storage with a directory, and of S3 credentials with a local stub.

use crate::common::{Node, assert_checks, assert_output, flumen, numbers, start_command_with, until};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn consumed(node: &Node) -> String {
    node.ok(&words("consume t --partition 0 --from start --to-end"))
}

fn wait_for(node: &Node, key: &str, offset: u32) {
    until(key, || node.json(&words("topic describe t"))["tiering"][0][key] == offset);
}

/// A node whose topic has 1,000 records in the store, and the store's URL.
fn tiered_node(root: &Path, settings: &str) -> (Node, String) {
    let first = Node::start_with(&root.join("first"), 2, &[]);
    first.ok(&words("topic create t --partitions 2"));
    first.produce(
        &words("t --partition 0"),
        &String::from_iter((0..1000).map(|number| format!("{number:02000}\n"))),
    );
    // In a backup, the records are only in segments.
    first.ok(&["backup", root.join("data").to_str().unwrap()]);
    let node = Node::start_with(&root.join("data"), 2, &["tiering.upload_ms=100ms"]);
    let url = format!("file://{}/old logs/", root.display());
    assert_output(&node.run(&["tiering", "set", &url]), 64, "create or mount the directory");
    std::fs::create_dir(root.join("old logs")).unwrap();
    node.ok(&["tiering", "set", &url]);
    node.ok(&words(&format!("topic alter t --set remote.storage.enable=true --set {settings}")));

    wait_for(&node, "remote_end", 1000);
    (node, url)
}

#[test]
fn backups_and_restores_have_the_records_that_only_the_store_has() {
    let root = tempfile::tempdir().unwrap();
    let (node, url) = tiered_node(root.path(), "local.retention.ms=0");
    let path = |name| root.path().join(name).display().to_string();
    wait_for(&node, "local_start", 1000);
    let (old, new) = (consumed(&node), numbers(0, 5));
    assert_eq!(old.lines().count(), 1000);
    node.ok(&words("topic alter t --set remote.log.copy.disable=true"));
    node.produce(&words("t --partition 0"), &new);
    assert_output(&node.run(&words("tiering status")), 0, "paused");
    node.ok(&["backup", &path("full")]);
    node.ok(&["backup", &path("local"), "--local-only"]);
    assert_output(&node.run(&["backup", &path("local")]), 64, "lacks older records");
    node.terminate();
    assert_checks(path("data").as_ref(), "records in the store are not missing");
    for (copy, records) in [("full", old.clone() + &new), ("local", new)] {
        let restored = Node::start_with(path(copy).as_ref(), 2, &[]);
        assert!(
            consumed(&restored) == records && restored.json(&words("tiering status"))["url"].is_null(),
            "{copy}"
        );
    }
    let fresh = Node::start(path("fresh").as_ref());
    assert_output(&fresh.run(&["topic", "restore", "u", "--from", &url]), 64, "has no topic u");
    assert_eq!(fresh.json(&["topic", "restore", "t", "--from", &url])["partitions"][0]["end"], 1000);
    assert!(consumed(&fresh) == old);
}

#[test]
fn a_repair_loses_no_uploaded_record() {
    let root = tempfile::tempdir().unwrap();
    let (node, _) = tiered_node(root.path(), "local.retention.ms=-2");
    let data = root.path().join("data");
    let records = consumed(&node);
    node.ok(&words("topic alter t --set remote.log.copy.disable=true"));
    node.terminate();
    let found = Command::new("find")
        .arg(&data)
        .args(words("-path */t/* -type f -size +200k"))
        .output()
        .unwrap()
        .stdout;
    let segment = str::from_utf8(&found).unwrap().lines().min().unwrap();
    std::os::unix::fs::FileExt::write_all_at(
        &std::fs::File::options().write(true).open(segment).unwrap(),
        b"corrupt",
        100_000,
    )
    .unwrap();
    assert_output(&flumen(&["repair", data.to_str().unwrap(), "--accept-loss", "t/0"]), 0, "");
    let repaired = Node::start_with(&data, 2, &[]);
    let copy = root.path().join("copy");
    assert!(consumed(&repaired) == records);
    repaired.ok(&["backup", copy.to_str().unwrap()]);
    assert!(consumed(&Node::start_with(&copy, 2, &[])) == records, "the backup lacks records");
}

#[test]
fn objects_of_format_1_are_restored() {
    let root = tempfile::tempdir().unwrap();
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/tests/cli/objects-1");
    let node = Node::start(&root.path().join("data"));
    node.ok(&["tiering", "set", &format!("file://{}", root.path().display())]);
    node.ok(&["topic", "restore", "t", "--from", url]);
    assert_eq!(consumed(&node), "plain\ncommitted\n");
}

/// A server that refuses everything, and the request lines and headers that it has received.
fn stub() -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let received = Arc::<Mutex<String>>::default();
    let result = (format!("http://{}", listener.local_addr().unwrap()), received.clone());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            received.lock().unwrap().extend(
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 25\r\nconnection: close\r\n\r\n<Code>AccessDenied</Code>");
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    result
}

#[test]
fn only_configured_credentials_are_used_and_a_key_file_is_reloaded() {
    let root = tempfile::tempdir().unwrap();
    let (s3, requests) = stub();
    let (metadata, lookups) = stub();
    let data = root.path().join("data");
    let file = root.path().join("key");
    let start = |setting: &str| {
        Node::restart(
            || {
                let mut command = start_command_with(&data, "127.0.0.1:0", 1, &[setting]);
                command.env_clear().env("AWS_ENDPOINT_URL", &s3).envs(
                    ["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL_STS"]
                        .map(|name| (name, &metadata)),
                );
                command
            },
            &data,
        )
    };
    let set = |node: &Node| node.run(&["tiering", "set", &format!("s3://bucket?endpoint={s3}&sse=AES256")]);
    assert_output(&set(&start("tiering.credentials=auto")), 64, "no S3 credentials");
    let node = start(&format!("tiering.credentials_file={}", file.display()));
    assert_output(&set(&node), 64, "failed to read the credentials");
    assert_eq!(*requests.lock().unwrap(), "");
    for id in ["first", "second"] {
        std::fs::write(&file, format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s")).unwrap();
        until("the key is used", || {
            assert_output(&set(&node), 64, "AccessDenied");
            requests.lock().unwrap().contains(&format!("Credential={id}/"))
        });
    }
    assert!(
        ["x-amz-checksum-sha256: ", "x-amz-server-side-encryption: AES256"]
            .iter()
            .all(|header| requests.lock().unwrap().contains(header))
    );
    assert_eq!(*lookups.lock().unwrap(), "");
}

#[test]
fn an_operator_flushes_lists_and_verifies_a_store() {
    let root = tempfile::tempdir().unwrap();
    let node = Node::start(&root.path().join("data"));
    let url = format!("file://{}", root.path().display());
    let lose_objects = || {
        let find =
            Command::new("find").arg(root.path()).args(words("-path */topics/t/*/data/* -delete")).status();
        assert!(find.unwrap().success());
    };
    node.ok(&["tiering", "set", &url]);
    node.ok(&words("topic create t --partitions 1 --set remote.storage.enable=true"));
    node.produce(&["t"], &numbers(0, 9));
    assert_output(&node.run(&words("tiering flush u")), 64, "no tiered topic u");
    node.ok(&words("tiering flush"));
    assert_eq!(node.json(&words("topic describe t"))["tiering"][0]["remote_end"], 10);
    assert_eq!(node.json(&["tiering", "list", "--from", &url])["topics"][0]["name"], "t");
    lose_objects();
    node.ok(&words("tiering verify"));
    node.ok(&words("topic alter t --set local.retention.ms=0"));
    wait_for(&node, "local_start", 10);
    assert_output(&node.run(&words("tiering verify t --checksums")), 0, "complete");
    lose_objects();
    assert_output(&node.run(&words("tiering verify")), 65, "offsets 0 to 9 cannot be read");
    assert!(!node.run(&words("cluster check")).status.success());
    node.ok(&words("cluster check --restart"));
}
