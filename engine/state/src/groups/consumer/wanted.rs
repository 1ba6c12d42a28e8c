//! What a member wants to read: topics by name, and by a regular expression that must match the whole name. Expressions are
//! RE2's, as in Kafka: they take time in proportion to the name, whatever a stranger writes.

use super::share::Topics;
use crate::metadata::MetadataView;
use flumen_model::node::limits::{GROUP_PATTERN_BYTES_MAX, NAME_BYTES_MAX};
use flumen_model::{Code, Error, Result};
use regex::bytes::{Regex, RegexBuilder};

/// Topics by name, and by an expression.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wanted {
    /// In order, each once.
    pub(super) names: Vec<Box<str>>,
    pub(super) pattern: Option<Box<str>>,
    /// What it takes in memory, about.
    pub(super) bytes: u64,
}

impl Wanted {
    /// What a member says. An empty expression is none, and names that no topic can have are left out.
    pub(super) fn new(names: impl IntoIterator<Item = Box<str>>, pattern: Option<&str>) -> Wanted {
        let mut names: Vec<Box<str>> =
            names.into_iter().filter(|name| name.len() <= NAME_BYTES_MAX).collect();
        names.sort_unstable();
        names.dedup();
        let pattern: Option<Box<str>> = pattern.filter(|pattern| !pattern.is_empty()).map(Into::into);
        let bytes = names.iter().chain(&pattern).map(|name| 16 + name.len() as u64).sum();
        Wanted { names, pattern, bytes }
    }

    /// The topics that there are of it.
    pub(super) fn find(&self, topics: &MetadataView) -> Topics {
        let mut found: Topics =
            self.names.iter().filter_map(|name| topics.topic(name)).map(|topic| topic.id).collect();
        // It was tried when it came.
        if let Some(Ok(pattern)) = self.pattern.as_deref().map(compiled) {
            let matching = topics.topics().filter(|topic| pattern.is_match(topic.name.as_str().as_bytes()));
            found.extend(matching.map(|topic| topic.id));
        }
        found
    }
}

/// Refuses an expression that is none, or takes too much memory.
///
/// # Errors
/// [`Code::InvalidPattern`] with what is wrong.
pub(super) fn check_pattern(pattern: &str) -> Result<()> {
    // By itself first: brackets that close the group around it would match parts of names.
    let refused = |error: regex::Error| {
        let message = format!("the regular expression for topics cannot be used: {error}");
        Error::new(Code::InvalidPattern, message.chars().take(500).collect::<String>())
    };
    build(pattern).and_then(|_| compiled(pattern)).map(|_| ()).map_err(refused)
}

fn compiled(pattern: &str) -> std::result::Result<Regex, regex::Error> {
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Names of topics have no letters beyond ASCII, and so have RE2's `\w` and `\d`.
fn build(pattern: &str) -> std::result::Result<Regex, regex::Error> {
    RegexBuilder::new(pattern)
        .unicode(false)
        .size_limit(GROUP_PATTERN_BYTES_MAX)
        .dfa_size_limit(GROUP_PATTERN_BYTES_MAX)
        .build()
}
