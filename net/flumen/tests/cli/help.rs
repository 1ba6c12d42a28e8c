//! Tests of the layout of the help, and of the hints for mistyped commands.

use crate::common::{FLUMEN, assert_output, flumen, output_text};
use std::process::Command;

fn help(line: &str, columns: usize) -> String {
    let mut command = Command::new(FLUMEN);
    output_text(&command.args(line.split_whitespace()).env("COLUMNS", columns.to_string()).output().unwrap())
}

fn section<'a>(help: &'a str, heading: &str) -> &'a str {
    help.split("\n\n").find(|part| part.starts_with(heading)).unwrap_or_else(|| panic!("{heading}\n{help}"))
}

#[test]
fn the_help_names_kafka_and_groups_subcommands_and_global_flags() {
    for line in ["", "-h", "--help", "help"] {
        let text = help(line, 100);
        assert!(text.starts_with("A Kafka-compatible broker") && !text.contains('\x1b'), "{text}");
        assert!(section(&text, "Node commands:").contains("\n  start "), "{text}");
        assert!(section(&text, "Security commands:").contains("\n  acl "), "{text}");
    }
    assert_output(&flumen(&[]), 64, "Usage: flumen");
    let text = help("topic list -h", 100);
    assert!(section(&text, "Global options:").contains("--server"), "{text}");
    assert!(!section(&text, "Options:").contains("--server"), "{text}");
}

#[test]
fn the_help_is_wrapped_except_for_its_examples() {
    for line in ["-h", "--help", "produce -h", "consume --help", "help queue consume"] {
        for columns in [80, 300] {
            let text = help(line, columns);
            let prose = text.split("Examples:").next().unwrap();
            assert!(prose.lines().all(|line| line.chars().count() <= columns.min(100)), "{text}");
        }
    }
    assert!(help("consume -h", 40).contains("  flumen consume orders --group billing --from start\n"));
    assert!(!help("produce --help", 100).contains("When the leader has"));
}

#[test]
fn hints_fit_the_command_that_was_typed() {
    for (line, right, wrong) in [
        ("version", "flumen --version", "tiering"),
        ("dev pytest", "flumen dev -- pytest", "similar"),
        ("queue create jobs", "flumen topic create NAME --queue", "similar"),
        ("queue list", "flumen queue stats", "similar"),
        ("group create g", "unrecognized", "--queue"),
        ("consume t --last 1 --follow", "--last stops", "by default"),
        ("consume t --follow --last=1", "--last stops", "by default"),
        ("consume t --follow", "by default", "--last stops"),
        ("dev --server 9700 -- true", "--free-ports", "--native"),
        ("status --follow", "unexpected", "consume"),
    ] {
        let output = flumen(&Vec::from_iter(line.split(' ')));
        assert_output(&output, 64, right);
        assert!(!output_text(&output).contains(wrong), "{}", output_text(&output));
    }
}
