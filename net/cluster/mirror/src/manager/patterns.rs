//! The regular expressions by which a mirror selects topics and groups.

use super::refusal;
use flumen_model::Result;
use regex::bytes::{Regex, RegexBuilder};
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};
use std::cell::OnceCell;

const PATTERN_MEMORY_MAX: usize = 256 << 10;
/// The pattern for all names.
const ALL: &str = ".*";

/// Compiles a pattern that must match a whole name.
pub(super) fn compile(pattern: &str) -> Result<Regex> {
    let build = |text: &str| {
        RegexBuilder::new(text)
            .unicode(false)
            .size_limit(PATTERN_MEMORY_MAX)
            .dfa_size_limit(PATTERN_MEMORY_MAX)
            .build()
    };
    build(pattern).and_then(|_| build(&format!("^(?s:{pattern})$"))).map_err(|error| {
        let cause = error.to_string().lines().last().unwrap_or_default().replace("error: ", "");
        refusal(format!(
            "invalid pattern {pattern:.80}: {cause}; write a regular expression, such as 'orders.*', or '.*' \
             for all"
        ))
    })
}

/// The names that a mirror selects.
pub(super) struct Patterns {
    included: Vec<Regex>,
    excluded: Vec<Regex>,
    includes_all: bool,
    excludes_all: bool,
    /// The included patterns in a form that can stop after a prefix. Only ACLs need it.
    automata: OnceCell<Vec<DFA>>,
}

impl Patterns {
    pub(super) fn new(included: &[String], excluded: &[String]) -> Self {
        let [includes_all, excludes_all] = [included, excluded].map(|all| all.iter().any(|one| one == ALL));
        let [included, excluded] =
            [included, excluded].map(|all| all.iter().flat_map(|pattern| compile(pattern)).collect());
        Patterns { included, excluded, includes_all, excludes_all, automata: OnceCell::new() }
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.included.iter().any(|pattern| pattern.is_match(name.as_bytes())) && !self.excludes(name)
    }

    /// False if no name matches, so that a source need not even list its names.
    pub(super) fn may_match(&self) -> bool {
        !self.included.is_empty() && !self.excludes_all
    }

    /// False if every name is either included or excluded.
    pub(super) fn may_leave_undecided(&self) -> bool {
        !self.includes_all && !self.excludes_all
    }

    pub(super) fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|pattern| pattern.is_match(name.as_bytes()))
    }

    /// Whether a name with this prefix can match. A prefix that is itself excluded cannot.
    pub(super) fn may_match_from(&self, prefix: &str) -> bool {
        let automata = self.automata.get_or_init(|| {
            let mut builder = DFA::builder();
            builder
                .syntax(syntax::Config::new().unicode(false).utf8(false))
                .thompson(thompson::Config::new().utf8(false));
            self.included.iter().flat_map(|pattern| builder.build(pattern.as_str()).ok()).collect()
        });
        let is_alive = |automaton: &DFA| {
            let mut cache = automaton.create_cache();
            let start = automaton
                .start_state_forward(&mut cache, &Input::new(prefix).anchored(Anchored::Yes))
                .ok()?;
            let last =
                prefix.bytes().try_fold(start, |state, byte| automaton.next_state(&mut cache, state, byte));
            Some(!last.ok()?.is_dead())
        };
        !self.excludes(prefix) && automata.iter().any(|automaton| is_alive(automaton) == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_may_match_if_a_pattern_can_continue_it() {
        let patterns = Patterns::new(&["(eu|us|test)-[0-9]+".into(), "logs".into()], &["test.*".into()]);
        let prefixes = ["u", "us-", "us-1", "us-x", "asia", "log", "logs", "logs2", "test-"];
        let matching = Vec::from_iter(prefixes.into_iter().filter(|prefix| patterns.may_match_from(prefix)));
        assert_eq!(matching, ["u", "us-", "us-1", "log", "logs"]);
    }
}
