//! Tests of `flumen backup` on running nodes: `check` passes on the backup, and a node started from it has
//! the same data.

mod last_copies;
mod transactions;

use crate::common::{
    ChildGuard, Node, assert_checks, assert_output, flumen, node, numbers, start_command, until,
};
use flumen_kafka::messages::IncrementalAlterConfigsRequest;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::{Api, Header, client};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

fn back_up(node: &Node, to: &Path) -> u64 {
    let copied = node.json(&["backup", to.to_str().unwrap()]);
    assert_checks(to, "of a backup");
    copied["records"].as_u64().unwrap()
}

/// All records, with their partitions, offsets and timestamps.
fn all(node: &Node) -> BTreeSet<String> {
    node.ok(&["consume", "t*", "-o", "start", "-e", "-f", "%t %p %o %T %k %v"])
        .lines()
        .map(str::to_owned)
        .collect()
}

fn wide(from: u32, to: u32) -> String {
    (from..=to).map(|number| format!("{number:01000}\n")).collect()
}

#[test]
fn a_second_backup_is_incremental_and_a_node_can_start_from_it() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    for topic in ["t", "t-recreated", "t-cut"] {
        node.ok(&["topic", "create", topic, "-p", "3"]);
        node.produce(&[topic, "-p", "1"], &wide(1, 1500));
    }
    node.ok(&["topic", "trim", "t", "--partition", "1", "--before", "7"]);
    assert_eq!(back_up(&node, &copy), 4493);
    node.ok(&["topic", "delete", "t-recreated"]);
    node.ok(&["backup", copy.to_str().unwrap(), "--prune"]);
    node.ok(&["topic", "create", "t-recreated"]);
    node.produce(&["t-recreated"], &"x".repeat(900_000));
    node.produce(&["t-cut", "-p", "1"], &numbers(1, 10));
    node.ok(&["topic", "trim", "t-cut", "--partition", "1", "--before", "1510"]);
    node.produce(&["t", "-p", "1", "-z", "zstd"], &numbers(1, 9));
    assert_eq!(back_up(&node, &copy), 10);
    node.ok(&["consume", "t", "-g", "g", "-o", "start", "-n", "1500"]);
    assert_eq!(back_up(&node, &copy), 0, "only committed offsets changed");
    node.ok(&["topic", "create", "jobs", "--queue"]);
    node.produce(&["jobs"], &numbers(1, 5));
    node.ok(&["queue", "consume", "jobs", "-n", "2"]);
    back_up(&node, &copy);

    let restored = Node::start(&copy);
    assert!(all(&restored) == all(&node));
    assert_ne!(restored.json(&["status"])["cluster_id"], node.json(&["status"])["cluster_id"]);
    assert_eq!(restored.ok(&["consume", "t", "-g", "g", "-e"]), "8\n9\n");
    assert_eq!(crate::common::sorted(&restored.ok(&["queue", "consume", "jobs", "-n", "3"])), [3, 4, 5]);
    restored.ok(&["topic", "create", "t-later"]);
    ["t", "t-cut"].iter().for_each(|topic| restored.produce(&[topic, "-p", "1"], &wide(1, 2000)));
    let later = all(&restored);
    restored.kill();
    assert_output(&node.run(&["backup", copy.to_str().unwrap()]), 64, "a node has run on the backup");
    assert_checks(&copy, "after a node has run on it");
    assert!(later.len() == 5503 && all(&Node::start(&copy)) == later);
}

#[test]
fn a_killed_backup_leaves_the_previous_one_and_a_backup_under_load_has_all_acked_records() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "t", "-p", "2"]);
    node.ok(&["topic", "create", "short"]);
    node.produce(&["t"], &wide(1, 100));
    back_up(&node, &copy);
    ["t", "short"].iter().for_each(|topic| node.produce(&[topic], &wide(1, 4000)));
    let slowly = ["backup", copy.to_str().unwrap(), "--rate", "2MB"];
    for ms in [100, 400, 900] {
        let killed = ChildGuard(node.command(&slowly).spawn().unwrap());
        std::thread::sleep(std::time::Duration::from_millis(ms));
        drop(killed);
        assert_checks(&copy, "of an interrupted backup");
    }
    let acked = all(&node);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                node.produce(&["t"], &numbers(1, 50));
                node.ok(&["group", "reset", "s", "--to", "end", "--topic", "t"]);
                node.ok(&[
                    "topic",
                    "trim",
                    "short",
                    "--partition",
                    "0",
                    "--before",
                    &(150 * round).min(3990).to_string(),
                ]);
            }
        });
        until("offsets are committed", || !node.groups().is_empty());
        let ran = node.run(&slowly);
        is_over.store(true, Ordering::Relaxed);
        assert_output(&ran, 0, "2 topics");
    });
    assert_checks(&copy, "of a backup under load");
    let restored = Node::start(&copy);
    assert!(acked.is_subset(&all(&restored)) && all(&restored).is_subset(&all(&node)));
    assert!(restored.ok(&["consume", "short", "-o", "start", "-e"]).ends_with(&wide(3991, 4000)));
    let positions = &restored.json(&["group", "describe", "s"])["offsets"];
    assert!(
        positions
            .as_array()
            .unwrap()
            .iter()
            .all(|one| one["offset"].as_u64() <= one["high_watermark"].as_u64())
    );
}

#[test]
fn a_cluster_backup_includes_other_nodes_partitions_and_restores_as_a_standalone_node() {
    let directory = tempfile::tempdir().unwrap();
    let free = || std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let start = |name: &str, more: &[&str]| {
        let data = directory.path().join(name);
        let mut command = start_command(&data, "127.0.0.1:0");
        command.args(["--set", "auto_balance=false"]).args(more);
        Node::try_run(command, &data).unwrap()
    };
    let peer = free();
    let copy = directory.path().join("copy");
    let (first, second) = (start("1", &["--peer", &peer]), start("2", &["--peer", &free(), "--join", &peer]));
    first.ok(&["topic", "create", "t"]);
    first.produce(&["t"], &wide(1, 1000));
    back_up(&second, &copy);
    first.ok(&["cluster", "reassign", "t/0", "--to", "2", "--shrink"]);
    first.produce(&["t"], &wide(1, 1000));
    assert_eq!(back_up(&first, &copy), 1000);
    let wanted = all(&first);
    let (_elsewhere, unrelated) = node();
    drop((first, second));
    for taken in [&copy, &directory.path().join("1")] {
        assert_output(&unrelated.run(&["backup", taken.to_str().unwrap()]), 64, "use an empty directory");
    }
    let restored = Node::start(&copy);
    assert!(all(&restored) == wanted);
    restored.terminate();
    // It can become a cluster like any standalone node.
    let (first, second) =
        (start("copy", &["--peer", &peer]), start("3", &["--peer", &free(), "--join", &peer]));
    first.ok(&["cluster", "reassign", "t/0", "--to", "2", "--shrink"]);
    assert!(all(&second) == wanted);
}

#[test]
fn an_interrupted_first_backup_fails_check_and_cannot_start_until_it_is_finished() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    let path = copy.to_str().unwrap();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &wide(1, 9000));
    let cut = ChildGuard(node.command(&["backup", path, "--rate", "1KB"]).spawn().unwrap());
    until("it copies", || copy.join("shard-00/t").exists() || copy.join("shard-01/t").exists());
    drop(cut);
    assert_output(&flumen(&["check", path]), 65, "UNFINISHED");
    let refused = Node::try_start(&copy, "127.0.0.1:0").err().unwrap();
    assert!(refused.contains("65") && refused.contains("an incomplete backup"), "{refused}");
    back_up(&node, &copy);
    assert_output(&flumen(&["check", path]), 0, "a backup as of 20");
    assert!(Node::start(&copy).terminate().2.contains("starting from a backup"));
    assert_output(&node.run(&["backup", node.data.to_str().unwrap()]), 75, "the directory to copy to");
}

#[test]
fn a_restored_group_has_its_committed_offsets_and_no_members() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "1\n");
    let args = ["consume", "t", "-g", "live", "-o", "start"];
    let _member = ChildGuard(node.command(&args).stdout(Stdio::null()).spawn().unwrap());
    until("it has read", || {
        let group = &node.json(&["group", "list"])["details"][0];
        group["topics"][0] == "t" && group["lag_records"] == 0
    });
    back_up(&node, &copy);
    let restored = Node::start(&copy);
    assert_eq!(restored.json(&["group", "list"])["details"][0]["members"], 0);
    restored.produce(&["t"], "2\n");
    assert_eq!(restored.ok(&["consume", "t", "-g", "live", "-e"]), "2\n");
    restored.ok(&["group", "reset", "live", "--to", "start"]);
}

#[test]
fn a_topic_deleted_during_a_backup_is_reported_and_left_out() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &wide(1, 9000));
    std::thread::scope(|scope| {
        let ran = scope.spawn(|| node.run(&["backup", copy.to_str().unwrap(), "--rate", "1MB"]));
        until("it copies", || copy.join("shard-00/t").exists() || copy.join("shard-01/t").exists());
        node.ok(&["topic", "delete", "t"]);
        assert_output(&ran.join().unwrap(), 0, "topic t was deleted during the backup");
    });
    assert_output(&flumen(&["check", copy.to_str().unwrap()]), 0, "0 topics");
}

/// The length of all journal files, and the disk space that they take.
fn journal_sizes(data: &Path) -> (u64, u64) {
    let entries =
        |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let files = entries(data).flat_map(|shard| entries(&shard.join("journal")));
    let sizes = files.map(|file| file.metadata().unwrap()).map(|meta| (meta.len(), meta.blocks() * 512));
    sizes.fold((0, 0), |sum, (len, used)| (sum.0 + len, sum.1 + used))
}

#[test]
fn a_small_backup_is_small_and_its_node_gets_the_original_journal_size() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let copy = directory.path().join("copy");
    let node = Node::start(&data);
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "one\n");
    back_up(&node, &copy);
    let original = journal_sizes(&data).0;
    let (len, used) = journal_sizes(&copy);
    assert!(len <= original / 4 && used < 2 << 20, "{len} bytes long, {used} used, of {original}");
    node.produce(&["t"], "two\n");
    back_up(&node, &copy);
    assert!(journal_sizes(&copy).1 < 2 << 20);

    let restored = Node::start(&copy);
    let (len, used) = journal_sizes(&copy);
    assert!(len == original && used >= original, "{len} bytes long, {used} used, of {original}");
    assert!(all(&restored) == all(&node));
}

/// Gives a consumer group a setting, which only Kafka's protocol can do.
fn set_session_timeout(node: &Node, group: &'static str) {
    const GROUP: i8 = 32;
    let config = AlterableConfig::default().with_name("consumer.session.timeout.ms".into());
    let resource = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(group.into());
    let resource = resource.with_configs(vec![config.with_value(Some("50000".into()))]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let header = Header { api: Api::IncrementalAlterConfigs, version: 1, correlation: 1 };
    let mut socket = std::net::TcpStream::connect(node.kafka()).unwrap();
    socket.write_all(&client::request(header, "test", &request)).unwrap();
    socket.read_exact(&mut [0]).unwrap();
}

#[test]
fn a_backup_has_the_release_level_of_its_source() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "t", "--set", "compression.validation.enable=false"]);
    node.produce(&["t", "-z", "lz4"], &numbers(1, 100));
    node.ok(&["consume", "t", "-g", "g", "-o", "start", "-e"]);
    set_session_timeout(&node, "g");
    back_up(&node, &copy);
    assert_eq!(std::fs::read(copy.join("super.A")).unwrap()[32..40], 0xffff_fffb_u64.to_le_bytes());
    assert!(all(&Node::start(&copy)) == all(&node));
}
