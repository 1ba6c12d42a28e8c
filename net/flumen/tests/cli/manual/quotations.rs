//! Tests that the manual quotes messages, exit codes and benchmark results exactly.

use super::{read, section};
use crate::common::{FLUMEN, flumen};
use std::process::Command;

/// The cells of each table row, including the headers.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter_map(|row| Some(row.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ").collect()))
}

#[test]
fn the_binary_has_the_messages_of_the_runbook() {
    let runbook = read("docs/runbook.md");
    for row in rows(section(&runbook, "Error messages")).filter(|row| row[0] != "Message") {
        let search = Command::new("grep").args(["-qF", row[0], FLUMEN]).status().unwrap();
        assert!(search.success(), "the binary has no message with: {}", row[0]);
    }
}

#[test]
fn the_exit_codes_are_those_of_the_help() {
    let help = String::from_utf8(flumen(&["--help"]).stdout).unwrap();
    let codes = help.split_once("Exit codes:").unwrap().1.split_once("`flumen tune check`").unwrap().0;
    let page = read("docs/reference/command-line.md");
    let cells = rows(section(&page, "Exit codes")).skip(1).flatten();
    // Compare words, because the help wraps its lines.
    assert_eq!(
        cells.flat_map(str::split_whitespace).collect::<Vec<_>>(),
        codes.split_whitespace().collect::<Vec<_>>()
    );
}

/// The lowest and the highest round of a cell such as `1,334 (875–1,773)`.
fn range(cell: &str) -> [f64; 2] {
    let (low, high) = cell.split(['(', ')']).nth(1).unwrap().split_once('–').unwrap();
    [low, high].map(|number| number.replace(',', "").parse().unwrap())
}

#[test]
fn the_readme_has_measured_results_and_only_clear_wins_are_bold() {
    let readme = read("README.md");
    let measured = read("docs/performance.md");
    let results: Vec<_> = rows(section(&readme, "Performance")).skip(1).collect();
    assert!(results.len() >= 5);
    for row in results {
        let [.., measure, kafka, ours, ratio] = row[..] else { panic!("too few cells: {row:?}") };
        assert!(measured.contains(&format!("| {kafka} | {ours} | {ratio} |").replace('*', "")), "{row:?}");
        let [low, high] = range(ratio);
        let [we_win, kafka_wins] =
            if measure.ends_with("/s)") { [low > 1.0, high < 1.0] } else { [high < 1.0, low > 1.0] };
        assert_eq!([ours, kafka].map(|cell| cell.starts_with("**")), [we_win, kafka_wins], "{row:?}");
    }
}
