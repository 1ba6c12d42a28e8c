//! The `log_level` filter. It has the syntax of `EnvFilter`, and also understands the log targets of release
//! 0.1.0.
//!
//! A directive that names a released crate or module selects events by their released target, so it selects
//! the same events wherever their code has moved. Any other directive selects events by their module path,
//! now or in 0.1.1.

use flumen_config::log_targets::{self, Target};
use tracing::Metadata;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::{self, ParseError};

/// A parsed `log_level`.
#[derive(Debug)]
pub(super) struct LogFilter {
    /// In order of increasing specificity.
    directives: Vec<Directive>,
}

/// `target[{field}]=level`, where the target and the field are optional.
#[derive(Debug)]
struct Directive {
    prefix: String,
    is_released: bool,
    field: Option<String>,
    level: LevelFilter,
}

impl LogFilter {
    /// Parses a comma-separated list of directives.
    pub(super) fn parse(text: &str) -> Result<LogFilter, ParseError> {
        let mut directives = Vec::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            directives.extend(Directive::of(&part.parse()?));
        }
        // The sort is stable, so the later of two equally specific directives wins.
        directives
            .sort_by_key(|one| (one.prefix.matches("::").count(), one.prefix.len(), one.field.is_some()));
        Ok(LogFilter { directives })
    }

    /// The most verbose level that any directive enables.
    pub(super) fn max_level(&self) -> LevelFilter {
        self.directives.iter().map(|directive| directive.level).max().unwrap_or(LevelFilter::OFF)
    }

    /// Whether an event is logged.
    pub(super) fn enables(&self, event: &Metadata<'_>) -> bool {
        *event.level() <= self.level(Target::of(event), |name| event.fields().field(name).is_some())
    }

    fn level(&self, target: Target<'_>, has_field: impl Fn(&str) -> bool) -> LevelFilter {
        let applies = |directive: &&Directive| {
            let selects = |path: &str| path.starts_with(&directive.prefix);
            (selects(target.released)
                || (!directive.is_released && (selects(target.previous) || selects(target.module))))
                && directive.field.as_deref().is_none_or(&has_field)
        };
        self.directives.iter().rfind(applies).map_or(LevelFilter::OFF, |directive| directive.level)
    }
}

impl Directive {
    /// `None` for a directive that can only match spans, which Flumen does not create.
    fn of(parsed: &filter::Directive) -> Option<Directive> {
        // The parsed directive has no accessors, but it prints in a canonical form.
        let text = parsed.to_string();
        let (selector, level) = text.rsplit_once('=').unwrap_or(("", &text));
        let (prefix, field) = match selector.split_once('[') {
            None => (selector, None),
            Some((prefix, rest)) => (prefix, Some(rest.strip_prefix('{')?.strip_suffix("}]")?.to_owned())),
        };
        let is_released = log_targets::is_released(prefix);
        Some(Directive { prefix: prefix.to_owned(), is_released, field, level: level.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_config::log_targets::{MOVED, RELEASED};
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn level(filter: &str, released: &str, module: &str) -> LevelFilter {
        LogFilter::parse(filter)
            .unwrap()
            .level(Target { released, previous: module, module }, |field| field == "topic")
    }

    #[test]
    fn a_moved_module_is_selected_by_its_earlier_path_and_keeps_its_target() {
        for (before, now) in MOVED {
            let filter = LogFilter::parse(&format!("off,{before}=debug")).unwrap();
            assert_eq!(filter.level(Target::of_module(now), |_| false), LevelFilter::DEBUG, "{now}");
        }
        assert_eq!(Target::of_module("flumen_config::sizing").released, "flumen::fit");
        assert_eq!(Target::of_module("flumen_secrets::oauth").released, "flumen::oauth");
    }

    #[test]
    fn every_released_crate_and_module_selects_the_events_that_it_selected_before() {
        let ancestors =
            |path: &'static str| path.match_indices("::").map(|(at, _)| &path[..at]).chain([path]);
        for name in RELEASED.iter().flat_map(|(released, _)| ancestors(released)) {
            for text in [format!("warn,{name}=debug"), format!("{name}=off,flumen=debug")] {
                let before: Targets = text.parse().unwrap();
                for (released, module) in RELEASED {
                    let is_enabled = level(&text, released, module) >= Level::DEBUG;
                    assert_eq!(is_enabled, before.would_enable(released, &Level::DEBUG), "{text}: {module}");
                }
            }
        }
    }

    #[test]
    fn a_current_path_selects_a_moved_event_and_the_more_specific_directive_wins() {
        let moved = |filter| level(filter, "flumen_cores::steward", "flumen_new::reassignment");
        assert_eq!(moved("info,flumen_new=debug"), LevelFilter::DEBUG);
        assert_eq!(moved("flumen_new::reassignment=off,flumen_cores=trace"), LevelFilter::OFF);
        assert_eq!(moved("flumen_cores::steward=warn,flumen_new=trace"), LevelFilter::WARN);
        assert_eq!(moved("flumen_other=trace"), LevelFilter::OFF);
    }

    #[test]
    fn bare_targets_numeric_levels_and_fields_work_as_in_env_filter() {
        let of_log = |filter| level(filter, "flumen_log::superblock", "flumen_log::superblock");
        assert_eq!(of_log("error,flumen_log"), LevelFilter::TRACE);
        assert_eq!(of_log("INFO,flumen_log=4"), LevelFilter::DEBUG);
        assert_eq!(of_log("info,warn"), LevelFilter::WARN);
        assert_eq!(of_log("flumen_log[{topic}]=debug,flumen_log=warn"), LevelFilter::DEBUG);
        assert_eq!(of_log("info,flumen_log[{node}]=debug,flumen_log[span]=trace"), LevelFilter::INFO);
    }
}
