//! The deletion of the objects of deleted topics, by the controller. Those of unknown topics stay.

use super::history::delete_own;
use super::keys::{self, PartitionKeys};
use super::{Context, StoreClient};
use crate::metadata::{Command, TieringChange};
use crate::tiered::ClaimState;
use flumen_io::IoBackend;
use flumen_model::{Mono, RaftGroupId, Result, TopicId};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A deleted topic is purged again after this time, by which its last uploads have ended.
const SECOND_PURGE_DELAY: Duration = Duration::from_secs(600);

/// The last attempt for a topic.
struct Attempt {
    state: ClaimState,
    next_at: Mono,
    has_purged: bool,
}

pub(super) async fn run<B: IoBackend>(context: Rc<Context<B>>) {
    let shard = &context.shard;
    let mut attempts = BTreeMap::<TopicId, Attempt>::new();
    while !shard.is_closing() {
        shard.backend.sleep(INTERVAL).await;
        let view = shard.view();
        let is_controller = shard.leader_of(RaftGroupId::METADATA) == Some(shard.node);
        let (Some(tiering), Ok(client)) = (view.tiering(), context.client()) else { continue };
        attempts.retain(|id, _| is_controller && tiering.topics.contains_key(id));
        context.failing_purges.borrow_mut().retain(|id, _| attempts.contains_key(id));
        for (id, name) in
            tiering.topics.iter().filter(|(id, _)| is_controller && view.topic_by_id(**id).is_none())
        {
            let state = context.claim().state;
            let now = shard.backend.now();
            let forget = || shard.propose_metadata(Command::Tiering(TieringChange::Purged(*id)));
            if state == ClaimState::Detached {
                forget();
            }
            let last = attempts.get(id);
            if !state.writes() || last.is_some_and(|last| last.state == state && now < last.next_at) {
                continue;
            }
            let result = purge(&context, &client, &keys::topic(client.cluster, name, *id)).await;
            let is_second = last.is_some_and(|last| last.has_purged && now >= last.next_at);
            match &result {
                Ok(())
                    if is_second
                        && (state, context.claim().state) == (ClaimState::Owner, ClaimState::Owner) =>
                {
                    forget()
                }
                Ok(()) => drop(context.failing_purges.borrow_mut().remove(id)),
                Err(error) => {
                    tracing::warn!(
                        topic = %name,
                        %error,
                        "failed to delete the objects of a deleted topic; retrying"
                    );
                    context.failing_purges.borrow_mut().insert(*id, name.clone());
                }
            }
            let next_at =
                shard.backend.now().plus(if result.is_ok() { SECOND_PURGE_DELAY } else { RETRY_INTERVAL });
            attempts.insert(*id, Attempt { state, next_at, has_purged: result.is_ok() || is_second });
        }
    }
}

async fn purge<B: IoBackend>(context: &Context<B>, client: &StoreClient<B>, topic: &str) -> Result<()> {
    let partitions = client.folders(topic).await?;
    let all = Vec::from_iter(
        partitions.iter().filter_map(|name| Some(PartitionKeys::new(topic, name.parse().ok()?))),
    );
    let parse = |text: String| {
        Some((keys::parse_manifest(&text).or(keys::parse_extent(&text).map(|(_, name)| name))?, text))
    };
    // The manifests go first, so that no restore finds one without its objects.
    for folder in all.iter().map(|keys| &keys.manifests).chain(all.iter().map(|keys| &keys.data)) {
        let mut cursor = String::new();
        while let names @ [.., last] = &client.list(folder, &cursor).await?[..] {
            delete_own(context, client, folder, names.iter().cloned().filter_map(parse).collect()).await?;
            cursor = last.clone();
        }
    }
    client.check_marker().await
}
