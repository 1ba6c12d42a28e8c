//! Execution of the `queue consume --exec` command through `sh`.
//!
//! The shell exits with 126 or 127 when it cannot execute or find a program, but a program that did start can
//! exit with those codes too. To tell the two apart, the programs that the command line names are looked up
//! without running them.

use super::job_input;
use crate::command_watchdog::Watchdog;
use flumen_cli::commands::credentials;
use flumen_model::{Code, Error, Result};
use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, ExitStatus};

/// Commands that only change where later programs are looked up. A lookup repeats them.
const SETUP: [&str; 3] = ["", "cd", "export"];
/// After one of these, which programs run and where they are found can depend on the job.
const DYNAMIC: [&str; 13] =
    ["!", ".", "alias", "case", "eval", "for", "function", "if", "pushd", "source", "until", "while", "{"];
/// Linux reads this much of a script's first line.
const SHEBANG_BYTES_MAX: u64 = 256;

/// Runs the command with `input` on its standard input.
///
/// # Errors
/// The shell did not start, or could not find or execute a program of the command.
pub(super) fn run(command: &str, input: &[u8], watchdog: &Watchdog) -> Result<ExitStatus> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]);
    credentials::pass_target(&mut shell);
    let status = job_input::with_job(input)
        .and_then(|input| watchdog.run(shell.stdin(input), |mut child| child.wait()));
    let status = status.map_err(|error| cannot_run(command, &error.to_string()))?;
    if matches!(status.code(), Some(126 | 127)) {
        check(command, &parse(command).0)?;
    }
    Ok(status)
}

/// Checks a command's syntax before any job is acquired, and the programs of a single pipeline. A pipeline has the
/// exit code of its last program, so a typo in an earlier one would accept every job.
pub(super) fn check_before_run(command: &str) -> Result<()> {
    if is_empty(command) {
        return Err(cannot_run(command, "the command is empty, and would accept every job"));
    }
    // If the shell does not start, the first job reports that.
    if let Ok(parsed) = Command::new("sh").args(["-n", "-c", command]).output()
        && !parsed.status.success()
    {
        return Err(cannot_run(command, String::from_utf8_lossy(&parsed.stderr).trim()));
    }
    let (steps, is_complete) = parse(command);
    let programs = steps.iter().skip_while(|step| step.is_setup());
    if is_complete && programs.skip(1).all(|step| step.is_piped) { check(command, &steps) } else { Ok(()) }
}

/// Whether a command has only comments, or only words that expand to nothing.
fn is_empty(command: &str) -> bool {
    let expands_to_nothing = |step: &SimpleCommand<'_>| {
        let script = format!("set -- {}\n[ $# -eq 0 ]", step.words.join(" "));
        Command::new("sh").args(["-c", &script]).output().is_ok_and(|output| output.status.success())
    };
    command.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#'))
        || matches!(parse(command), (steps, true) if steps.len() == 1 && expands_to_nothing(&steps[0]))
}

fn cannot_run(command: &str, cause: &str) -> Error {
    let message = format!(
        "failed to run {command:?}: {cause}; the jobs stay in the queue, so correct --exec and start again"
    );
    Error::new(Code::InvalidRequest, message)
}

/// A simple command of the shell. Its words keep their quotes, and redirections are left out.
#[derive(Default)]
struct SimpleCommand<'a> {
    words: Vec<&'a str>,
    /// It reads the output of the previous one.
    is_piped: bool,
}

impl<'a> SimpleCommand<'a> {
    fn assignments(&self) -> &[&'a str] {
        let is_name =
            |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let is_assignment = |word: &&&str| word.split_once('=').is_some_and(|(name, _)| is_name(name));
        &self.words[..self.words.iter().take_while(is_assignment).count()]
    }

    /// Empty if there are only assignments.
    fn program(&self) -> &'a str {
        self.words[self.assignments().len()..]
            .iter()
            .find(|word| **word != "exec")
            .copied()
            .unwrap_or_default()
    }

    fn is_setup(&self) -> bool {
        SETUP.contains(&self.program())
    }
}

/// The simple commands up to the first construct that is not understood here, and whether that is the whole
/// command line.
fn parse(command: &str) -> (Vec<SimpleCommand<'_>>, bool) {
    let mut steps = Vec::new();
    let mut step = SimpleCommand::default();
    let mut rest = command;
    let mut is_redirection = false;
    let is_complete = loop {
        rest = rest.trim_start_matches([' ', '\t']);
        let starts =
            |operators: &[&str]| operators.iter().find(|one| rest.starts_with(**one)).map(|one| one.len());
        if rest.is_empty() {
            break true;
        } else if starts(&["||", "(", ")", "#", "<<"]).is_some() {
            // `name()` defines a function.
            step.words.retain(|_| !rest.starts_with('('));
            break false;
        } else if let Some(length) = starts(&[">&", "<&", ">>", ">", "<"]) {
            step.words.pop_if(|word| word.parse::<u8>().is_ok());
            rest = &rest[length..];
            is_redirection = true;
        } else if let Some(length) = starts(&["&&", "&", ";", "\n", "|"]) {
            let next = SimpleCommand { words: Vec::new(), is_piped: rest.starts_with('|') };
            steps.push(std::mem::replace(&mut step, next));
            rest = &rest[length..];
        } else {
            let Some(length) = word_length(rest) else { break false };
            if !std::mem::take(&mut is_redirection) {
                step.words.push(&rest[..length]);
            }
            rest = &rest[length..];
        }
    };
    if is_complete || !step.is_setup() {
        steps.push(step);
    }
    steps.retain(|step| !step.words.is_empty());
    (steps, is_complete)
}

/// `None` for a word with an open quote, or with a command substitution, which a lookup must not run.
fn word_length(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => _ = chars.next(),
            _ if c == '`' || text[at..].starts_with("$(") => return None,
            (None, '\'' | '"') => quote = Some(c),
            (None, _) if " \t\n;&|<>()".contains(c) => return Some(at),
            _ => {}
        }
    }
    quote.is_none().then_some(text.len())
}

/// Fails for the first program that cannot be found or executed.
fn check(command: &str, steps: &[SimpleCommand<'_>]) -> Result<()> {
    let mut setup = String::new();
    let mut may_have_read_job = false;
    for step in steps.iter().take_while(|step| !DYNAMIC.contains(&step.program())) {
        let assignments = step.assignments().join(" ");
        let program = step.program();
        let used = if step.is_setup() { step.words.join(" ") } else { format!("{assignments} {program}") };
        if may_have_read_job && used.contains('$') {
            break;
        }
        if step.is_setup() {
            setup = format!("{setup}{used}\n");
        } else if let Some(cause) = look_up(&format!("{setup}{assignments}\n"), program) {
            return Err(cannot_run(command, &format!("{program} {cause}")));
        }
        may_have_read_job |= !step.is_setup() && !step.is_piped;
    }
    Ok(())
}

/// Why the shell could not run a program after `setup`, if that is certain.
fn look_up(setup: &str, program: &str) -> Option<String> {
    // Prints the directory and the program, each after a NUL. `command -v` prints builtins without a slash.
    let script = format!(
        "{setup}set -- {program}\n[ $# -gt 0 ] || exit 1\nprintf '\\0%s\\0' \"$PWD\"\n\
         case $1 in */*) printf %s \"$1\";; *) printf %s \"$(command -v -- \"$1\")\";; esac"
    );
    let output =
        Command::new("sh").args(["-c", &script]).output().ok().filter(|output| output.status.success())?;
    let mut fields = output.stdout.rsplit(|byte| *byte == 0);
    let found = fields.next()?;
    let directory = Path::new(OsStr::from_bytes(fields.next()?));
    if found.is_empty() {
        return Some("was not found".to_owned());
    }
    if !found.contains(&b'/') {
        return None;
    }
    let path = directory.join(OsStr::from_bytes(found));
    why_not_executable(&path).map(str::to_owned).or_else(|| {
        let mut head = Vec::new();
        std::fs::File::open(&path).ok()?.take(SHEBANG_BYTES_MAX).read_to_end(&mut head).ok()?;
        let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
        let interpreter =
            OsStr::from_bytes(line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?);
        let cause = why_not_executable(&directory.join(interpreter))?;
        Some(format!("needs the interpreter {interpreter:?}, which {cause}"))
    })
}

fn why_not_executable(path: &Path) -> Option<&'static str> {
    let test = || Command::new("sh").args(["-c", "test -x \"$0\""]).arg(path).status();
    match path.exists() {
        false => Some("was not found"),
        true if path.is_dir() || test().is_ok_and(|status| !status.success()) => Some("is not executable"),
        true => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// A directory with scripts, and a function that puts its path into a command in place of `DIR`.
    fn scripts() -> (tempfile::TempDir, impl Fn(&str) -> String) {
        let directory = tempfile::tempdir().unwrap();
        for (name, text, mode) in [
            ("calls missing", "#!/bin/sh\nno-such-program\n", 0o755),
            ("exits-126", "#!/bin/sh\nexit 126\n", 0o755),
            ("plain", "#!/bin/sh\n", 0o644),
            ("windows", "#!/bin/sh\r\n", 0o755),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        let path = directory.path().display().to_string();
        (directory, move |command: &str| command.replace("DIR", &path))
    }

    #[test]
    fn a_program_that_the_shell_cannot_find_or_execute_is_an_error() {
        let (_directory, placed) = scripts();
        for command in [
            "no-such-program --flag 'a; b'",
            "DIR/typo.sh $(date) >/dev/null 2>&1",
            "DIR/plain",
            "DIR/windows",
            "DIR",
            "2>/dev/null MODE=fast exec \"DIR/typo.sh\"",
            "cd DIR && ./typo.sh",
            "cat | DIR/typo.sh",
            "read job; DIR/typo.sh \"$job\"",
            "$HOME/no-such-program",
        ] {
            assert!(run(&placed(command), b"job\n", &Watchdog::start().unwrap()).is_err(), "{command}");
        }
    }

    #[test]
    fn exit_codes_126_and_127_of_a_command_that_started_are_results() {
        let (_directory, placed) = scripts();
        for command in [
            "exit 127",
            "'DIR/calls missing'",
            "DIR/exits-126 2>&1",
            "cd DIR && ./exits-126",
            "PATH=DIR exits-126",
            "export PATH=DIR; exits-126",
            "sh",
            "read job; $job",
            "read job; cd \"$job\"; exit 127",
            "work() { return 127; }; work",
            "if false; then no-such-program; fi; exit 127",
        ] {
            let command = placed(command);
            assert_eq!(check_before_run(&command), Ok(()), "{command}");
            assert!(
                matches!(
                    run(&command, b"no-such-program\n", &Watchdog::start().unwrap()).unwrap().code(),
                    Some(126 | 127)
                ),
                "{command}"
            );
        }
    }

    #[test]
    fn only_a_single_pipeline_is_refused_before_it_runs() {
        for (command, is_refused) in [
            ("no-such-program | cat", true),
            ("cd / && cat | no-such-program", true),
            ("no-such-program || true", false),
            ("make && ./built-by-make", false),
        ] {
            assert_eq!(check_before_run(command).is_err(), is_refused, "{command}");
        }
    }

    #[test]
    fn a_command_that_is_empty_or_has_a_syntax_error_is_refused_before_it_runs() {
        for command in ["", " \n", "# a comment", "$FLUMEN_TEST_UNSET", "if", "cat; echo 'open", "cat |"] {
            assert!(check_before_run(command).is_err(), "{command}");
        }
        for command in [":", "# a comment\ncat", "$FLUMEN_TEST_UNSET cat"] {
            assert_eq!(check_before_run(command), Ok(()), "{command}");
        }
    }
}
