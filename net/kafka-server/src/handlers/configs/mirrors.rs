//! The keys of DescribeConfigs by which a mirror gets what Kafka's protocol has no request for.

use super::{ConfigEntry, source_of};
use crate::context::RequestContext;
use flumen_engine::metadata::{LinkPhase, MirrorLink, Topic};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::source::{MIRROR_FINISHED, MIRROR_ORIGIN, MIRROR_USERS};
use flumen_model::node::topic::{SettingType, Source};
use flumen_model::{Offset, Result};
use flumen_rpc::mirror::ReadFinishedJobs;
use std::time::Duration;

const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

fn entry(key: &str, value: String) -> ConfigEntry {
    ConfigEntry {
        name: key.to_owned(),
        setting_type: SettingType::String,
        values: vec![(key.to_owned(), source_of(Source::Topic), value)],
        about: "",
        read_only: true,
    }
}

/// See [`MIRROR_ORIGIN`].
pub(super) fn origin(link: &MirrorLink) -> Vec<ConfigEntry> {
    let ends = link.ends.iter().filter(|_| link.phase == LinkPhase::Promoted).map(ToString::to_string);
    let first = format!("{} {}", link.source_topic, link.since.0);
    std::iter::once(first).chain(ends).map(|value| entry(MIRROR_ORIGIN, value)).collect()
}

/// The version in a key that requests the users.
pub(super) fn known_version(key: &str) -> Option<u64> {
    key.strip_prefix(MIRROR_USERS)?.parse().ok()
}

/// See [`MIRROR_USERS`].
pub(super) fn users<B: IoBackend>(context: &RequestContext<B>, known: u64) -> Result<Vec<ConfigEntry>> {
    context.access.authorize_credentials()?;
    let view = context.view();
    let version = view.security().version();
    let mut texts = Vec::new();
    if version > known {
        texts.extend(view.security().users_and_quotas().map(SecurityChange::to_text));
        context.access.audit("read credentials for a mirror", &format!("{} users and quotas", texts.len()));
    }
    let key = format!("{MIRROR_USERS}{known}");
    let first = format!("{version} {}", texts.len());
    Ok(std::iter::once(first).chain(texts).map(|value| entry(&key, value)).collect())
}

/// What a key with [`MIRROR_FINISHED`] asks for.
pub(super) fn finished_jobs_request(queue: &Topic, key: &str) -> Option<ReadFinishedJobs> {
    let (number, before) = key.strip_prefix(&format!("{MIRROR_FINISHED}{}.", queue.id.0))?.split_once('.')?;
    let partition = queue.partitions.get(number.parse::<usize>().ok()?)?;
    Some(ReadFinishedJobs { raft_group: partition.raft_group, before: Offset(before.parse().ok()?) })
}

pub(super) async fn finished_jobs<B: IoBackend>(
    context: &RequestContext<B>,
    key: &str,
    request: ReadFinishedJobs,
) -> Result<Vec<ConfigEntry>> {
    let view = context.view();
    let page = context.router().call_known_leader(&view, request.raft_group, request, LEADER_TIMEOUT).await?;
    Ok(vec![entry(key, page.to_text())])
}
