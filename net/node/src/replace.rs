//! A node that has lost its disk is started again with an empty directory under its old number, and asks the others who they are.
//! Whoever hears it has the controller give it the number.

use crate::assembly::Common;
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
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The disk may only not have been mounted: a person has so long to stop the node.
const ASKS_FOR: Duration = Duration::from_secs(10);
/// Whoever has not asked for so long has given up, and the old disk may be back.
const GAVE_UP: Duration = Duration::from_secs(3);

/// Since when a directory asks, and when it last did.
type Asking = (Uuid, Mono, Mono);

/// Does what the head of this file says, until the node ends.
pub(crate) async fn give_numbers<B: IoBackend>(
    backend: B,
    common: Common,
    router: Rc<Router<B>>,
    roster: Rc<Roster>,
) {
    let mut asking: BTreeMap<NodeId, Asking> = BTreeMap::new();
    let mut told = String::new();
    while !common.handle.is_stopped() {
        backend.sleep(LOOK_EVERY).await;
        for (node, who) in roster.take_claims() {
            if !has_asked_long(&mut asking, node, who.directory, backend.now()) {
                continue;
            }
            if let Err(error) = give(&router, node, who).await
                && told != error.message
            {
                tracing::info!(node = node.0, %error, "a node with an empty directory cannot have its number back yet");
                told = error.message;
            }
        }
    }
}

/// Notes that a directory asks, and says whether it has done so for long enough.
fn has_asked_long(asking: &mut BTreeMap<NodeId, Asking>, node: NodeId, directory: Uuid, now: Mono) -> bool {
    let known =
        asking.get(&node).filter(|(known, _, last)| *known == directory && now.since(*last) < GAVE_UP);
    let since = known.map_or(now, |(_, since, _)| *since);
    if known.is_none() {
        let seconds = ASKS_FOR.as_secs();
        tracing::warn!(
            node = node.0, %directory, seconds,
            "a node has come back with an empty directory, which soon takes the place of the old one for good: if its disk is \
             only not mounted, stop the node now"
        );
    }
    asking.insert(node, (directory, since, now));
    now.since(since) >= ASKS_FOR
}

async fn give<B: IoBackend>(router: &Rc<Router<B>>, id: NodeId, who: Identity) -> Result<()> {
    let Identity { directory, shards, batch_bytes_max, .. } = who;
    let replace = Command::ReplaceNode(Member { id, directory, shards, batch_bytes_max });
    router.call_controller(ChangeMetadata(Box::new(replace))).await?;
    tracing::warn!(node = id.0, %directory, "everything that the node had is copied to its new directory");
    Ok(())
}
