//! Reads the project's files from the working tree.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Skipped folders: git's data, build output and the fuzz corpus.
const NO_TEXTS: [&str; 3] = [".git", "target", "corpus"];

/// A file and its contents.
#[derive(Clone, Debug)]
pub struct Source {
    /// The path from the project root, with `/` as separator.
    pub path: String,
    /// The contents.
    pub text: String,
}

impl Source {
    /// Whether the file holds only tests: a sibling test module, a file in a `tests` folder, or an
    /// integration test.
    pub fn is_test(&self) -> bool {
        let file = self.path.rsplit('/').next().unwrap_or_default();
        self.path.contains("/tests/") || file == "tests.rs" || file.ends_with("_tests.rs")
    }
}

/// The project's root.
pub fn root() -> PathBuf {
    // Looked up at run time, because the binary may have been built in another checkout.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).ancestors().nth(2).expect("this crate is two levels below the root").to_path_buf()
}

/// The names in the root folder that git tracks, sorted. Untracked entries are the user's own, such as the
/// data directories of the README's commands.
///
/// # Errors
/// Git is missing or lists no file, as in a source archive.
pub fn tracked_top_level(root: &Path) -> Result<Vec<String>, String> {
    let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(root).output();
    let listed = listed.map_err(|error| format!("failed to run git: {error}"))?;
    if !listed.status.success() || listed.stdout.is_empty() {
        let printed = String::from_utf8_lossy(&listed.stderr);
        let cause = printed.lines().next().unwrap_or("it tracks none in this folder");
        return Err(format!("failed to list the files with git: {cause}"));
    }
    let paths = String::from_utf8_lossy(&listed.stdout);
    let names = paths.split_terminator('\0').map(|path| path.split_once('/').map_or(path, |(name, _)| name));
    Ok(BTreeSet::from_iter(names).into_iter().map(str::to_owned).collect())
}

/// Every text file whose name ends in one of `endings`, sorted by path.
pub fn files(root: &Path, endings: &[&str]) -> Vec<Source> {
    let mut found = Vec::new();
    walk(root, root, endings, &mut found);
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

fn walk(root: &Path, folder: &Path, endings: &[&str], found: &mut Vec<Source>) {
    for entry in fs::read_dir(folder).expect("a folder of the project can be listed") {
        let entry = entry.expect("a folder of the project can be listed");
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type().expect("a file has a type");
        if kind.is_dir() && !NO_TEXTS.contains(&name.as_str()) {
            walk(root, &entry.path(), endings, found);
        } else if kind.is_file() && endings.iter().any(|ending| name.ends_with(ending)) {
            let path = entry.path();
            let text = fs::read_to_string(&path).expect("a source is UTF-8");
            let path = path.strip_prefix(root).expect("below the root");
            found.push(Source { path: path.to_string_lossy().into_owned(), text });
        }
    }
}
