//! The deletion of topics and records: `flumen topic delete` and `trim`.

use super::compaction_state::policy;
use super::{List, TopicName};
use crate::args::topic::{DeleteTopics, TrimTopic};
use crate::args::values::pattern;
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::NodeClient;
use flumen_model::{Code, Error, Result};
use flumen_wire::{DeleteTopicRequest, TrimRequest};
use serde::Serialize;

#[derive(Serialize)]
struct TrimResult {
    name: String,
    partition: u32,
    log_start: u64,
}

pub(super) fn topics(node_client: &mut NodeClient, args: &DeleteTopics, output: OutputFormat) -> Result<()> {
    let deleted = |topic: &TopicName| format!("deleted {}\n", topic.name);
    if let [name] = &args.topics[..]
        && pattern(name, args.regex)?.is_none()
    {
        node_client.call(&DeleteTopicRequest { name: name.clone() })?;
        output.print(&TopicName { name: name.clone() }, deleted);
        return Ok(());
    }
    let topics: Vec<_> = node_client
        .matching(&args.topics, args.regex)?
        .into_iter()
        .map(|topic| TopicName { name: topic.name })
        .collect();
    if !args.yes {
        topics.iter().for_each(|topic| print::note(&format!("  {}", topic.name)));
        if !print::confirm(&format!(
            "Delete {} and all their records permanently?",
            units::counted(topics.len() as u64, "topic")
        )) {
            return Err(Error::new(
                Code::InvalidRequest,
                "nothing was deleted; confirm on a terminal, or use --yes",
            ));
        }
    }
    let mut done = List { topics: Vec::new() };
    let result = topics.into_iter().try_for_each(|topic| {
        node_client.call(&DeleteTopicRequest { name: topic.name.clone() }).map(|_| done.topics.push(topic))
    });
    output.print(&done, |done| done.topics.iter().map(deleted).collect());
    result
}

pub(super) fn records(node_client: &mut NodeClient, args: &TrimTopic, output: OutputFormat) -> Result<()> {
    let topic = node_client.topic(&args.name)?;
    let partition = NodeClient::partition(&topic, args.partition)?;
    if policy(&topic) == "compact" && !args.accept_loss {
        let message = format!(
            "nothing was deleted: {} is only compacted, so its old records are the current values of their \
             keys; produce tombstones, or delete those keys with --accept-loss",
            args.name
        );
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let request = TrimRequest { group: partition.group, before_offset: args.before };
    let log_start = node_client.call_shard(partition.shard, &request)?.log_start.0;
    let trimmed = TrimResult { name: args.name.clone(), partition: args.partition.0, log_start };
    output.print(&trimmed, |it| format!("{}/{} begins at offset {}\n", it.name, it.partition, it.log_start));
    Ok(())
}
