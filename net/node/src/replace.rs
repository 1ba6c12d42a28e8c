//! A node that has lost its disk is started again with an empty directory under its old number, and asks the others who they are.
//! Whoever hears it has the controller give it the number.

use crate::assembly::NodeContext;
use flumen_cores::{ChangeMetadata, Router};
use flumen_engine::metadata::{Command, Member};
use flumen_io::{IoBackend, Mono};
use flumen_model::{NodeId, Result};
use flumen_peers::{Identity, Roster};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

/// How often it is looked who has asked. He asks several times a second until he is known.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The disk may only not have been mounted: a person has so long to stop the node.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Whoever has not asked for so long has given up, and the old disk may be back.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// Since when a directory asks, and when it last did.
type Claim = (Uuid, Mono, Mono);

/// Does what the head of this file says, until the node ends.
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
                tracing::info!(node = node.0, %error, "a node with an empty directory cannot have its number back yet");
                last_logged = error.message;
            }
        }
    }
}

/// Notes that a directory asks, and says whether it has done so for long enough.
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
            "a node has come back with an empty directory, which soon takes the place of the old one for good: if its disk is \
             only not mounted, stop the node now"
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
    tracing::warn!(node = id.0, %directory, "everything that the node had is copied to its new directory");
    Ok(())
}
