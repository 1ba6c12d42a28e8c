//! The manual is true: its blocks work when they are pasted, and the verbs, flags, files and messages that it names are there.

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
fn the_blocks_of_a_first_hour_work_when_they_are_pasted() {
    let directory = tempfile::tempdir().unwrap();
    let [_quickstart, _tests, install, start, first, kcat] = &blocks("README.md", "sh")[..] else {
        panic!("a block is not tried")
    };
    assert!(read(format!("{}/Cargo.toml", install.split_whitespace().last().unwrap())).contains("[[bin]]"));
    // On free ports, and small.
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
    if std::env::var_os("CI").is_some() || paste("command -v kcat").status.success() {
        assert_output(&paste(kcat), 0, "from kcat");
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
}

#[test]
fn three_nodes_on_one_machine_lose_nothing_by_a_kill_when_that_is_pasted() {
    let directory = tempfile::tempdir().unwrap();
    const BOUNDED: &str = "sleep() { [ $SECONDS -lt 120 ] || exit 1; command sleep $1; }";
    // At an address of its own, where these ports are free.
    let [.., high, low] = std::process::id().to_be_bytes();
    let block =
        blocks("docs/cluster.md", "sh")[0].replace("127.0.0.1", &format!("127.77.{high}.{}", low | 1));
    let script = format!("trap 'kill $(jobs -rp); wait' EXIT\n{BOUNDED}\n{block}");
    assert_output(&shell(&script, directory.path()).output().unwrap(), 0, "\n2000\n");
}

#[test]
fn links_files_verbs_and_flags_that_a_page_names_are_there() {
    let pages = std::fs::read_dir(root().join("docs")).unwrap().map(|page| page.unwrap().path());
    for page in pages.chain([root().join("README.md")]) {
        let (text, name) = (read(&page), page.file_name().unwrap().to_str().unwrap());
        assert!(
            name == "README.md" || read("README.md").contains(&format!("(docs/{name})")),
            "nothing leads to {name}"
        );
        for link in text.split("](").skip(1).map(|rest| rest.split([')', '#']).next().unwrap()) {
            assert!(page.with_file_name(link).exists(), "{name}: {link}");
        }
        for quoted in text.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2)) {
            match &quoted.split_whitespace().collect::<Vec<_>>()[..] {
                ["flumen", "VERB", ..] => {}
                ["flumen", rest @ ..] => {
                    let verbs = rest.iter().take_while(|word| word.chars().all(char::is_lowercase));
                    let help = flumen(&verbs.copied().chain(["--help"]).collect::<Vec<_>>());
                    let has_flags =
                        rest.iter().all(|word| !word.starts_with("--") || output_text(&help).contains(word));
                    assert!(help.status.success() && has_flags, "{name}: {quoted}");
                }
                [path, ..]
                    if ["net/", "engine/", "bench/", "systemd/", "docs/"]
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
fn messages_exit_codes_and_figures_are_quoted_as_they_are() {
    for message in
        read("docs/trouble.md").lines().filter_map(|row| row.strip_prefix("| ")?.split(" |").next()).skip(1)
    {
        assert!(
            Command::new("grep").args(["-qF", message, FLUMEN]).status().unwrap().success(),
            "nobody says: {message}"
        );
    }
    let help = String::from_utf8(flumen(&["--help"]).stdout).unwrap();
    for (code, meaning) in
        help.split_once("Exit codes:").unwrap().1.lines().filter_map(|line| line.trim().split_once("  "))
    {
        assert!(read("docs/operate.md").contains(&format!("| {code} | {meaning} |")), "{code}");
    }
    let (readme, all) = (read("README.md"), read("docs/performance.md"));
    let figures = readme.split("## ").find(|part| part.starts_with("Figures")).unwrap();
    let rows: Vec<_> = figures.lines().filter(|row| row.starts_with("| ")).skip(1).collect();
    assert!(rows.len() == 5 && all.contains("`bench/peers/run"), "five figures, and how they were made");
    for row in rows {
        assert!(all.lines().any(|whole| row.split('|').all(|cell| whole.contains(cell.trim()))), "{row}");
    }
}
