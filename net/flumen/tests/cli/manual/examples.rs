//! Tests that run the manual's examples as a reader would.

#[path = "../../../../client/examples/hello.rs"]
mod hello;

use super::{links, read, section};
use crate::common::{FLUMEN, assert_output};
use std::path::Path;
use std::process::{Command, Output};

/// The start of a block that needs more than a local node, as the manual's index explains to the reader.
const SKIP_MARK: &str = "# Needs ";
/// The block with which the reader starts a node. [`run_with_node`] stands in for it.
const START: &str = "flumen dev\n";

fn blocks(page: &str, language: &str) -> Vec<String> {
    read(page)
        .split("```")
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .map(str::to_owned)
        .collect()
}

/// Runs a script in an empty directory, up to its first failure. `flumen dev` ends the processes that it
/// leaves behind.
fn run_with_node(script: &str) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let binaries = Path::new(FLUMEN).parent().unwrap();
    // The guide unsets FLUMEN_SERVER. Its next commands must not reach a developer's node on the default
    // port.
    let script =
        format!("flumen context add test --server $FLUMEN_SERVER\nflumen context use test\n{script}");
    Command::new(FLUMEN)
        .args(["dev", "--", "timeout", "300", "bash", "-exo", "pipefail", "-c", &script])
        .current_dir(directory.path())
        .env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()))
        .env("XDG_CONFIG_HOME", directory.path())
        .env("TEST_BINARY", std::env::current_exe().unwrap())
        .output()
        .unwrap()
}

/// Looks only at standard output, because the trace on standard error repeats the script's own text.
fn assert_prints(output: &Output, texts: &[&str]) {
    assert_output(output, 0, "");
    let printed = String::from_utf8_lossy(&output.stdout);
    for text in texts {
        assert!(printed.contains(text), "{text:?} is not in:\n{printed}");
    }
}

/// A loopback address of this process, on which the manual's fixed ports are free.
fn private_address(network: u8) -> String {
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{network}.{high}.{low}")
}

fn runnable_blocks(page: &str) -> String {
    blocks(page, "sh").into_iter().filter(|block| !block.starts_with(SKIP_MARK)).collect()
}

#[test]
fn the_guide_runs_in_reading_order() {
    let index = read("docs/README.md");
    let guide: String =
        links(section(&index, "Guide")).map(|page| runnable_blocks(&format!("docs/{page}"))).collect();
    let script = guide.strip_prefix(START).expect("the guide first starts a node");
    assert_prints(
        &run_with_node(&script.replace("127.0.2.1", &private_address(78))),
        &["\nhello\n", "key ann: book", "resize cat.png", "resize broken.png", "\npaid\nrefused with 77\n"],
    );
}

#[test]
fn the_readme_example_prints_its_record() {
    let [_quickstart, _tests, install, first_record] = &blocks("README.md", "sh")[..] else {
        panic!("the README has a shell block that this test does not run")
    };
    let package = install.strip_suffix(START).unwrap().split_whitespace().last().unwrap();
    assert!(read(format!("{package}/Cargo.toml")).contains("[[bin]]"));
    assert_prints(&run_with_node(first_record), &["\nhello\n"]);
}

#[test]
fn the_kcat_example_reads_what_it_wrote() {
    if Command::new("kcat").arg("-V").output().is_err() {
        crate::common::skip::skip("the example with kcat, which is not installed");
        return;
    }
    let examples = blocks("docs/getting-started.md", "sh");
    let example = examples.iter().find(|block| block.contains("kcat")).unwrap();
    let script = example.replace("localhost:9092", "$KAFKA_BOOTSTRAP_SERVERS");
    assert_prints(&run_with_node(&script), &["from kcat"]);
}

#[test]
fn the_reference_examples_run_as_written() {
    let pages = ["clients", "compaction", "transactions", "command-line"];
    let examples = pages.map(|page| runnable_blocks(&format!("docs/reference/{page}.md"))).concat();
    let output = run_with_node(&format!("flumen topic create orders\n{examples}"));
    assert_prints(&output, &[" now\n2 apple 3\n3 pear DELETED\n"]);
}

#[test]
fn the_cluster_example_loses_no_record_to_a_kill() {
    let script = runnable_blocks("docs/reference/cluster.md").replace("127.0.0.1", &private_address(77));
    assert_prints(&run_with_node(&script), &["\n2000\n"]);
}

#[test]
#[ignore = "the next test runs it, with a node"]
fn the_program() {
    hello::main().unwrap();
}

#[test]
fn the_rust_example_is_the_program_and_reads_its_record() {
    let program = read("net/client/examples/hello.rs").replace("pub(crate) ", "");
    assert!(program.ends_with(&blocks("docs/reference/clients.md", "rust")[0]));
    let script = "flumen topic create orders; \"$TEST_BINARY\" --ignored --nocapture manual::";
    assert_prints(&run_with_node(script), &["Some(Record"]);
}
