//! Incremental backups of the cluster onto a further machine, which sometimes loses power during a run. After
//! each run, its disk must satisfy the same invariants as a replica's.

use super::CompactedTopic;
use crate::cluster::backup::back_up_once;
use crate::cluster::sim_node;
use crate::oracle::Invariant;
use crate::rng;
use std::rc::Rc;
use std::time::Duration;

impl CompactedTopic {
    /// Backs up until the workload ends. The run after that must succeed.
    pub(super) async fn back_up_repeatedly(self: Rc<Self>) {
        let context = &self.context;
        let machine = context.cluster.machine("backup", sim_node::ip(context.plan.nodes));
        let mut rng = rng::stream(context.plan.seed, 0x9006);
        let mut has_run = false;
        while context.wait(Duration::from_millis(rng.between(200, 2_000))).await {
            let is_last = context.is_over();
            let acked = self.acked.get();
            // The first run formats the directory, which has its own tests.
            let power_loss = (has_run && !is_last && rng.one_in(3)).then(|| rng.between(1, 40));
            let outcome = back_up_once(&context.plan, &machine, power_loss, rng.fork()).await;
            context.log(|| format!("a backup ends with {outcome:?}"));
            let replicas = self.check_disk("the backup", machine.world(), false);
            match outcome {
                Some(Ok(())) if replicas.iter().all(|replica| replica.end.0 < acked) => {
                    let what = format!("the backup lacks records below {acked}, which were acked before it");
                    self.report(Invariant::AckedRecordsPresent, &what);
                }
                Some(Ok(())) => {
                    has_run = true;
                    self.count("backups", 1);
                    let lacks_tombstones = replicas.iter().any(|replica| replica.horizon.0 > 0);
                    self.count("backups with a tombstone horizon", u64::from(lacks_tombstones));
                }
                Some(Err(error)) if is_last => {
                    self.report(Invariant::RecoversAfterFaults, &format!("the last backup fails: {error}"));
                }
                Some(Err(_)) => self.count("backups that failed", 1),
                None => self.count("backups that lost power", 1),
            }
            if is_last {
                break;
            }
        }
        self.is_backup_done.set(true);
    }
}
