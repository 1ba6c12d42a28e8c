//! Two releases in one cluster: nodes end as they are told to, and come back over the same directories with the other program.
//! Nothing is asked for here that the earlier one cannot read, so there is a way back until it is closed by an order.

use super::NODES;
use super::faults::FaultInjector;
use crate::error::failed;
use flumen_model::cluster::Order;
use flumen_model::error::{Code, Error, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// What a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    /// The program of an earlier release.
    Earlier,
    /// This program.
    Current,
}

impl Release {
    fn name(self) -> &'static str {
        match self {
            Release::Earlier => "the earlier release",
            Release::Current => "today's release",
        }
    }
}

/// The program of an earlier release, as a path that is no command of the shell's.
pub(super) fn program(file: &Path) -> Result<PathBuf> {
    fs::canonicalize(file).map_err(|error| failed(format!("there is no program {}", file.display()), error))
}

/// The same command for another program: it has had these words since it first formed clusters.
pub(super) fn with_program(program: &Path, command: &Command) -> Command {
    let mut other = Command::new(program);
    other.args(command.get_args());
    other
}

impl FaultInjector {
    /// All nodes go from the earlier release to today's, one after the other. The first one goes back once, and while both
    /// releases are there any node is killed.
    pub(super) fn upgrade(&mut self, down: Duration) -> Result<String> {
        let order = self.rng.shuffled((0..NODES).collect());
        let [first, second, third] = order[..] else { unreachable!("there are three nodes") };
        for node in order {
            // After another such round.
            self.change(node, Release::Earlier)?;
        }
        self.change(first, Release::Current)?;
        self.change(first, Release::Earlier)?;
        self.change(second, Release::Current)?;
        let killed = self.rng.below(NODES);
        self.kill(&[killed], down, &format!("node {}", killed + 1))?;
        self.wait_until_healthy()?;
        self.change(first, Release::Current)?;
        self.change(third, Release::Current)?;
        Ok(format!(
            "all nodes were upgraded, one after the other; node {} went back once, and node {} was killed between",
            first + 1,
            killed + 1
        ))
    }

    /// While a node of the earlier release is there, nothing is turned on that it cannot read. Then everything is, and it is refused.
    pub(super) fn finalize(&mut self) -> Result<String> {
        (1..NODES).try_for_each(|node| self.change(node, Release::Current))?;
        self.change(0, Release::Earlier)?;
        let is_held = match super::growth::admin_operation(&self.fleet.natives()[1..], Order::Finalize) {
            Err(error) if error.code == Code::Unsupported => true,
            done => done.map(|_| false)?,
        };
        if is_held {
            self.change(0, Release::Current)?;
            self.admin_operation(Order::Finalize)?;
            self.wait_until_healthy()?;
            self.wait(Duration::from_secs(1))?;
        }
        self.fleet.terminate(&[0])?;
        self.fleet.set_release(0, Release::Earlier);
        match (is_held, self.start(&[0])) {
            (false, started) => {
                started.map(|()| "the cluster was finalized: both releases read the same".to_owned())
            }
            (true, Ok(())) => {
                Err(Error::new(Code::Closed, "the earlier release opens a directory that was finalized"))
            }
            (true, Err(_)) => {
                self.change(0, Release::Current)?;
                Ok("finalize was refused beside the earlier release and granted without it, which is refused since".to_owned())
            }
        }
    }

    fn change(&mut self, node: usize, to: Release) -> Result<()> {
        if self.fleet.release(node) == to {
            return Ok(());
        }
        self.context.log_action(format!(
            "SIGTERM for node {}, which comes back with {}",
            node + 1,
            to.name()
        ));
        self.fleet.terminate(&[node])?;
        self.fleet.set_release(node, to);
        self.start(&[node])?;
        self.wait_until_healthy()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;

    #[test]
    fn another_program_is_started_with_the_same_words() {
        let mut today = Command::new("/today/flumen");
        today.args(["start", "--form", "1=a:1"]);
        let earlier = with_program(Path::new("/earlier/flumen"), &today);
        assert_eq!(earlier.get_program(), OsStr::new("/earlier/flumen"));
        assert!(earlier.get_args().eq(["start", "--form", "1=a:1"]));
        assert!(program(Path::new("no/such/program")).is_err_and(|error| error.message.contains("no/such")));
    }
}
