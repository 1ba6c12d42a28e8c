//! The handlers of Activity and ChangeSettings.

use crate::context::RequestContext;
use flumen_engine::activity::ActivityEntry;
use flumen_engine::metadata::{Command, SettingsChange};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_rpc::ChangeMetadata;
use flumen_wire::Empty;
use flumen_wire::node::{ActivityReply, ChangeSettingsRequest};

const YIELD_EVERY_ENTRIES: u32 = 64;

/// No state is kept between pages, so an entry may be missed or repeated if others come or go meanwhile.
pub(crate) async fn activity_page<B: IoBackend>(context: &RequestContext<B>, from: u32) -> ActivityReply {
    let topics = context.shard.topic_activity().await;
    let clients = context.shard.clients().into_iter().skip((from as usize).saturating_sub(1 + topics.len()));
    let clients = clients.map(|client| client.upgrade()?.activity().map(ActivityEntry::Client));
    let others = [ActivityEntry::Shard(Box::new(context.shard.activity()))]
        .into_iter()
        .chain(topics.into_iter().map(ActivityEntry::Topic));
    let mut entries = Vec::new();
    for (entry, next) in others.skip(from as usize).map(Some).chain(clients).zip(from..) {
        if entries.len() >= context.reply_reservation() {
            return ActivityReply { next, entries: entries.into() };
        }
        if let Some(entry) = entry {
            serde_json::to_writer(&mut entries, &entry).expect("an entry has only string keys");
            entries.push(b'\n');
        }
        if next % YIELD_EVERY_ENTRIES == 0 {
            context.shard.backend().yield_now().await;
        }
    }
    ActivityReply { next: 0, entries: entries.into() }
}

pub(crate) async fn change_settings<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ChangeSettingsRequest,
) -> Result<Empty> {
    let set = request.set.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
    let change =
        SettingsChange::parse(request.node, set.chain(request.unset.iter().map(|key| (key.as_str(), None))))?;
    context.router.call_controller(ChangeMetadata(Box::new(Command::Settings(change.clone())))).await?;
    context.access.audit("change settings", &change.to_string());
    context.router.catch_up(&context.shard).await;
    Ok(Empty)
}
