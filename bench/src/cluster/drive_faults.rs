//! The faults of a drive that is slow, pauses, hangs or fails.

use super::NODES;
use super::faults::{Fault, FaultInjector, seconds};
use super::node_status::{NodeStatus, shards};
use super::small_disk::SmallDisk;
use flumen_model::error::Result;
use std::path::Path;
use std::time::{Duration, Instant};

/// Long enough for the leaders to leave a slow drive.
const SLOW_FOR: Duration = Duration::from_secs(9);

/// The disks that faults act on. They must outlive the nodes.
#[derive(Default)]
pub(super) struct FaultyDisks {
    /// The only drive of one node.
    pub(super) only: Option<SmallDisk>,
    /// The second drive of another node.
    pub(super) second: Option<SmallDisk>,
}

impl FaultyDisks {
    /// Mounts the disks that these faults need.
    pub(super) fn mount(dir: &Path, faults: &[Fault], node: usize) -> Result<FaultyDisks> {
        let mount = |node, suffix| SmallDisk::mount(&dir.join(format!("node-{}{suffix}", node + 1)), node);
        let needs_only = faults.iter().any(|fault| fault.needs_mount() && *fault != Fault::FailDrive);
        Ok(FaultyDisks {
            only: needs_only.then(|| mount(node, "")).transpose()?,
            second: faults
                .contains(&Fault::FailDrive)
                .then(|| mount((node + 1) % NODES, "-drive-2"))
                .transpose()?,
        })
    }
}

impl FaultInjector {
    /// Blocks a disk's writes for `frozen` after each `gap`, or once if there is none.
    pub(super) fn freeze(&mut self, frozen: Duration, gap: Option<Duration>) -> Result<String> {
        let disks = self.disks.clone();
        let disk = disks.only.as_ref().expect("the fault is skipped without its disk");
        let repeats = gap.map_or(String::new(), |_| format!(", repeatedly for {}", seconds(SLOW_FOR)));
        let what = format!("the disk of node {} stops for {} ms{repeats}", disk.node + 1, frozen.as_millis());
        self.context.log_action(what.clone());
        let until = Instant::now() + SLOW_FOR;
        disk.freeze_for(frozen)?;
        while let Some(gap) = gap.filter(|_| Instant::now() < until) {
            self.wait(gap)?;
            disk.freeze_for(frozen)?;
        }
        self.wait_until_caught_up(disk.node).map(|()| what)
    }

    pub(super) fn fail_drive(&mut self, without: Duration) -> Result<String> {
        let disks = self.disks.clone();
        let disk = disks.second.as_ref().expect("the fault is skipped without its disk");
        let (node, subject) = (disk.node, format!("the second drive of node {}", disk.node + 1));
        self.context.log_action(format!("{subject} fails"));
        disk.fail()?;
        self.fleet.wait_for_exit_with(node, "the next start runs without")?;
        self.start(&[node])?;
        self.wait(without)?;
        self.wait_until_healthy()?;
        self.context.log_action(format!("{subject} is replaced"));
        self.fleet.terminate(&[node])?;
        disk.replace()?;
        self.fleet.replace_drive(node, disk.path())?;
        self.start(&[node])?;
        self.wait_while(|this| {
            let natives = this.fleet.natives();
            let is_online =
                shards(natives[node]).is_ok_and(|all| all.iter().all(|shard| shard["offline"].is_null()));
            let is_in_sync = NodeStatus::fetch(&natives, node).is_ok_and(|status| !status.is_out_of_sync);
            (!(is_online && is_in_sync)).then(|| format!("{subject} is not in use again"))
        })?;
        self.wait_until_caught_up(node)?;
        Ok(format!("{subject} failed, and was replaced after {}", seconds(without)))
    }
}
