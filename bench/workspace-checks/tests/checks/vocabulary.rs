//! Checks that retired project-specific words do not return to the Rust sources or the documentation.

use crate::assert_no_findings;
use flumen_workspace_checks::tree;

/// Each retired word, with the term to use instead. A word with a legitimate meaning does not belong here.
const RETIRED: [(&str, &str); 14] = [
    ("anew", "again, or recreated"),
    ("desk", "service, or coordinator"),
    ("errand", "per-shard fetch"),
    ("hearsay", "leadership update"),
    ("luggage", "connection state"),
    ("parcel", "RPC frame"),
    ("planted", "injected"),
    ("rouse", "wake"),
    ("seize", "force a reconfiguration"),
    ("spreader", "segment flusher"),
    ("steward", "reassignment manager"),
    ("storey", "layer"),
    ("stranger", "untrusted client"),
    ("whoever", "the name of the actor"),
];

/// Files that must name retired words: this list and the style guide.
const EXEMPT: [&str; 2] = [file!(), "docs/development/CONTRIBUTING.md"];

/// The retired words in a line, including plurals and the parts of identifiers.
fn retired_in(line: &str) -> Vec<(&'static str, &'static str)> {
    let mut spaced = String::new();
    for char in line.chars() {
        if char.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(char);
    }
    let spaced = spaced.to_lowercase();
    let words: Vec<&str> = spaced.split(|char: char| !char.is_alphabetic()).collect();
    let is_used =
        |retired| words.iter().any(|word| matches!(word.strip_prefix(retired), Some("" | "s" | "d")));
    RETIRED.into_iter().filter(|(retired, _)| is_used(*retired)).collect()
}

#[test]
fn sources_and_docs_use_no_retired_word() {
    let mut findings = Vec::new();
    let sources = tree::files(&tree::root(), &[".rs", ".md"]);
    for source in sources.iter().filter(|source| !EXEMPT.contains(&source.path.as_str())) {
        for (line, text) in (1..).zip(source.text.lines()) {
            for (word, instead) in retired_in(text) {
                findings.push(format!("{}:{line}: \"{word}\"; write {instead}", source.path));
            }
        }
    }
    assert_no_findings("use the standard term", findings);
}

#[test]
fn retired_words_are_found_in_identifiers_but_not_inside_other_words() {
    for line in ["struct GroupDesk;", "const PARCELS_MAX: u8 = 1;", "/// Whoever asks."] {
        assert_eq!(retired_in(line).len(), 1, "{line}");
    }
    assert_eq!(retired_in("a desktop with a_new_name"), []);
}
