//! The report of a test that cannot run on this machine. The tests of other crates include this file by its
//! path.

use std::io::Write;

/// Prints the test's name and the reason. Rust's test harness cannot ignore a test that has started, so it
/// still counts as passed, unless `CI_STRICT` is set.
pub(crate) fn skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!("\nskipped: {}: {}\n", thread.name().unwrap_or("a test"), reason.trim_end());
    assert!(std::env::var_os("CI_STRICT").is_none_or(|value| value.is_empty()), "CI_STRICT is set:{line}");
    // The harness would hide the output of `println!`.
    std::io::stdout().write_all(line.as_bytes()).expect("standard output is open");
}
