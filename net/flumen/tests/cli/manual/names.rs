//! Tests that the links, files, subcommands and flags in the manual exist, as do the pages that other files
//! name.

use super::{links, read, root};
use crate::common::{flumen, output_text};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const SOURCE_FOLDERS: [&str; 7] =
    ["net/", "engine/", "replication/", "tuning/", "bench/", "systemd/", ".ci/"];
/// Folders with downloads or build output.
const FOREIGN_FOLDERS: [&str; 3] = ["target", "node_modules", ".venv"];

/// The files in a folder at any depth, relative to the repository.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(folder)).unwrap().map(Result::unwrap) {
        let path = folder.join(entry.file_name());
        if !entry.file_type().unwrap().is_dir() {
            found.push(path);
        } else if !FOREIGN_FOLDERS.iter().any(|name| path.ends_with(name)) {
            found.extend(files(&path));
        }
    }
    found
}

fn pages() -> Vec<PathBuf> {
    let mut pages = files(Path::new("docs"));
    pages.retain(|page| page.extension().is_some_and(|kind| kind == "md"));
    pages.push("README.md".into());
    pages
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}

/// The anchor of a heading, as GitHub derives it.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.replace(|char: char| !char.is_alphanumeric() && !"-_".contains(char), "")
}

/// Whether a link on `page` leads to a file, and to a heading if it names one.
fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let is_the_heading = |line: &str| line.starts_with('#') && anchor_of(line) == anchor;
    root().join(&target).exists() && (anchor.is_empty() || prose(&target).lines().any(is_the_heading))
}

#[test]
fn every_link_resolves() {
    for page in pages() {
        for link in links(&prose(&page)) {
            assert!(resolves(&page, link), "{}: {link}", page.display());
        }
    }
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    for page in pages().iter().filter(|page| !page.ends_with("README.md")) {
        assert!(links(&index).any(|link| Path::new("docs").join(link) == *page), "{}", page.display());
    }
}

#[test]
fn pages_named_in_sources_alerts_and_packages_exist() {
    let ends_path = |char: char| !char.is_ascii_alphanumeric() && !"/.#-_".contains(char);
    let mut checked = 0;
    for file in SOURCE_FOLDERS.iter().flat_map(|folder| files(Path::new(folder))) {
        // Binary files name no page.
        let Ok(text) = std::fs::read_to_string(root().join(&file)) else { continue };
        for rest in text.split("docs/").skip(1) {
            let link = rest.split(ends_path).next().unwrap().trim_end_matches('.');
            if link.contains(".md") {
                assert!(resolves(Path::new("docs/README.md"), link), "{}: {link}", file.display());
                checked += 1;
            }
        }
    }
    assert!(checked > 30, "the search has found only {checked} links");
}

#[test]
fn quoted_files_subcommands_and_flags_exist() {
    let is_subcommand =
        |word: &&str| !word.starts_with('-') && word.chars().all(|char| char.is_lowercase() || char == '-');
    let mut helps = BTreeMap::new();
    for page in pages() {
        for quoted in prose(&page).split('`').skip(1).step_by(2) {
            let mut words = quoted.split_whitespace();
            let first = words.next().unwrap_or_default();
            if first == "flumen" {
                let arguments: Vec<_> = words.clone().take_while(is_subcommand).chain(["--help"]).collect();
                let help = helps.entry(arguments.join(" ")).or_insert_with(|| flumen(&arguments));
                let text = output_text(help);
                let has_flags = words.all(|word| !word.starts_with("--") || text.contains(word));
                assert!(help.status.success() && has_flags, "{}: {quoted}", page.display());
            } else if SOURCE_FOLDERS.iter().chain(&["docs/"]).any(|folder| first.starts_with(folder)) {
                assert!(root().join(first).exists(), "{}: {first}", page.display());
            }
        }
    }
}
