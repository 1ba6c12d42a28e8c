//! Tests that the subcommands whose speed matters say so if, and only if, their build is unoptimized.

use crate::common::{flumen, node, output_text};
use serde_json::Value;

/// Not the constant of the product, which is what these tests check.
const IS_UNOPTIMIZED: bool = cfg!(debug_assertions);
const WARNING: &str = "this build is unoptimized";

#[test]
fn a_node_warns_on_standard_error() {
    let (_directory, node) = node();
    let (status, out, err) = node.terminate();
    assert!(status.success() && !out.contains(WARNING), "{out}");
    assert_eq!(err.contains(WARNING), IS_UNOPTIMIZED, "{err}");
}

#[test]
fn a_benchmark_warns_on_standard_error_and_in_its_report() {
    let directory = tempfile::tempdir().unwrap();
    let short = "bench ack --json-only --rounds 1 --seconds 0.1 --journal-mib 64 --dir";
    let args: Vec<_> = short.split(' ').chain(directory.path().to_str()).collect();
    let output = flumen(&args);
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)));
    assert_eq!(String::from_utf8_lossy(&output.stderr).contains(WARNING), IS_UNOPTIMIZED);
    assert_eq!(report["notes"].to_string().contains("unoptimized"), IS_UNOPTIMIZED);
}

#[test]
fn the_quickstart_says_that_its_speeds_are_not_a_release_builds() {
    let directory = tempfile::tempdir().unwrap();
    let [file, data] = ["some.log", "data"].map(|name| directory.path().join(name));
    std::fs::write(&file, "a line\n").unwrap();
    let args = ["quickstart", "--lines", "600", file.to_str().unwrap(), "--data", data.to_str().unwrap()];
    let text = output_text(&flumen(&args));
    assert_eq!(text.contains("these speeds are not a release build's"), IS_UNOPTIMIZED, "{text}");
    let report: Value = serde_json::from_slice(&flumen(&[&["--json"], &args[..]].concat()).stdout).unwrap();
    assert_eq!(report["optimized"], !IS_UNOPTIMIZED);
}
