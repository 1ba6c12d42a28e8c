//! The security scenario. The cluster enforces ACLs, and the usual clients log in as the admin. Beside them,
//! an operator adds tenants (users with rights on one topic) and revokes their rights, while their clients
//! keep trying. Links are plain and count as TLS; logins, ACLs and quotas are the shipped code.

mod admin;
mod tenant;

use super::checks::Revocations;
use super::context::ClusterContext;
use super::fault::FaultKind;
use super::partition_client::PartitionClient;
use super::plan::ClusterScenario;
use super::producer::Progress;
use super::targeted::targeted;
use crate::rng;
use admin::Admin;
use flumen_io::IoBackend;
use flumen_wire::PartitionMetadata;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The tenants' topic, which the oracle does not track.
pub(super) const TOPIC: &str = "shared";
/// The partition that tenants read. It gets few records, so that fetches are often waiting.
const READ_PARTITION: usize = 0;
/// The partition that tenants write.
const WRITE_PARTITION: usize = 1;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "security",
    "Clients log in, and an operator grants rights, revokes them and deletes users, under all faults.",
    &FaultKind::ALL,
    |_, plan| {
        plan.has_security = true;
        (plan.partitions, plan.producers, plan.large, plan.cores) = (1, 1, 0, plan.cores.min(2));
    },
);

/// The state that the operator and the tenants share.
struct SharedTopic {
    context: Rc<ClusterContext>,
    partitions: Vec<PartitionMetadata>,
    /// The offset after the last acked record of the partition that tenants read.
    end: Cell<u64>,
    revocations: RefCell<Revocations>,
}

/// Makes the cluster enforce and starts the operator, if the plan has security. Returns the operator's
/// progress.
pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<Progress>> {
    if !context.plan.has_security {
        return None;
    }
    let mut admin = Admin::new(context);
    let partitions = admin.prepare_cluster().await?;
    let shared = Rc::new(SharedTopic {
        context: context.clone(),
        partitions,
        end: Cell::new(0),
        revocations: RefCell::default(),
    });
    let progress = Rc::new(Progress::default());
    (0..context.plan.nodes).for_each(|node| drop(context.backend.spawn(shared.clone().watch(node))));
    drop(context.backend.spawn(shared.clone().feed()));
    drop(context.backend.spawn(admin.run(shared, progress.clone())));
    Some(progress)
}

impl SharedTopic {
    /// Records which version of the security tables all shards of a node have applied.
    async fn watch(self: Rc<Self>, node: usize) {
        let context = &self.context;
        let sim_node = &self.context.sim_nodes[node];
        while !context.is_over() {
            let since = context.backend.now().0;
            let reports = sim_node.reports().await;
            let statuses = reports.iter().flat_map(|report| &report.shards).flat_map(|shard| &shard.status);
            let versions: Vec<u64> = statuses.map(|status| status.security_version).collect();
            if let Some(version) = versions.iter().min().filter(|_| versions.len() == context.plan.cores)
                && let Some(process) = sim_node.started_at().filter(|started_at| *started_at < since)
            {
                self.revocations.borrow_mut().applied((node, process), *version, context.backend.now().0);
            }
        }
    }

    /// Produces the records that tenants read.
    async fn feed(self: Rc<Self>) {
        let context = &self.context;
        let mut partition_client = PartitionClient::new(context, "feeder", context.key(0)).of_topic(TOPIC);
        let mut rng = rng::stream(context.plan.seed, 0x8000);
        while !context.is_over() {
            let request = tenant::produce_request(context, READ_PARTITION);
            let response = partition_client.request(flumen_kafka::Api::Produce, &request).await;
            match response.and_then(tenant::produce_result) {
                Some((flumen_kafka::codes::NONE, offset)) => self.end.set(offset as u64 + 1),
                _ => partition_client.find_leader().await,
            }
            context.backend.sleep(Duration::from_millis(rng.between(10, 400))).await;
        }
    }
}
