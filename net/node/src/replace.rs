//! Disk replacement. A node that has lost its disk restarts with an empty directory and its old id, and
//! introduces itself to its peers. A peer that sees this has the controller assign the id to the new
//! directory.

use crate::assembly::NodeContext;
use flumen_engine::metadata::{Command, Member};
use flumen_io::{IoBackend, Mono};
use flumen_model::{NodeId, Result};
use flumen_peers::{Identity, Roster};
use flumen_rpc::{ChangeMetadata, Router};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

/// How often claims are checked. The claiming node repeats its claim several times per second until it is
/// accepted.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that an operator has to stop the node, in case its disk is merely not mounted.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// A claim expires if it is not repeated for this long, since the old disk may be back.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// The claiming directory, and the times of its first and its latest claim.
type Claim = (Uuid, Mono, Mono);

/// Replaces the directories of members that come back empty, until the node stops.
pub(crate) async fn run_disk_replacement<B: IoBackend>(
    backend: B,
    context: NodeContext,
    router: Rc<Router<B>>,
    roster: Rc<Roster>,
) {
    let mut claims: BTreeMap<NodeId, Claim> = BTreeMap::new();
    let mut last_logged = String::new();
    while !context.handle.is_stopped() {
        backend.sleep(POLL_INTERVAL).await;
        for (node, identity) in roster.take_claims() {
            if !is_past_grace_period(&mut claims, node, identity.directory, backend.now()) {
                continue;
            }
            if let Err(error) = replace_directory(&router, node, identity).await
                && last_logged != error.message
            {
                tracing::info!(
                    node = node.0,
                    %error,
                    "failed to replace the data directory of a node; retrying"
                );
                last_logged = error.message;
            }
        }
    }
}

/// Records a claim, and returns whether the directory has been claiming the id for the whole grace period.
fn is_past_grace_period(
    claims: &mut BTreeMap<NodeId, Claim>,
    node: NodeId,
    directory: Uuid,
    now: Mono,
) -> bool {
    let known =
        claims.get(&node).filter(|(known, _, last)| *known == directory && now.since(*last) < CLAIM_TIMEOUT);
    let since = known.map_or(now, |(_, since, _)| *since);
    if known.is_none() {
        let seconds = GRACE_PERIOD.as_secs();
        tracing::warn!(
            node = node.0, %directory, seconds,
            "node restarted with an empty directory, which will soon replace the old one permanently; \
             if its disk is merely not mounted, stop the node now"
        );
    }
    claims.insert(node, (directory, since, now));
    now.since(since) >= GRACE_PERIOD
}

async fn replace_directory<B: IoBackend>(
    router: &Rc<Router<B>>,
    id: NodeId,
    identity: Identity,
) -> Result<()> {
    let Identity { directory, shards, batch_bytes_max, .. } = identity;
    let replace = Command::ReplaceNode(Member { id, directory, shards, batch_bytes_max });
    router.call_controller(ChangeMetadata(Box::new(replace))).await?;
    tracing::warn!(
        node = id.0,
        %directory,
        "replaced the data directory of a node; re-replicating all its partitions"
    );
    Ok(())
}
