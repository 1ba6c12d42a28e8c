//! The workspace checks, applied to the working tree. A failure names the location and the rule. Write the
//! reason beside any exception that you add.
#![forbid(unsafe_code)]

mod dependencies;
mod lexing;
mod purity;
mod release_names;
mod root_folder;
mod shared_build;
#[path = "../../../../engine/io/src/skip.rs"]
mod skip;
mod sources;
mod types;
mod vocabulary;

use flumen_workspace_checks::rust_text::{Parts, parts};
use flumen_workspace_checks::tree::{self, Source};

/// Every Rust source with its parts.
fn rust() -> Vec<(Source, Parts)> {
    let sources = tree::files(&tree::root(), &[".rs"]);
    assert!(sources.len() > 100, "the tree was found");
    sources.into_iter().map(|source| (source.clone(), parts(&source.text))).collect()
}

/// Fails with all findings at once.
fn assert_no_findings(rule: &str, findings: Vec<String>) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}
