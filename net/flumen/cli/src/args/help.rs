//! The layout of the help: subcommands in groups, wrapped prose, and unwrapped examples.

use super::Cli;
use clap::{Command, CommandFactory};

/// The width of the help on a wider terminal.
pub(super) const COLUMNS_MAX: usize = 100;
/// The heading of the flags that every subcommand accepts.
pub(super) const GLOBAL_OPTIONS: &str = "Global options";

const INTRODUCTION: &str = "{about-with-newline}\n{usage-heading} {usage}\n";

const GROUPS: &[(&str, &[&str])] = &[
    ("Node commands", &["dev", "quickstart", "start", "config", "service"]),
    ("Topic and record commands", &["topic", "produce", "consume", "group", "queue", "transaction"]),
    ("Cluster commands", &["context", "status", "top", "client", "cluster", "mirror", "tiering", "backup"]),
    ("Security commands", &["security", "user", "acl", "quota"]),
    ("Data directory commands", &["check", "repair", "expand", "drive", "finalize"]),
    ("Other commands", &["tune", "bench", "completion", "man"]),
];

/// The command-line definition with this layout. It renders every text, so build it only to print help.
pub(super) fn command() -> Command {
    let command = Cli::command();
    let groups = grouped_subcommands(&command);
    let options = heading(&command, GLOBAL_OPTIONS);
    command
        .help_template(format!("{INTRODUCTION}{groups}{options}{{options}}{{after-help}}"))
        .mut_subcommands(with_unwrapped_examples)
}

fn heading(command: &Command, title: &str) -> String {
    let style = command.get_styles().get_header();
    format!("\n{style}{title}:{style:#}\n")
}

fn position(subcommand: &Command) -> Option<usize> {
    GROUPS.iter().flat_map(|(_, names)| *names).position(|name| *name == subcommand.get_name())
}

/// clap has one heading for all subcommands, so this inserts the headings into the list that it renders.
fn grouped_subcommands(command: &Command) -> String {
    let sorted = command.clone().mut_subcommands(|subcommand| {
        let order = position(&subcommand).unwrap_or(usize::MAX);
        subcommand.display_order(order)
    });
    let list = sorted.help_template("{subcommands}").render_help();
    let mut text = String::new();
    for (plain, styled) in list.to_string().lines().zip(list.ansi().to_string().lines()) {
        let name = plain.strip_prefix("  ").and_then(|entry| entry.split(' ').next());
        if let Some((title, _)) = GROUPS.iter().find(|(_, names)| name == Some(names[0])) {
            text.push_str(&heading(command, title));
        }
        text.push_str(styled);
        text.push('\n');
    }
    text
}

/// A wrapped example that is pasted runs without its last flags, such as --dry-run. clap wraps all of
/// `after_help` but nothing of a template, so the text moves there.
fn with_unwrapped_examples(command: Command) -> Command {
    let command = command.mut_subcommands(with_unwrapped_examples);
    let Some(text) = command.get_after_help().filter(|_| command.get_after_long_help().is_none()) else {
        return command;
    };
    let text = reflow(&text.to_string());
    command.help_template(format!("{INTRODUCTION}\n{{all-args}}\n\n{text}"))
}

/// Wraps each paragraph as a whole, and keeps indented lines as they are.
fn reflow(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let lines = Vec::from_iter(text.lines());
    lines
        .chunk_by(|line, next| is_prose(line) && is_prose(next))
        .map(|lines| if is_prose(lines[0]) { wrap(lines.join(" ")) } else { format!("{}\n", lines[0]) })
        .collect()
}

/// Wraps to the width that clap chooses, and ends with a line break.
fn wrap(paragraph: String) -> String {
    let command = Command::new("flumen").max_term_width(COLUMNS_MAX).about(paragraph);
    command.help_template("{about}").render_help().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_is_in_one_group() {
        let command = Cli::command();
        let mut defined = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| *names).copied());
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }

    /// A template gives braces a meaning, so an example with some could lose text.
    #[test]
    fn every_example_is_printed_unchanged() {
        fn walk(command: &mut Command) {
            let help = command.render_help().to_string();
            let source = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for example in source.lines().filter(|line| line.starts_with(' ')) {
                assert!(help.contains(example), "{example}\n{help}");
            }
            command.get_subcommands_mut().for_each(walk);
        }
        walk(&mut command());
    }
}
