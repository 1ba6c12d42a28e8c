//! Tests of the README and the manual, and the functions that read their Markdown.

mod examples;
mod names;
mod quotations;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// The text under a second-level heading.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let found = page.split("\n## ").find_map(|part| part.strip_prefix(title)?.strip_prefix('\n'));
    found.unwrap_or_else(|| panic!("the page has no section {title}"))
}

/// The targets of a text's links and images, in their order.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap())
}
