//! Scenarios with slow and failed drives, racks and five replicas, and the operator who repairs and
//! configures them.

use super::context::ClusterContext;
use super::fault::{ClusterFault, FaultKind, Target};
use super::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX, draw_fault};
use super::sim_node::{self, SimNode};
use super::targeted::{one_by_one, targeted};
use super::{Feature, RECOVERY_TIMEOUT, REPLICAS, combined, topology};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_io::mem::Rate;
use flumen_model::node::live::{DEFAULT_LEADER_RACKS, FOLLOWER_FETCH, MAINTENANCE, METADATA_VOTERS};
use flumen_model::{NodeId, ShardId};
use flumen_wire::node::ChangeSettingsRequest;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The mount point of a node's second drive.
pub(super) const SECOND_DRIVE: &str = "/more";

const SLOW: [FaultKind; 3] = [FaultKind::LaggingDisk, FaultKind::PausingDisk, FaultKind::HangingDisk];
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

pub(super) const SCENARIOS: [ClusterScenario; 5] = [
    targeted(
        "slow-leader",
        "The leader's disk lags, pauses or hangs, and other faults follow.",
        &FaultKind::ALL,
        |rng, plan| {
            plan.has_aggressive_clients = true;
            plan.has_slow_disks = rng.one_in(3);
            plan.cores = plan.cores.min(2);
            add_slow_leader(rng, plan);
        },
    ),
    targeted(
        "failed-drive",
        "A node's second drive fails, and is replaced or repaired.",
        &FaultKind::ALL,
        add_failed_drive,
    ),
    targeted(
        "racks",
        "Consumers fetch from followers, while the preferred racks and the nodes in maintenance change.",
        &FaultKind::ALL,
        |rng, plan| {
            (plan.has_racks, plan.cores) = (true, plan.cores.min(2));
            add_slow_leader(rng, plan);
        },
    ),
    targeted(
        "five-replicas",
        "Two of five nodes die; the other three must keep serving.",
        &[FaultKind::KillTwo],
        |rng, plan| {
            use_five_replicas(rng, plan);
            one_by_one(plan);
        },
    ),
    targeted(
        "hardware",
        "Any combination of slow and failed drives, racks, five replicas, and the features of `combined`.",
        &topology::KINDS,
        |rng, plan| {
            if rng.one_in(3) {
                use_five_replicas(rng, plan);
            }
            combined::combine(rng, plan);
            plan.has_racks = rng.coin();
            if rng.coin() {
                add_slow_leader(rng, plan);
            }
            // Three replicas survive only one permanent loss.
            let has_loss =
                plan.features.contains(&Feature::Corruption) || plan.changes.contains(&topology::Change::Die);
            if (!has_loss || plan.replicas > REPLICAS) && !plan.changes.contains(&topology::Change::Remove) {
                add_failed_drive(rng, plan);
            }
        },
    ),
];

fn add_slow_leader(rng: &mut Rng, plan: &mut ClusterPlan) {
    let fault = draw_fault(rng, &SLOW, OUTAGE_MAX);
    // The longer ones outlast the detection of a slow drive.
    let duration = if fault.kind == FaultKind::HangingDisk {
        fault.duration
    } else {
        Duration::from_secs(rng.between(2, 10))
    };
    plan.faults.insert(0, ClusterFault { target: Target::Leader, duration, ..fault });
}

fn add_failed_drive(rng: &mut Rng, plan: &mut ClusterPlan) {
    (plan.drives, plan.cores) = (2, 2);
    let mut fault = draw_fault(rng, &[FaultKind::FailedDrive], OUTAGE_MAX);
    fault.duration += Duration::from_secs(rng.below(8));
    plan.faults.insert(rng.index(plan.faults.len() + 1), fault);
}

fn use_five_replicas(rng: &mut Rng, plan: &mut ClusterPlan) {
    plan.nodes = 5;
    plan.replicas = 5;
    plan.cores = 1;
    for fault in &mut plan.faults {
        fault.other = 1 + rng.index(4);
        if matches!(fault.target, Target::Node(_)) {
            fault.target = Target::Node(rng.index(5));
        }
    }
}

/// Applies the plan's settings.
pub(super) async fn begin(context: &Rc<ClusterContext>) {
    if context.plan.replicas > REPLICAS {
        set(context, None, METADATA_VOTERS, "5").await;
        if context.plan.is_one_by_one {
            // The new voters must have joined before two nodes die.
            context.wait(Duration::from_secs(5)).await;
        }
    }
    if context.plan.has_racks {
        set(context, None, FOLLOWER_FETCH, "true").await;
        drop(context.backend.spawn(move_leaders(context.clone())));
    }
}

async fn move_leaders(context: Rc<ClusterContext>) {
    let mut rng = rng::stream(context.plan.seed, 0xb0a0);
    while context.wait(Duration::from_millis(rng.between(100, 4_000))).await && !context.are_faults_over() {
        let node = NodeId(1 + rng.index(context.plan.first_nodes()) as u32);
        match rng.coin() {
            true => set(&context, Some(node), MAINTENANCE, &rng.coin().to_string()).await,
            false => set(&context, None, DEFAULT_LEADER_RACKS, ["a", "b,a", "c", ""][rng.index(4)]).await,
        }
    }
}

/// Starts or ends the maintenance of the node with an index.
pub(super) async fn set_maintenance(context: &ClusterContext, node: usize, is_on: bool) {
    set(context, Some(NodeId(node as u32 + 1)), MAINTENANCE, &is_on.to_string()).await;
}

/// Tries each node once.
async fn set(context: &ClusterContext, node: Option<NodeId>, key: &str, value: &str) {
    context.log(|| format!("ADMIN: {key}={value} for {node:?}"));
    let request =
        ChangeSettingsRequest { node, set: vec![(key.to_owned(), value.to_owned())], unset: Vec::new() };
    for sim_node in context.used() {
        let mut client = NativeClient::at(&context.backend, "operator", sim_node::native(sim_node.number));
        if let Response::Ok(_) = client.request(ShardId(0), &request).await {
            return context.count(&format!("hardware: {key} set"), 1);
        }
    }
}

/// Fails a node's second drive. After the fault's duration, the operator stops the node and replaces or
/// repairs the drive.
pub(super) async fn fail_drive(context: &ClusterContext, sim_node: &SimNode, fault: &ClusterFault) {
    if !sim_node.is_used() {
        return;
    }
    sim_node.inject_disk_errors();
    sim_node
        .change_faults(|faults| faults.disk.write_error = Rate::per_million(1_000_000).on(&[SECOND_DRIVE]));
    let until = context.backend.now().plus(fault.duration);
    while context.until(until.since(context.backend.now()), || sim_node.must_exit()).await {
        sim_node.process().kill();
    }
    let has_failed_shard =
        sim_node.reports().await.iter().flat_map(|core| &core.shards).any(|shard| shard.is_offline);
    context.count("hardware: nodes that ran without a drive", has_failed_shard.into());
    sim_node.set_held(true);
    sim_node.change_faults(|faults| faults.disk.write_error = Default::default());
    let is_replaced = !fault.severity.is_multiple_of(4);
    if is_replaced {
        sim_node.remove_second_drive();
    }
    let until = context.backend.now().plus(RECOVERY_TIMEOUT);
    while let Err(error) = run_drive_command(context, sim_node, is_replaced).await {
        if context.backend.now() > until {
            return context
                .report(Invariant::RecoversAfterFaults, format!("`flumen drive` keeps failing: {error}"));
        }
        context.backend.sleep(RETRY_BACKOFF).await;
    }
    context.count(if is_replaced { "hardware: drives replaced" } else { "hardware: drives repaired" }, 1);
    sim_node.set_held(false);
}

/// Runs `flumen drive replace` or `flumen drive retry`, which other faults can interrupt.
async fn run_drive_command(
    context: &ClusterContext,
    sim_node: &SimNode,
    is_replaced: bool,
) -> Result<(), String> {
    let data = sim_node::data(context.plan.drives);
    let result = Arc::new(OnceLock::new());
    let shared = result.clone();
    let main = move |backend| async move {
        let _ = shared.set(match is_replaced {
            true => {
                flumen_simulated_node::replace_drive(&backend, (&data, 1), false, &sim_node::limits()).await
            }
            false => flumen_simulated_node::retry_drive(&backend, (&data, 1), &sim_node::limits()).await,
        });
    };
    sim_node.machine.start(|_| vec![main]).ended().await;
    result.get().ok_or("it was killed")?.as_ref().map(drop).map_err(ToString::to_string)
}
