//! The warning about sole replicas that were lost when an empty directory took over this node's id. The old
//! disk may be intact, and only unmounted. A file lists them, and the warning lasts until an operator deletes it.

use crate::assembly::NodeContext;
use crate::state_file;
use flumen_engine::Shard;
use flumen_engine::metadata::{MetadataView, Partition};
use flumen_io::IoBackend;
use flumen_model::NodeId;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

const FILE: &str = "lost-replicas";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Lists the lost replicas if this directory has just replaced another, and warns while that list exists.
pub(crate) async fn report<B: IoBackend>(context: NodeContext, shard: Rc<Shard<B>>, has_just_joined: bool) {
    let backend = shard.backend();
    let data = &context.config.data;
    let path = data.join(FILE);
    let view = shard.view();
    let is_new =
        view.node(shard.node()).is_some_and(|own| own.is_rebuilding || (has_just_joined && own.joined_later));
    let lost = if is_new { recreated_on(&view, shard.node()) } else { Vec::new() };
    if !lost.is_empty() {
        tracing::error!(count = lost.len(), list = %path.display(),
            "partitions whose only replica was on this node's previous disk have restarted empty");
        if let Err(error) = state_file::write_text(backend, data, FILE, &(lost.join("\n") + "\n")).await {
            tracing::error!(%error, ?lost, "failed to write the list of lost replicas");
        }
    }
    let warning = format!(
        "node {} has replaced its disk, and the partitions in {} have lost their only replica. If the old disk is \
         intact, see \"Get records from a replaced disk\" in docs/recovery.md. Delete that file to end this warning",
        shard.node(),
        path.display()
    );
    while !context.handle.is_stopped() {
        match backend.path_kind(&path).await {
            Ok(_) => shard.warnings().set(FILE, warning.clone(), None),
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            // The shards report a failing drive.
            Err(_) => {}
        }
        backend.sleep(POLL_INTERVAL).await;
    }
    shard.warnings().clear(FILE);
}

/// The partitions that have restarted empty on a node, as `topic/number`.
fn recreated_on(view: &MetadataView, node: NodeId) -> Vec<String> {
    let is_recreated = |one: &Partition| {
        let is_initial = one.on(node).is_some_and(|own| one.initial_replicas.ids().any(|id| id == own.id));
        one.leader_epoch_base > 0 && is_initial
    };
    let all = view.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.filter(|(_, one)| is_recreated(one))
        .map(|(topic, one)| format!("{}/{}", topic.name, one.number))
        .collect()
}
