//! The process that kills the commands of a `queue consume --exec` worker if the worker dies. The node gives
//! their jobs to other workers at once, so a command that ran on could finish after the next job with its
//! key. `flumen dev` has one for its command too.
//!
//! The commands stay in the worker's process group, where Ctrl-C reaches them and they may use the terminal.

use flumen_model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// Each line of input has a pattern for the tags of the running commands, and then their pids. At its end,
/// the script stops them and their descendants level by level, so that none forks or changes its parent, and
/// then kills all. The tag in the environment finds a descendant whose parent has already exited.
///
/// It first waits for the worker's exit, which comes after the end of the input. That exit can orphan the
/// process group, and the kernel then hangs up on the group if a member is stopped. The command would die
/// before its children are found. The line `now` skips that wait.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
tags= level= all= polls=0
while read -r first rest; do
    [ "$first" != now ] || { polls=1000; break; }
    tags=$first level=$rest
done
while [ -n "$tags" ] && [ $((polls += 1)) -le 1000 ]; do
    grep -q "^PPid:[[:space:]]*$PPID\$" /proc/$$/status || break
done
[ -z "$tags" ] || for file in $(grep -lE "FLUMEN_COMMAND_TAG=($tags)" /proc/[0-9]*/environ); do
    file=${file#/proc/}
    level="$level ${file%/environ}"
done
while [ -n "$level" ]; do
    kill -s STOP $level
    all="$all $level"
    set -- $level
    level=
    for file in $(IFS='|'; grep -lE "^PPid:[[:space:]]*($*)\$" /proc/[0-9]*/status); do
        file=${file#/proc/}
        level="$level ${file%/status}"
    done
done
[ -z "$all" ] || kill -s KILL $all
"#;

pub(crate) struct Watchdog(Mutex<State>);

struct State {
    process: Child,
    /// The pid of each command by its tag; `None` while it starts.
    commands: BTreeMap<u64, Option<u32>>,
}

impl Watchdog {
    pub(crate) fn start() -> Result<Watchdog> {
        let process = Command::new("sh")
            .args(["-c", SCRIPT, "flumen-watchdog"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(|error| {
                Error::new(
                    Code::InvalidRequest,
                    format!("failed to start sh, which supervises commands: {error}"),
                )
            })?;
        Ok(Watchdog(Mutex::new(State { process, commands: BTreeMap::new() })))
    }

    /// Starts a command, and watches it until `wait` returns.
    pub(crate) fn run<T>(
        &self,
        command: &mut Command,
        wait: impl FnOnce(Child) -> io::Result<T>,
    ) -> io::Result<T> {
        let tag = RandomState::new().hash_one(());
        // The worker can die before it has learned the pid.
        self.update(|commands| commands.insert(tag, None));
        let result = command.env("FLUMEN_COMMAND_TAG", tag.to_string()).spawn().and_then(|child| {
            self.update(|commands| commands.insert(tag, Some(child.id())));
            wait(child)
        });
        self.update(|commands| commands.remove(&tag));
        result
    }

    /// Kills the running commands and their descendants. The watchdog then exits.
    pub(crate) fn kill_commands(&self) {
        let process = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner).process;
        if let Some(mut input) = process.stdin.take() {
            // Both fail only if an operator has killed the watchdog.
            let _ = input.write_all(b"now\n");
            let _ = process.wait();
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Option<u32>>) -> T) {
        let State { process, commands } = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        change(commands);
        let tags = Vec::from_iter(commands.keys().map(u64::to_string)).join("|");
        let pids = Vec::from_iter(commands.values().flatten().map(u32::to_string)).join(" ");
        let line = format!("{tags} {pids}\n");
        if let Some(input) = &mut process.stdin {
            // The jobs can go on without a watchdog that an operator has killed.
            let _ = input.write_all(line.as_bytes());
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_command_whose_pid_is_not_known_yet_is_killed_too() {
        let (watchdog, tag) = (Watchdog::start().unwrap(), RandomState::new().hash_one(()));
        watchdog.update(|commands| commands.insert(tag, None));
        let mut command =
            Command::new("sleep").arg("10").env("FLUMEN_COMMAND_TAG", tag.to_string()).spawn().unwrap();
        watchdog.kill_commands();
        assert_eq!(command.wait().unwrap().signal(), Some(9));
    }
}
