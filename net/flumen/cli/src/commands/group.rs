//! `flumen group …`: lists, describes, resets and deletes the committed offsets of consumer groups and named
//! subscriptions.

mod members;

use super::oldest_unread::OldestUnread;
use super::rights::Rights;
use super::topic::{is_compacted, is_queue};
use crate::args::topic::{GroupCommand, ResetOffsets};
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, escape, units};
use flumen_access::Resource;
use flumen_admin::groups::{
    GroupSummary, assigned_topics, committed_offsets, committed_offsets_or_new, consumed_partitions,
    partitions_of, readers, summaries,
};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_engine::metrics::unread;
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, UnixMillis};
use flumen_wire::{
    CommitOffsetsRequest, CommittedOffset, DeleteSubscriptionRequest, ListSubscriptionsRequest, OffsetCommit,
    PartitionDescription, PartitionMetadata, ReadersReply, TopicMetadata,
};
use members::Membership;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Serialize)]
struct List {
    groups: Vec<String>,
    details: Vec<GroupSummary>,
}

#[derive(Serialize)]
struct GroupDetails {
    name: String,
    lag_records: u64,
    lag_known: bool,
    lag_seconds: f64,
    /// Partitions that the lag leaves out.
    partitions_unavailable: usize,
    offsets: Vec<PartitionLag>,
    members: Vec<String>,
    readers: u32,
    #[serde(flatten)]
    membership: Membership,
    /// What the lag counts: offsets if a topic is compacted, otherwise records.
    #[serde(skip)]
    lag_unit: &'static str,
}

/// The lag of one partition.
#[derive(Serialize)]
struct PartitionLag {
    topic: String,
    partition: u32,
    offset: u64,
    log_start: u64,
    high_watermark: u64,
    lag_records: u64,
    /// The age of the oldest unconsumed record.
    lag_seconds: f64,
    waits_for_transaction: bool,
    /// `None` if no offset is committed.
    commit_time_ms: Option<i64>,
    metadata: String,
    /// Without a leader, the partition's offsets and the lag are unknown and given as 0.
    available: bool,
}

#[derive(Serialize)]
struct ResetResult {
    name: String,
    offsets: Vec<NewOffset>,
}

#[derive(Serialize)]
struct NewOffset {
    topic: String,
    partition: u32,
    offset: u64,
}

#[derive(Serialize)]
struct GroupName {
    name: String,
}

/// `flumen group …`
pub(crate) fn run(command: &GroupCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    match command {
        GroupCommand::List => list(&mut node_client, output),
        GroupCommand::Describe { name } => describe(&mut node_client, name, output),
        GroupCommand::Reset(args) => reset(&mut node_client, args, output),
        GroupCommand::Delete { name } => {
            check_no_readers(&mut node_client, name)?;
            node_client.call(&DeleteSubscriptionRequest { subscription: name.clone() })?;
            output.print(&GroupName { name: name.clone() }, |it| {
                format!("deleted group {}\n", escape::line(&it.name))
            });
            Ok(())
        }
    }
}

fn list(node_client: &mut NodeClient, output: OutputFormat) -> Result<()> {
    let groups = node_client.call(&ListSubscriptionsRequest {})?.names;
    let list = List { details: summaries(node_client, &groups)?, groups };
    let mut table = Table::new(&[
        ("NAME", Align::Left),
        ("MEMBERS", Align::Right),
        ("READERS", Align::Right),
        ("LAG", Align::Right),
        ("TOPICS", Align::Left),
    ]);
    for group in &list.details {
        table.row([
            group.name.escape_debug().to_string(),
            group.members.to_string(),
            group.readers.to_string(),
            units::if_known(group.lag_known, units::count(group.lag_records)),
            Vec::from_iter(group.topics.clone()).join(","),
        ]);
    }
    output.print(&list, |_| table.to_string());
    Ok(())
}

/// Rejects a change that an active consumer would overwrite. Waits briefly for a consumer that has just
/// exited.
fn check_no_readers(node_client: &mut NodeClient, name: &str) -> Result<()> {
    const EXIT_GRACE: Duration = Duration::from_secs(1);
    let began = Instant::now();
    loop {
        let reply = readers(node_client, name)?;
        match reply.members.len() as u64 + u64::from(reply.readers) {
            0 => return Ok(()),
            _ if began.elapsed() < EXIT_GRACE => std::thread::sleep(EXIT_GRACE / 20),
            running => {
                let running = units::counted(running, "reader");
                let message = format!(
                    "{name} has {running} running; stop them first (a member that was killed counts \
                     for another 45 s)"
                );
                return Err(Error::new(Code::GroupNotEmpty, message));
            }
        }
    }
}

/// The committed offsets of a group or subscription that must exist.
fn existing_offsets(
    node_client: &mut NodeClient,
    name: &str,
) -> Result<BTreeMap<RaftGroupId, CommittedOffset>> {
    committed_offsets(node_client, name)?.ok_or_else(|| {
        let message =
            format!("there is no group or subscription {name}; `flumen group list` shows all of them");
        Error::new(Code::UnknownGroup, message)
    })
}

fn describe(node_client: &mut NodeClient, name: &str, output: OutputFormat) -> Result<()> {
    let committed_offsets = existing_offsets(node_client, name)?;
    let topics = node_client.topics()?;
    let ReadersReply { members, readers, is_group } = readers(node_client, name)?;
    let assigned = assigned_topics(node_client, name, members.len())?;
    let read = consumed_partitions(&topics, &committed_offsets, &assigned, is_group);
    let states = node_client.describe(read.iter().map(|(_, _, partition)| *partition))?;
    let gaps = flumen_admin::groups::offset_gaps(node_client, &states)?;
    let lag_unit = if read.iter().any(|(topic, ..)| is_compacted(topic)) { "offset" } else { "record" };
    let mut lags = Vec::with_capacity(read.len());
    for (topic, number, partition) in read {
        let Some(state) = states.get(&partition.group) else { continue };
        lags.push(lag(
            node_client,
            &topic.name,
            number as u32,
            partition,
            state,
            gaps.get(&partition.group),
            committed_offsets.get(&partition.group),
        )?);
    }
    let membership = Membership::fetch(node_client, name)?;
    let details = GroupDetails {
        name: name.to_owned(),
        lag_records: lags.iter().map(|lag| lag.lag_records).sum(),
        lag_seconds: lags.iter().map(|lag| lag.lag_seconds).fold(0.0, f64::max),
        lag_known: !lags.is_empty() && lags.iter().all(|lag| lag.available),
        partitions_unavailable: lags.iter().filter(|lag| !lag.available).count(),
        offsets: lags,
        members: members.iter().map(|(client, host)| format!("{client}@{host}")).collect(),
        readers,
        membership,
        lag_unit,
    };
    output.print(&details, GroupDetails::text);
    Ok(())
}

fn lag(
    node_client: &mut NodeClient,
    topic: &str,
    number: u32,
    partition: &PartitionMetadata,
    state: &PartitionDescription,
    gaps: Option<&OffsetGaps>,
    committed: Option<&CommittedOffset>,
) -> Result<PartitionLag> {
    let offset = committed.map_or(state.log_start, |committed| committed.offset);
    let (next, lag_records) = unread(offset, state.log_start..state.high_watermark, gaps);
    let oldest = OldestUnread::find(node_client, partition, next..state.high_watermark)?;
    Ok(PartitionLag {
        topic: topic.to_owned(),
        partition: number,
        offset: offset.0,
        log_start: state.log_start.0,
        high_watermark: state.high_watermark.0,
        lag_records,
        lag_seconds: oldest.age_ms() as f64 / 1000.0,
        waits_for_transaction: oldest == OldestUnread::OpenTransaction,
        commit_time_ms: committed.map(|committed| committed.commit_time.0),
        metadata: committed.map(|committed| committed.metadata.clone()).unwrap_or_default(),
        available: state.error.is_none(),
    })
}

impl GroupDetails {
    fn text(&self) -> String {
        let mut table = Table::new(&[
            ("TOPIC", Align::Left),
            ("PARTITION", Align::Right),
            ("OFFSET", Align::Right),
            ("END", Align::Right),
            ("LAG", Align::Right),
            ("LAG TIME", Align::Right),
            ("COMMITTED", Align::Left),
        ]);
        for lag in &self.offsets {
            // A queue's own group starts with an offset that no client has committed, and whose time is 0.
            let commit_time = lag.commit_time_ms.filter(|ms| *ms != 0);
            table.row([
                lag.topic.clone(),
                lag.partition.to_string(),
                units::if_known(lag.available || lag.commit_time_ms.is_some(), lag.offset.to_string()),
                units::if_known(lag.available, lag.high_watermark.to_string()),
                units::if_known(lag.available, units::count(lag.lag_records)),
                units::if_known(lag.available, lag_time(lag.lag_seconds, lag.waits_for_transaction)),
                commit_time.map_or("never".to_owned(), |ms| units::time(UnixMillis(ms))),
            ]);
        }
        let known = |text| units::if_known(self.lag_known, text);
        let lag = known(units::counted(self.lag_records, self.lag_unit));
        let members = self.membership.text().unwrap_or_else(|| {
            self.members.iter().map(|member| format!("member {}\n", member.escape_debug())).collect()
        });
        format!(
            "{}  lag {lag}, {} behind\n{members}\n{table}",
            escape::line(&self.name),
            known(lag_time(self.lag_seconds, self.offsets.iter().any(|lag| lag.waits_for_transaction)))
        )
    }
}

fn lag_time(seconds: f64, waits_for_transaction: bool) -> String {
    match waits_for_transaction {
        _ if seconds > 0.0 => units::duration(Duration::from_secs_f64(seconds)),
        true => "an open transaction".to_owned(),
        false => "0 s".to_owned(),
    }
}

fn reset(node_client: &mut NodeClient, args: &ResetOffsets, output: OutputFormat) -> Result<()> {
    let topics = match &args.topic {
        Some(topic) => {
            committed_offsets_or_new(node_client, &args.name)?;
            vec![node_client.topic(topic)?]
        }
        None => {
            let consumed: BTreeSet<RaftGroupId> =
                existing_offsets(node_client, &args.name)?.into_keys().collect();
            let mut topics = node_client.topics()?;
            topics
                .retain(|topic| topic.partitions.iter().any(|partition| consumed.contains(&partition.group)));
            topics
        }
    };
    let mut result = ResetResult { name: args.name.clone(), offsets: Vec::new() };
    let previous = committed_offsets(node_client, &args.name)?;
    let is_new = previous.is_none();
    let previous = previous.unwrap_or_default();
    let mut committed_offsets = Vec::new();
    for topic in &topics {
        args.partition.iter().try_for_each(|number| NodeClient::partition(topic, *number).map(drop))?;
    }
    let is_selected = |number: usize| {
        args.partition.is_empty() || args.partition.iter().any(|selected| selected.0 as usize == number)
    };
    for (topic, number, partition) in partitions_of(&topics).filter(|(_, number, _)| is_selected(*number)) {
        let offset = checked_offset(node_client, topic, number, partition, args)?;
        let before = previous.get(&partition.group).map_or(Offset(0), |previous| previous.offset);
        if topic.name == args.name && is_queue(topic) && offset > before {
            let message = format!(
                "{0} is a queue, and advancing its own group's offsets deletes the skipped records; \
                 use `flumen queue purge {0}`",
                args.name
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
        committed_offsets.push(OffsetCommit {
            group: partition.group,
            offset,
            leader_epoch: partition.leader_epoch,
            metadata: String::new(),
        });
        result.offsets.push(NewOffset {
            topic: topic.name.clone(),
            partition: number as u32,
            offset: offset.0,
        });
    }
    if args.dry_run {
        print::note("note: dry run; no offsets were changed");
    } else {
        Rights(node_client).require(&Vec::from_iter(
            topics.iter().map(|topic| (Operation::Read, Resource::Topic(&topic.name))),
        ))?;
        check_no_readers(node_client, &args.name)?;
        node_client
            .call(&CommitOffsetsRequest { subscription: args.name.clone(), positions: committed_offsets })?;
    }
    if is_new {
        let event = if args.dry_run { "does not exist and would be" } else { "did not exist and was" };
        print::note(&format!("note: group {} {event} created; `flumen group list` shows all", args.name));
    }
    output.print(&result, ResetResult::text);
    Ok(())
}

impl ResetResult {
    fn text(&self) -> String {
        let mut table =
            Table::new(&[("TOPIC", Align::Left), ("PARTITION", Align::Right), ("OFFSET", Align::Right)]);
        for to in &self.offsets {
            table.row([to.topic.clone(), to.partition.to_string(), to.offset.to_string()]);
        }
        table.to_string()
    }
}

/// The target offset of a reset. An offset that is out of range is rejected before anything is committed.
fn checked_offset(
    node_client: &mut NodeClient,
    topic: &TopicMetadata,
    number: usize,
    partition: &PartitionMetadata,
    args: &ResetOffsets,
) -> Result<Offset> {
    let offset = node_client.resolve(partition, args.position())?;
    let states = node_client.describe_leaders(std::slice::from_ref(partition))?;
    let Some(state) = states.get(&partition.group) else { return Ok(offset) };
    if state.error.is_some() {
        let message = format!(
            "{}/{number} is unavailable, so no offsets were changed; see `flumen cluster status`",
            topic.name
        );
        return Err(Error::new(Code::NotReady, message));
    }
    if (state.log_start..=state.high_watermark).contains(&offset) {
        return Ok(offset);
    }
    let message = format!(
        "{}/{number} has offsets {} to {}, not {offset}; no offsets were changed",
        topic.name, state.log_start, state.high_watermark
    );
    Err(Error::new(Code::OffsetOutOfRange, message))
}
