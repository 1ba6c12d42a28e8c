//! What the subcommands and the web console share: the admin client, and the health checks and summaries that
//! it reads from a cluster.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "most public fields are JSON keys, which docs/reference/json.md describes")]

pub mod credentials;
pub mod escape;
pub mod groups;
pub mod health;
pub mod jobs;
pub mod mirrors;
pub mod monitor;
pub mod node_client;
pub mod selectors;
pub mod status;
pub mod tiering;

use std::io::{self, Write};

/// Prints a line to standard error.
pub fn note(line: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::lines(line));
}
