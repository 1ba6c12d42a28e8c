//! Mixed-version faults: nodes stop with SIGTERM and restart on the same directories with the other release's
//! binary. The load uses no feature that the earlier release lacks, so downgrades work until the cluster is
//! finalized.

use super::NODES;
use super::faults::FaultInjector;
use crate::error::failed;
use flumen_model::cluster::AdminOperation;
use flumen_model::error::{Code, Error, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The release that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    /// The binary of an earlier release.
    Earlier,
    /// This binary.
    Current,
}

impl Release {
    fn name(self) -> &'static str {
        match self {
            Release::Earlier => "the earlier release",
            Release::Current => "the current release",
        }
    }
}

/// Canonicalizes the path of an earlier release's binary, so that it is not looked up in `PATH`.
pub(super) fn program(file: &Path) -> Result<PathBuf> {
    fs::canonicalize(file)
        .map_err(|error| failed(format!("failed to find the binary {}", file.display()), error))
}

/// A copy of `command` with another binary. The arguments must be ones that both releases accept.
pub(super) fn with_program(program: &Path, command: &Command) -> Command {
    let mut other = Command::new(program);
    other.args(command.get_args());
    other
}

impl FaultInjector {
    /// Does a rolling upgrade. The first node is rolled back once, and a random node is killed while both
    /// releases are running.
    pub(super) fn upgrade(&mut self, down: Duration) -> Result<String> {
        let order = self.rng.shuffled((0..NODES).collect());
        let [first, second, third] = order[..] else { unreachable!("there are three nodes") };
        for node in order {
            // Undo a previous upgrade round.
            self.change(node, Release::Earlier)?;
        }
        self.change(first, Release::Current)?;
        self.change(first, Release::Earlier)?;
        self.change(second, Release::Current)?;
        let killed = self.rng.index(NODES);
        self.kill(&[killed], down, &format!("node {}", killed + 1))?;
        self.wait_until_healthy()?;
        self.change(first, Release::Current)?;
        self.change(third, Release::Current)?;
        Ok(format!(
            "rolling upgrade of all nodes; node {} was rolled back once, and node {} was killed in between",
            first + 1,
            killed + 1
        ))
    }

    /// Checks that a finalization has no effect while a node runs the earlier release, and that the earlier
    /// release cannot start after a later one.
    pub(super) fn finalize(&mut self) -> Result<String> {
        (1..NODES).try_for_each(|node| self.change(node, Release::Current))?;
        self.change(0, Release::Earlier)?;
        // A controller of the earlier release reports success, but knows no higher level.
        let was_rejected =
            match super::growth::admin_operation(&self.fleet.natives()[1..], AdminOperation::Finalize) {
                Err(error) if error.code == Code::Unsupported => true,
                done => done.map(|_| false)?,
            };
        for release in [Release::Current, Release::Earlier, Release::Current] {
            self.change(0, release)?;
        }

        self.admin_operation(AdminOperation::Finalize)?;
        self.wait_until_healthy()?;
        self.wait(Duration::from_secs(1))?;
        self.fleet.terminate(&[0])?;
        self.fleet.set_release(0, Release::Earlier);
        match (was_rejected, self.start(&[0])) {
            (false, Ok(())) => Ok("the cluster was finalized; both releases have the same level".to_owned()),
            (true, Ok(())) => {
                Err(Error::new(Code::Closed, "the earlier release opened a finalized directory"))
            }
            (_, Err(_)) => {
                self.change(0, Release::Current)?;
                Ok("finalize had no effect while the earlier release ran, and succeeded afterwards; the \
                     earlier release no longer starts"
                    .to_owned())
            }
        }
    }

    fn change(&mut self, node: usize, to: Release) -> Result<()> {
        if self.fleet.release(node) == to {
            return Ok(());
        }
        self.context.log_action(format!("SIGTERM for node {}, which restarts with {}", node + 1, to.name()));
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
    fn another_binary_gets_the_same_arguments() {
        let mut today = Command::new("/today/flumen");
        today.args(["start", "--initial-cluster", "1=a:1"]);
        let earlier = with_program(Path::new("/earlier/flumen"), &today);
        assert_eq!(earlier.get_program(), OsStr::new("/earlier/flumen"));
        assert!(earlier.get_args().eq(["start", "--initial-cluster", "1=a:1"]));
        assert!(program(Path::new("no/such/program")).is_err_and(|error| error.message.contains("no/such")));
    }
}
