//! Runs every row of docs/reference/rights.md with exactly its rights, and without each of them.

use super::admin::{run_as, words};
use crate::common::security::{SecuredCluster, SecuredNode, SecurityFiles};
use crate::common::{Node, assert_output, feed, flumen, output_text, until};
use flumen_client::blocking::Client;
use flumen_client::{NewRecord, Security, TransactionSettings};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

const PAGE: &str = include_str!("../../../../../docs/reference/rights.md");
const SUPER_USER: &str = "a super user";

/// Each example with its rights.
fn rows() -> Vec<(&'static str, Vec<String>)> {
    let cells = PAGE
        .lines()
        .filter_map(|line| line.strip_prefix("| `flumen ")?.strip_suffix(" |")?.split_once("` | "));
    let rights = |cell: &str| {
        Vec::from_iter(
            cell.split(", ").filter(|right| *right != "nothing").map(|right| right.replace('`', "")),
        )
    };
    cells
        .flat_map(|(examples, needs)| {
            examples.split("`, `flumen ").map(move |example| (example, rights(needs)))
        })
        .collect()
}

/// The rights without one. All on the cluster does not make a super user.
fn without(rights: &[String], missing: &str) -> Vec<String> {
    let others = rights.iter().filter(|right| *right != missing).cloned();
    others.chain((missing == SUPER_USER).then(|| "All on the cluster".to_owned())).collect()
}

fn user_with(node: &Node, files: &SecurityFiles, name: &str, rights: &[String]) -> PathBuf {
    if rights == [SUPER_USER] {
        return files.admin();
    }
    files.run("cert", &["--client", name]);
    for (operation, resource) in rights.iter().map(|right| right.split_once(" on ").unwrap()) {
        let resource =
            resource.replace("the cluster", "cluster").replace("transactional id", "transactional-id");
        node.ok(&words(&format!("acl add --user CN={name} --operation {operation} --{resource}")));
    }
    files.client(name)
}

fn state(node: &Node) -> Vec<String> {
    let topics = node.json(&["topic", "describe"]);
    let topics = topics["topics"].as_array().unwrap().iter().map(|topic| {
        let records =
            topic["partitions"].as_array().unwrap().iter().map(|one| one["records"].as_u64().unwrap());
        format!("{} {} {:?}", topic["name"], topic["settings"], Vec::from_iter(records))
    });
    topics.chain(node.groups()).chain(["user", "acl", "quota"].map(|kind| node.ok(&[kind, "list"]))).collect()
}

#[test]
#[ignore = "slow"]
fn each_subcommand_works_with_exactly_its_documented_rights() {
    let SecuredCluster { cluster, files } = &SecuredCluster::start(&[]);
    let node = cluster.node(1);
    let mut users = BTreeMap::new();
    until("the cluster is healthy", || node.run(&["cluster", "check"]).status.success());
    for (_, rights) in rows() {
        for rights in rights.iter().map(|missing| without(&rights, missing)).chain([rights.clone()]) {
            let name = format!("user{}", users.len());
            users.entry(rights).or_insert_with_key(|rights| user_with(node, files, &name, rights));
        }
    }
    for topic in ["logs", "hidden", "jobs --queue"] {
        node.ok(&words(&format!("topic create {topic} --partitions 1")));
        node.produce(&words(topic)[..1], "one\ntwo\n");
    }
    node.run(&["queue", "consume", "jobs", "--count", "1", "--exec", "exit 100"]);
    until("the job is a dead letter", || node.run(&words("queue dead-letters jobs")).stdout == b"one\n");
    let client = Client::with_bootstrap_servers(node.addr.into(), Default::default())
        .with_security(Security::from_file(files.admin()).unwrap());
    let mut settings = TransactionSettings::new("payments");
    settings.timeout = Duration::from_secs(900);
    let mut producer = client.transactional_producer(settings).unwrap();
    producer.begin().unwrap();
    producer.send_record(&NewRecord::to("hidden")).unwrap();

    let source_directory = tempfile::tempdir().unwrap();
    let source = Node::start(source_directory.path());
    source.ok(&words("topic create trades --partitions 1"));

    for (example, rights) in rows() {
        let example = &example
            .replace("kafka1:9092", source.kafka())
            .replace("/mnt/archive", files.dir().to_str().unwrap())
            .replace("/mnt/old", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/objects-1"));
        let run = |rights: &[String]| {
            let mut command = node.command_as(Some(&users[rights]), &words(example));
            command.current_dir(files.dir());
            feed(command, b"record\n")
        };
        // A queue deletes its finished jobs in the background.
        until("the queue has settled", || {
            node.json(&words("queue stats jobs"))["queues"][0]["ready"]
                == node.json(&words("topic describe jobs"))["partitions"][0]["records"]
                && node.run(&["cluster", "check"]).status.success()
        });
        let before = state(node);
        for missing in &rights {
            let output = run(&without(&rights, missing));
            let resource = missing.rsplit(" on ").next().unwrap().trim_end_matches('*');
            let text = output_text(&output);
            assert!(
                output.status.code() == Some(77) && text.contains(resource),
                "{example} without {missing}: {text}"
            );
        }
        assert_eq!(state(node), before, "{example}");
        let output = run(&rights);
        // The cluster has no node 4.
        let code = if example.ends_with(" 4") { 64 } else { 0 };
        let text = output_text(&output);
        // The source has no ACLs to read, so its mirror follows none.
        assert!(
            output.status.code() == Some(code)
                || ["failed to read the ACLs", "follows neither ACLs"]
                    .iter()
                    .any(|cause| text.contains(cause)),
            "{example}: {text}"
        );
        if example.starts_with("mirror create") {
            until("the topic is mirrored", || node.run(&words("topic describe trades")).status.success());
        }
        if example.starts_with("topic restore") {
            // Local retention would change the topic's description during the next example.
            until("the topic has no local records", || {
                node.json(&words("topic describe t"))["partitions"][0]["bytes"] == 0
            });
        }
        if rights.is_empty() || example == "status" {
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("only what the user may see"),
                "{example}: {text}"
            );
            assert!(
                ["hidden", "billing", "payments"].iter().all(|name| !text.contains(name)),
                "{example}: {text}"
            );
        }
    }
    assert_monitor_sees_tiered_topics(node, files);
}

fn assert_monitor_sees_tiered_topics(node: &Node, files: &SecurityFiles) {
    node.ok(&words("topic create archive --set remote.storage.enable=true"));
    let (example, rights) = rows().into_iter().find(|(example, _)| *example == "tiering status").unwrap();
    let user = user_with(node, files, "monitor", &rights);
    let text = output_text(&feed(node.command_as(Some(&user), &words(example)), b""));
    assert!(text.contains("archive"), "{text}");
}

#[test]
fn the_page_has_every_subcommand() {
    let mut paths = vec!["flumen".to_owned()];
    while let Some(path) = paths.pop() {
        let help = output_text(&flumen(&[&words(&path)[1..], &["--help"]].concat()));
        let lines = help
            .split("\n\n")
            .filter(|part| part.lines().next().is_some_and(|line| line.to_lowercase().ends_with("commands:")))
            .flat_map(|part| part.lines().skip(1));
        let names = Vec::from_iter(
            lines.filter_map(|line| line.split(' ').nth(2)).filter(|name| !["", "help"].contains(name)),
        );
        assert!(PAGE.contains(&format!("`{path}")) && (path != "flumen" || names.len() > 20), "{path}");
        if !PAGE.contains(&format!("`{path}`")) {
            paths.extend(names.iter().map(|name| format!("{path} {name}")));
        }
    }
}

#[test]
fn a_pattern_deletes_all_or_nothing_and_one_flag_grants_a_redrive() {
    let SecuredNode { node, files } = &SecuredNode::start();
    for line in [
        "topic create a1",
        "topic create a2 --queue",
        "user add app --redrive a2",
        "acl add --user app --topic a1 --operation Delete",
    ] {
        node.ok(&words(line));
    }
    let run = |line| run_as(node, &files.client("app"), line);
    assert_output(&run("topic delete a* --yes"), 77, "Delete on topic a2");
    assert_output(&run("topic describe a1"), 0, "lacks DescribeConfigs");
    assert_output(&run("queue dead-letters a2"), 0, "");
    node.produce(&["a2"], "job\n");
    node.run(&["queue", "consume", "a2", "--count", "1", "--exec", "exit 100"]);
    until("the job is a dead letter", || run("queue dead-letters a2").stdout == b"job\n");
    assert_output(&run("queue redrive a2"), 0, "moved 1");
    node.ok(&words("acl add --user app --topic * --operation Describe"));
    assert_eq!(run("topic list").stderr, b"");
    node.ok(&words("acl add --user app --topic absent --operation All --deny"));
    assert_output(&run("topic list"), 0, "only what the user may see");
}
