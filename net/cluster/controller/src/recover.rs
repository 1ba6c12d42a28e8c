//! Forced recovery after the permanent loss of a majority, on an operator's command. Any surviving node can
//! run it, since there may be no controller. In each Raft group that can no longer elect a leader, the
//! replica with the newest log becomes the only voter; the cluster then re-replicates as after any failure.
//! It is safe to interrupt and repeat.

use crate::complete_copies::corrupt_only_copy;
use crate::reassignment_manager::PARTITIONS_PER_COMMAND;
use crate::replica_reports::ReplicaReports;
use flumen_engine::PartitionName;
use flumen_engine::metadata::{Command, MetadataView, Node, NodeState, ShardAddress, TopologyChange};
use flumen_io::IoBackend;
use flumen_model::cluster::{QuorumLoss, ReplicaReport, ReplicaReportScope};
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{CONTROLLER, ChangeMetadata, ForceReconfigure, MetadataVersion, Router};
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The lost nodes may have issued producer ids that no survivor knows of, so this many ids are skipped.
const PRODUCER_IDS_SKIPPED: u32 = 1 << 24;
/// Within this time all nodes learn which nodes are lost, and stop communicating with them.
const FENCING_DELAY: Duration = Duration::from_secs(2);

/// A loss, the location of the surviving replica, and the older offset ranges that no replica has.
type LossPlan = (QuorumLoss, Option<ShardAddress>, Vec<(Offset, Offset)>);

/// Reports what the cluster loses by continuing without the `lost` nodes and, if `is_confirmed`, forces
/// the reconfiguration. Runs on the first core.
///
/// # Errors
/// One of the `lost` nodes responds, or another node does not.
pub async fn recover<B: IoBackend>(
    router: &Rc<Router<B>>,
    lost: &[NodeId],
    is_confirmed: bool,
) -> Result<Vec<QuorumLoss>> {
    let shard = router.local_shard(CONTROLLER)?;
    let controller = shard.require_controller()?;
    let mut plans = plan_losses(router, &controller.view(), lost).await?;
    if is_confirmed {
        tracing::warn!(?lost, "forced recovery: marking nodes as lost; data that only they had is discarded");
        plans.retain(|(loss, ..)| loss.group.is_state());
        force_reconfigurations(router, &controller.view(), &plans).await?;
        mark_lost(router, &controller.view(), lost).await?;
        let version = router.call_controller(MetadataVersion).await?;
        router.backend().sleep(FENCING_DELAY).await;
        let view = controller.view();
        if view.version() < version {
            return Err(Error::new(
                Code::Timeout,
                "this node has not received the latest metadata yet; retry",
            ));
        }
        let partitions = plan_losses(router, &view, lost).await?;
        force_reconfigurations(router, &view, &partitions).await?;
        plans.extend(partitions);
    }
    Ok(plans.into_iter().map(|(loss, ..)| loss).collect())
}

async fn plan_losses<B: IoBackend>(
    router: &Rc<Router<B>>,
    view: &MetadataView,
    lost: &[NodeId],
) -> Result<Vec<LossPlan>> {
    let reject = |message: String| Err(Error::new(Code::InvalidRequest, message));
    if let Some(node) = lost.iter().find(|node| view.node(**node).is_none() && !view.is_removed(**node)) {
        return reject(format!("node {node} is not in this cluster; see `flumen cluster status`"));
    }
    let nodes = || view.nodes().iter().filter(|node| node.state != NodeState::Lost);
    let reports = ReplicaReports::collect(router, nodes(), ReplicaReportScope::All).await;
    match nodes().map(|node| node.id).find(|node| lost.contains(node) != reports.unresponsive.contains(node))
    {
        Some(node) if lost.contains(&node) => {
            return reject(format!(
                "node {node} is still responding; `flumen cluster remove {node}` removes it \
                 without data loss"
            ));
        }
        Some(node) => {
            return reject(format!(
                "node {node} does not respond and may have newer records; start it, or list it as \
                 lost too"
            ));
        }
        None => {}
    }
    if let Some((node, _)) =
        view.failed_shards().find(|(node, _)| !lost.contains(node) && nodes().any(|one| one.id == *node))
        && loss_of(view, RaftGroupId::METADATA, &reports).is_none()
    {
        return reject(format!(
            "a failed drive of node {node} may have newer records; first run `flumen drive retry` or \
             `flumen drive replace` there"
        ));
    }
    let state = [RaftGroupId::METADATA, RaftGroupId::OFFSETS].into_iter();
    let is_lost = |node| {
        lost.contains(&node)
            || view.node(node).is_some_and(|node| node.state == NodeState::Lost || node.is_rebuilding)
    };
    // A sole replica that has moved to a node after the snapshot on which that node now runs.
    let is_empty = |raft_group| matches!(reports.of(raft_group), [(_, only)] if only.last.1 == 0);
    // A partition that was being reassigned away from a lost disk no longer lists that replica.
    let affected = view.partitions().filter(|one| {
        one.reassignment.is_some()
            || (one.replicas.len() == 1 && is_empty(one.raft_group))
            || one
                .replicas
                .iter()
                .any(|replica| is_lost(replica.node) || view.drive(replica.place()).generation > 0)
    });
    Ok(state
        .chain(affected.map(|partition| partition.raft_group))
        .filter_map(|raft_group| loss_of(view, raft_group, &reports))
        .collect())
}

async fn commit<B: IoBackend>(router: &Rc<Router<B>>, command: Command) -> Result<()> {
    router.call_controller(ChangeMetadata(Box::new(command))).await
}

async fn mark_lost<B: IoBackend>(router: &Rc<Router<B>>, view: &MetadataView, lost: &[NodeId]) -> Result<()> {
    commit(router, Command::AllocateProducers { count: PRODUCER_IDS_SKIPPED }).await?;
    let lost = || lost.iter().copied().filter(|node| !view.is_removed(*node));
    // Mark all as offline before marking any as lost: a controller of 0.1.4 may have to enable a feature for
    // that, and waits for every online node.
    let offline = lost().map(|node| Command::SetOffline { node, offline: true });
    for command in offline.chain(lost().map(|node| Command::SetNodeState { node, state: NodeState::Lost })) {
        commit(router, command).await?;
    }
    Ok(())
}

async fn force_reconfigurations<B: IoBackend>(
    router: &Rc<Router<B>>,
    view: &MetadataView,
    losses: &[LossPlan],
) -> Result<()> {
    let shards = |node: &Node| {
        let id = node.id;
        (0..node.shards).map(move |shard| (id, ShardId(shard)))
    };
    let mut candidates = view.nodes().iter().filter(|node| node.is_eligible()).flat_map(shards).cycle();
    let mut by_survivor = BTreeMap::<ShardAddress, Vec<_>>::new();
    let mut empty = Vec::new();
    for (loss, survivor, unrecoverable) in losses {
        let name = PartitionName::in_view(view, loss.group);
        tracing::warn!(
            topic = %name.topic(),
            partition = name.partition(),
            ?loss,
            "forced recovery: continuing without a majority of the voters"
        );
        match survivor {
            Some(place) => by_survivor.entry(*place).or_default().push((loss.group, unrecoverable.clone())),
            None => empty.extend(candidates.next().map(|place| (loss.group, place))),
        }
    }
    for ((node, shard), raft_groups) in by_survivor {
        router.call_node(node, shard, ForceReconfigure(raft_groups)).await?;
    }
    for chunk in empty.chunks(PARTITIONS_PER_COMMAND) {
        commit(router, TopologyChange::RecreateEmpty(chunk.to_vec()).into()).await?;
    }
    Ok(())
}

/// What a Raft group loses; `None` if the responding replicas can elect a leader and have all records. A Raft
/// group whose only remaining replica is corrupt is left unchanged, since an operator may want its files.
fn loss_of(view: &MetadataView, raft_group: RaftGroupId, reports: &ReplicaReports) -> Option<LossPlan> {
    let assigned = view.partition(raft_group);
    if assigned.is_some_and(|(_, assigned)| corrupt_only_copy(view, assigned, reports).is_some()) {
        // `flumen repair` gives up only its corrupt records, and an unfinished copy lacks far more.
        return None;
    }
    let is_current = |one: &ReplicaReport| {
        assigned
            .is_none_or(|(_, assigned)| assigned.replicas.iter().any(|replica| replica.id.0 == one.replica))
    };
    let survivors = || reports.of(raft_group).iter().filter(|(_, one)| is_current(one) && one.last.1 > 0);
    let best = survivors().max_by_key(|(_, one)| (one.last, one.is_whole, one.applied));
    let has_majority = |voters: &Vec<u64>| {
        2 * survivors().filter(|(_, one)| voters.contains(&one.replica)).count() > voters.len()
    };
    let unrecoverable =
        best.map(|(_, best)| missing_everywhere(best, survivors().map(|(_, one)| one))).unwrap_or_default();
    let needs_no_action = match best {
        Some((_, best)) => best.voters.iter().all(has_majority) && unrecoverable.is_empty(),
        None => reports.of(raft_group).iter().any(|(_, one)| one.is_damaged),
    };
    if needs_no_action
        || reports.leader(raft_group).is_some_and(|leader| leader.voters.iter().all(has_majority))
    {
        return None;
    }
    let (topic, partition) =
        assigned.map(|(topic, assigned)| (topic.name.to_string(), assigned.number)).unwrap_or_default();
    let end = best.map(|(_, best)| best.end).unwrap_or_default();
    let records_missing = unrecoverable.iter().map(|(from, to)| to.0 - from.0).sum();
    let survivor = best.map(|(place, _)| *place);
    Some((
        QuorumLoss {
            group: raft_group,
            topic,
            partition,
            keeper: survivor.map(|(node, _)| node),
            end,
            records_missing,
        },
        survivor,
        unrecoverable,
    ))
}

/// The offset ranges that a replica has yet to backfill and that no other replica has.
fn missing_everywhere<'a>(
    survivor: &ReplicaReport,
    survivors: impl Iterator<Item = &'a ReplicaReport>,
) -> Vec<(Offset, Offset)> {
    let missing = |one: &ReplicaReport| {
        one.missing
            .iter()
            .filter(|(from, to)| from < to)
            .map(|(from, to)| *from..*to)
            .collect::<RangeSet<_>>()
    };
    let mut unrecoverable = missing(survivor);
    // A replica that is incomplete without missing any range is corrupt somewhere, so it does not count.
    for one in survivors.filter(|one| one.is_whole || !one.missing.is_empty()) {
        missing(one).gaps(&(Offset(0)..one.end)).for_each(|had| unrecoverable.remove(had));
    }
    unrecoverable.iter().map(|range| (range.start, range.end)).collect()
}
