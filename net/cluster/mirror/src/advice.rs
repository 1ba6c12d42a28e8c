//! The commands that messages advise. An operator may paste them, so each names its mirror and topics, and
//! what is lost.

/// A command in backticks. The flags come last, so that a message that is cut short discards nothing.
pub(crate) fn command(subcommand: &str, names: &[&str], flags: &str) -> String {
    let text = match (names.iter().any(|name| name.starts_with('-')), names.join(" ")) {
        (false, names) => [subcommand, &names, flags].join(" "),
        (true, names) => [subcommand, flags, "--", &names].join(" "),
    };
    format!("`flumen {}`", Vec::from_iter(text.split_whitespace()).join(" "))
}

pub(crate) fn delete(topic: &str) -> String {
    let command = command("topic delete", &[topic], "");
    format!(
        "{command} in this cluster discards the copy, including the records that the source no longer has, \
         and starts a new one"
    )
}

/// For a copy that cannot continue.
pub(crate) fn keep_or_delete(mirror: &str, topic: &str) -> String {
    let command = command("mirror promote", &[mirror, topic], "--accept-loss");
    format!("{command} keeps this topic as it is, and permanently ends its copy; {}", delete(topic))
}

/// For a copy that lacks something which the source has deleted.
pub(crate) fn skip_or_delete(mirror: &str, topic: &str) -> String {
    let command = command("mirror resume", &[mirror, topic], "--accept-loss");
    format!("{command} continues this topic without them; {}", delete(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_never_taken_for_a_flag() {
        assert_eq!(
            command("mirror resume", &["old", "t"], "--accept-loss"),
            "`flumen mirror resume old t --accept-loss`"
        );
        assert_eq!(command("topic delete", &["--yes"], ""), "`flumen topic delete -- --yes`");
    }
}
