//! Tests of the manual: its examples run as written, and the links, subcommands, flags, files and messages
//! that it names exist.

#[path = "../../../client/examples/hello.rs"]
mod hello;

use crate::common::{FLUMEN, Node, assert_output, flumen, output_text};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

fn blocks(page: &str, language: &str) -> Vec<String> {
    read(page)
        .split("```")
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .map(str::to_owned)
        .collect()
}

/// The anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    headings.map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|char: char| !char.is_alphanumeric() && !"-_".contains(char), "")
    })
}

fn shell(script: &str, directory: &Path) -> Command {
    let path =
        format!("{}:{}", Path::new(FLUMEN).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut bash = Command::new("bash");
    bash.args(["-eo", "pipefail", "-c", script]).current_dir(directory).env("PATH", path);
    bash
}

#[test]
#[ignore = "the next test runs it, with a node"]
fn the_program() {
    hello::main().unwrap();
}

#[test]
fn the_single_node_examples_run_as_written() {
    let directory = tempfile::tempdir().unwrap();
    let [_quickstart, _tests, install, start, first, kcat] = &blocks("README.md", "sh")[..] else {
        panic!("the README has a shell block that this test does not run")
    };
    assert!(read(format!("{}/Cargo.toml", install.split_whitespace().last().unwrap())).contains("[[bin]]"));
    // Use free ports and a small journal.
    let start = start.replace(":9645", ":0");
    let start = format!("exec {} --native 0 --kafka 0 --shards 1 --set journal_bytes=64MiB", start.trim());
    let mut start = shell(&start, directory.path());
    start.stdout(Stdio::piped()).stderr(Stdio::piped());
    let node = Node::try_run(start, directory.path()).unwrap();
    let run = |command: &mut Command| -> Output {
        command.env("FLUMEN_SERVER", node.addr.to_string()).output().unwrap()
    };
    let paste =
        |block: &str| run(&mut shell(&block.replace("localhost:9092", node.kafka()), directory.path()));
    assert_output(&paste(first), 0, "hello");
    if paste("command -v kcat").status.success() {
        assert_output(&paste(kcat), 0, "from kcat");
    } else {
        crate::common::skip::skip("the example with kcat, which is not installed");
    }
    assert!(
        read("net/client/examples/hello.rs")
            .replace("pub(crate) ", "")
            .ends_with(&blocks("README.md", "rust")[0])
    );
    assert_output(
        &run(Command::new(std::env::current_exe().unwrap()).args(["--ignored", "--nocapture", "manual::"])),
        0,
        "Some(Record",
    );
    for block in [blocks("docs/clients.md", "sh"), blocks("docs/operate.md", "sh")]
        .concat()
        .iter()
        .filter(|block| !block.contains(".example"))
    {
        assert_output(&paste(block), 0, "");
    }
    assert_output(&paste(&blocks("docs/compaction.md", "sh")[0]), 0, " now\n2 apple 3\n3 pear DELETED\n");
}

/// Runs a script that leaves nodes running, and stops them.
fn run_with_nodes(block: &str) -> Output {
    const BOUNDED: &str = "sleep() { [ $SECONDS -lt 120 ] || exit 1; command sleep $1; }";
    let directory = tempfile::tempdir().unwrap();
    let script = format!("trap 'kill $(jobs -rp); wait' EXIT\n{BOUNDED}\n{block}");
    shell(&script, directory.path()).output().unwrap()
}

#[test]
fn the_cluster_example_loses_no_record_to_a_kill() {
    // Use a private loopback address, on which the fixed ports are free.
    let [.., high, low] = std::process::id().to_be_bytes();
    let block =
        blocks("docs/cluster.md", "sh")[0].replace("127.0.0.1", &format!("127.77.{high}.{}", low | 1));
    assert_output(&run_with_nodes(&block), 0, "\n2000\n");
}

#[test]
fn the_security_example_lets_a_user_do_only_what_it_was_granted() {
    let [.., high, low] = std::process::id().to_be_bytes();
    let block =
        blocks("docs/security.md", "sh")[0].replace("127.0.0.", &format!("127.{}.{low}.", high | 128));
    assert_output(&run_with_nodes(&block), 0, "\nhello\nrefused with 77\n");
}

#[test]
fn links_files_subcommands_and_flags_exist() {
    let pages = std::fs::read_dir(root().join("docs")).unwrap().map(|page| page.unwrap().path());
    for page in pages
        .filter(|page| page.extension().is_some_and(|kind| kind == "md"))
        .chain([root().join("README.md")])
    {
        let text = read(&page);
        let name = page.file_name().unwrap().to_str().unwrap();
        assert!(
            name == "README.md" || read("README.md").contains(&format!("(docs/{name})")),
            "the README does not link to {name}"
        );
        for link in text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            assert!(target.exists(), "{name}: {link}");
            assert!(anchor.is_empty() || anchors(&read(&target)).any(|one| one == anchor), "{name}: {link}");
        }
        for quoted in text.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2)) {
            match &quoted.split_whitespace().collect::<Vec<_>>()[..] {
                ["flumen", rest @ ..] => {
                    let is_subcommand = |word: &str| {
                        !word.starts_with('-') && word.chars().all(|char| char.is_lowercase() || char == '-')
                    };
                    let subcommands = rest.iter().take_while(|word| is_subcommand(word));
                    let help = flumen(&subcommands.copied().chain(["--help"]).collect::<Vec<_>>());
                    let has_flags =
                        rest.iter().all(|word| !word.starts_with("--") || output_text(&help).contains(word));
                    assert!(help.status.success() && has_flags, "{name}: {quoted}");
                }
                [path, ..]
                    if ["net/", "engine/", "bench/", "systemd/", "docs/", ".ci/"]
                        .iter()
                        .any(|top| path.starts_with(top)) =>
                {
                    assert!(root().join(path).exists(), "{name}: {path}")
                }
                _ => {}
            }
        }
    }
}

#[test]
fn messages_exit_codes_and_results_are_quoted_exactly() {
    let trouble = read("docs/trouble.md");
    let first_cells = trouble.lines().filter_map(|row| row.strip_prefix("| ")?.split(" |").next());
    for message in first_cells.filter(|cell| *cell != "Message") {
        assert!(
            Command::new("grep").args(["-qF", message, FLUMEN]).status().unwrap().success(),
            "the binary has no message with: {message}"
        );
    }
    let help = String::from_utf8(flumen(&["--help"]).stdout).unwrap();
    let codes =
        help.split_once("Exit codes:").unwrap().1.lines().filter_map(|line| line.trim().split_once("  "));
    let codes: Vec<_> = codes.map(|(code, meaning)| format!("| {code} | {meaning} |")).collect();
    let operate = read("docs/operate.md");
    let table = operate.split("\n## ").find(|part| part.starts_with("Exit codes")).unwrap();
    assert_eq!(table.lines().filter(|row| row.starts_with('|')).skip(2).collect::<Vec<_>>(), codes);
    let readme = read("README.md");
    let all = read("docs/performance.md");
    let figures = readme.split("## ").find(|part| part.starts_with("Performance")).unwrap();
    let rows: Vec<_> = figures.lines().filter(|row| row.starts_with("| ")).skip(1).collect();
    assert!(rows.len() >= 5 && all.contains("`bench/peers/run"), "expected results and their command");
    for row in rows {
        assert!(
            all.lines().any(|whole| row.split('|').all(|cell| whole.contains(cell.trim_matches([' ', '*'])))),
            "{row}"
        );
    }
}
