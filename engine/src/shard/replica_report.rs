//! Replica reports for the controller, and forced reconfiguration after an operator has declared the other
//! replicas lost.

use super::{Shard, shutting_down};
use crate::partition_name::log_partition;
use crate::raft_replica::{RaftReplica, Role};
use flumen_io::IoBackend;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_replication::Driver;
use std::time::Duration;

/// A scan yields the core after this many partitions.
const PARTITIONS_PER_YIELD: usize = 128;
/// The interval between the steps of a forced reconfiguration.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of a whole forced reconfiguration.
const FORCE_RECONFIGURE_TIMEOUT: Duration = Duration::from_secs(20);

impl<B: IoBackend> Shard<B> {
    /// Reports the state of the selected replicas.
    ///
    /// # Errors
    /// The shard shuts down.
    pub async fn replica_report(&self, scope: ReplicaReportScope) -> Result<Vec<ReplicaReport>> {
        if scope != ReplicaReportScope::Led {
            self.wait_for_file_check().await;
        }
        let state = self
            .internal_raft_groups()
            .filter_map(|raft_group| self.with_replica(raft_group, |one| self.replica_status(one)));
        let view = self.view();
        let mut statuses = state.collect::<Vec<_>>();
        for some in self.partitions().chunks(PARTITIONS_PER_YIELD) {
            let selected = some.iter().filter(|one| match scope {
                ReplicaReportScope::Moving => {
                    view.partition(one.raft_group()).is_some_and(|(_, placed)| placed.reassignment.is_some())
                }
                ReplicaReportScope::Led => one.is_serving(),
                ReplicaReportScope::All => true,
            });
            statuses.extend(selected.map(|one| ReplicaReport {
                bytes: one.bytes(),
                bytes_per_second: one.load.bytes_per_second(),
                ..self.replica_status(&**one)
            }));
            self.backend.yield_now().await;
        }
        if scope != ReplicaReportScope::Led {
            // Other nodes delete their copies based on this report, so a power loss must not bring a gap
            // back.
            self.log.written().await;
        }
        if self.closing.get() { Err(shutting_down()) } else { Ok(statuses) }
    }

    fn replica_status(&self, replica: &dyn RaftReplica<B>) -> ReplicaReport {
        let log = replica.log();
        let driver = replica.driver().borrow();
        let raft_group = log.raft_group();
        let id = log.state().replica.0;

        let Some(driver) = driver.as_ref() else {
            return ReplicaReport {
                group: raft_group,
                replica: id,
                is_damaged: true,
                ..ReplicaReport::default()
            };
        };

        let fence = self.reconfigurations.borrow().get(&raft_group).and_then(|way| way.fence(driver));
        ReplicaReport {
            group: raft_group,
            replica: id,
            serves: matches!(Role::of(Some(driver), log), Role::Leader(_)),
            is_damaged: log.corrupt_range().is_some(),
            is_whole: log.is_complete()
                && !log.has_diverged.get()
                && !self.jobs.catch_up.is_writing(raft_group)
                && !self.jobs.catch_up.is_backfilling(raft_group),
            applied: driver.applied_index().0,
            last: (driver.term_at(driver.last_index()).unwrap_or_default().0, driver.last_index().0),
            end: log.high_watermark(),
            missing: log.missing(),
            is_full: !self.has_free_space(),
            fence: fence.map(|(ticket, index)| (ticket, index.0)),
            voters: driver
                .conf()
                .electorates()
                .map(|voters| voters.iter().map(|id| id.0).collect())
                .collect(),
            ..ReplicaReport::default()
        }
    }

    /// Makes replicas here the only voters of their Raft groups, with the data that they have or can still
    /// fetch. Each is given with the offset ranges that no replica has. See [`Driver::force_reconfigure`].
    ///
    /// # Errors
    /// A timeout; the call may be retried.
    pub async fn force_reconfigure(
        &self,
        abandoned: Vec<(RaftGroupId, Vec<(Offset, Offset)>)>,
    ) -> Result<()> {
        let mut raft_groups: Vec<RaftGroupId> = abandoned.iter().map(|(raft_group, _)| *raft_group).collect();
        let until = self.backend.now().plus(FORCE_RECONFIGURE_TIMEOUT);
        raft_groups.iter().for_each(|raft_group| {
            log_partition!(
                warn,
                self.partition_name(*raft_group),
                "forced reconfiguration: this replica continues as the only voter; data that only \
                 other replicas had is lost"
            )
        });

        // A backfill would otherwise wait forever for the ranges that no replica has.
        self.jobs.catch_up.abandon(abandoned);
        while !raft_groups.is_empty() && self.backend.now() < until && !self.closing.get() {
            raft_groups.retain(|raft_group| {
                self.with_replica(*raft_group, |replica| self.force_reconfigure_one(replica)) != Some(true)
            });
            self.flush();
            self.backend.sleep(STEP_INTERVAL).await;
        }

        raft_groups.first().map_or(Ok(()), |raft_group| {
            let message =
                format!("forced reconfiguration timed out; check the log of node {} and retry", self.node);
            Err(self.partition_name(*raft_group).error(Code::Timeout, &message))
        })
    }

    fn force_reconfigure_one(&self, replica: &dyn RaftReplica<B>) -> bool {
        let mut driver = replica.driver().borrow_mut();
        let is_abandoned =
            |range: &(Offset, Offset)| self.jobs.catch_up.next_chunk(replica.log().raft_group(), *range).1;
        let is_sole = !replica.log().missing().first().is_some_and(is_abandoned)
            && driver.as_mut().is_some_and(Driver::force_reconfigure);
        driver.iter_mut().filter(|_| is_sole).for_each(|driver| driver.campaign(self.now_ticks()));
        self.mark_dirty(replica);
        is_sole
    }
}
