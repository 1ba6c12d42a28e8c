//! The results table of injected bugs: which violation detected each, and after how many seeds.

use super::detector::Outcome;

/// Longer descriptions are truncated.
const WHAT_CHARS_MAX: usize = 110;

/// The table as Markdown.
pub fn markdown(outcomes: &[Outcome]) -> String {
    let mut out =
        String::from("| bug | mistake | run | seeds | detected by | time |\n|---|---|---|--:|---|--:|\n");
    for outcome in outcomes {
        let Outcome { bug, seeds, .. } = outcome;
        out += &format!(
            "| {} | {} | {} | {} | {} | {} |\n",
            bug.name,
            bug.mistake,
            source(outcome),
            if outcome.found.is_some() { seeds.to_string() } else { format!("not in {seeds}") },
            detected_by(outcome).replace('|', "/"),
            time(outcome)
        );
    }
    out
}

/// One bug's result as a line for the terminal.
pub fn line(outcome: &Outcome) -> String {
    let Outcome { bug, seeds, .. } = outcome;
    let verdict = if outcome.found.is_some() { "found" } else { "NOT FOUND" };
    let failing_without_bug = match outcome.failing_without_bug.len() {
        0 => String::new(),
        failing_without_bug => format!(
            " ({failing_without_bug} seeds fail without it: {:?})",
            &outcome.failing_without_bug[..failing_without_bug.min(5)]
        ),
    };
    let name = &bug.name;
    let time = time(outcome);
    format!(
        "{name:<34} {verdict:<9} {seeds:>5} seeds {time:>7}  {:<18} {}{failing_without_bug}",
        source(outcome),
        detected_by(outcome)
    )
}

/// The violation that detected a bug, and whether the patch header expects it.
fn detected_by(outcome: &Outcome) -> String {
    match (&outcome.found, &outcome.error) {
        (Some((_, found)), _) => {
            let what: String = found.detail.chars().take(WHAT_CHARS_MAX).collect();
            let is_named = found.invariant.is_empty() || outcome.bug.invariants.contains(&found.invariant);
            let other = if is_named { "" } else { " (not an invariant that the header names)" };
            let colon = if found.invariant.is_empty() { "" } else { ": " };
            format!("{}{colon}{what}{other}", found.invariant)
        }
        (None, Some(error)) => error.clone(),
        (None, None) => "nothing".to_string(),
    }
}

fn source(outcome: &Outcome) -> String {
    match (&outcome.found, outcome.bug.run.name()) {
        (Some((_, found)), run) => format!("{run} {}", found.scenario),
        (None, run) => run.to_string(),
    }
}

fn time(outcome: &Outcome) -> String {
    format!("{:.0} s", outcome.took.1.as_secs_f64().max(1.0))
}
