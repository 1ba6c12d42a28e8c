//! `flumen consume`: prints records until it is interrupted, reaches the end or has printed a given number.
//! With a consumer group or subscription, an offset is committed only after its record has been written to
//! the output.

mod bounds;
mod decoding;
mod last;
mod output;
mod time_range;

use super::committer::{OffsetCommitter, Offsets, retry_timeout};
use crate::logging::StallNotes;
use crate::start::stop_on_signals;
use bounds::{Bounds, Newest};
use decoding::Decoding;
use flumen_admin::groups;
use flumen_admin::node_client::{NodeClient, client};
use flumen_cli::args::records::ConsumeArgs;
use flumen_cli::args::values::OffsetSpec;
use flumen_cli::exit::Exit;
use flumen_cli::format::Format;
use flumen_cli::print::{self, OutputFormat};
use flumen_client::blocking::Subscriber;
use flumen_client::{GroupSettings, OutOfRange, Record, Servers, Start, SubscriberSettings};
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, UnixMillis};
use flumen_wire::{PartitionMetadata, TopicMetadata};
use output::Output;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use time_range::TimeRange;

/// The poll timeout, which bounds how long a signal goes unnoticed.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The commit interval. After a crash, at most the records printed in this time are printed again.
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a group member waits for a commit before it checks for signals.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// When consuming to the end, this long without a record triggers a check that the node is still reachable.
const IDLE_CHECK_AFTER: Duration = Duration::from_secs(10);

/// Why consuming ended, other than by an error.
enum Outcome {
    /// All requested records were printed, or a signal arrived.
    Done,
    /// The reader of the output closed it.
    OutputClosed,
}

/// The state of a running `flumen consume`.
struct Consumer<'a> {
    args: &'a ConsumeArgs,
    servers: &'a Servers,
    stop: &'a AtomicBool,
    subscriber: Subscriber,
    /// Sorted by name.
    topics: Vec<TopicMetadata>,
    format: &'a Format,
    decoding: Decoding,
    newest: Newest,
    out: Output,
    committer: Option<OffsetCommitter>,
    /// The end offsets of the partitions that have not reached them yet; only for `--to-end`.
    ends: Offsets,
    /// The next offset to print for each partition, where known.
    next: Offsets,
    times: Option<TimeRange>,
    /// The first record of each partition that was left for a later run, so that no commit passes it.
    deferred: BTreeMap<(Arc<str>, PartitionNumber), Record>,
    printed: u64,
    /// Whether the note about a lost connection has been printed.
    is_disconnected: bool,
    /// Whether the note about another consumer of the subscription has been printed.
    warned_of_other_reader: bool,
    last_commit: Option<Instant>,
}

/// `flumen consume`
pub(crate) fn run(args: &ConsumeArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    let args =
        &ConsumeArgs { to_end: args.to_end || args.until.is_some() || args.last.is_some(), ..args.clone() };
    // Relative times are resolved once, so that the start offset and the range agree.
    let now = flumen_admin::node_client::now();
    let times = time_range::of(args, now)?;
    let decoding = Decoding::of(args)?;
    StallNotes::ExceptUnreachable.enable();
    let stop = stop_on_signals()?;
    let mut node_client = NodeClient::connect(servers)?;
    let topics = node_client.matching(&args.topics, args.regex)?;
    let mut bounds = Bounds::default();
    let committed = match (&args.group, &args.subscription) {
        (Some(name), _) => groups::committed_offsets(&mut node_client, name)?.unwrap_or_default(),
        (None, Some(name)) => groups::committed_offsets_or_new(&mut node_client, name)?,
        (None, None) => BTreeMap::new(),
    };
    let committed: Offsets = committed.into_values().map(|one| (one.group, one.offset)).collect();
    for topic in &topics {
        args.partition.iter().try_for_each(|number| NodeClient::partition(topic, *number).map(drop))?;
        if args.to_end {
            bounds.add(&mut node_client, topic, args, times.as_ref(), &committed)?;
        }
    }
    let Bounds { ends, starts, corruption, hidden } = bounds;
    args.group
        .iter()
        .try_for_each(|name| print_group_notes(&mut node_client, name, &topics, &committed, args.from))?;
    let committer = args
        .subscription
        .as_ref()
        .map(|name| OffsetCommitter::new(node_client, servers, name, &topics, committed));
    let mut consumer = Consumer {
        args,
        servers,
        stop: &stop,
        subscriber: subscriber(args, &topics, &starts, now, servers)?,
        topics,
        format: if output == OutputFormat::Json { &Format::Json } else { &args.format },
        decoding,
        out: Output::new(!args.commits()),
        next: committer.as_ref().map(|committer| committer.committed().clone()).unwrap_or_default(),
        committer,
        ends,
        times,
        deferred: BTreeMap::new(),
        newest: Newest::default(),
        printed: 0,
        is_disconnected: false,
        warned_of_other_reader: false,
        last_commit: None,
    };
    match consumer.read() {
        Ok(Outcome::OutputClosed) => Ok(Exit::Ok),
        Ok(Outcome::Done) => {
            while let Some(record) = consumer.newest.take_oldest()
                && !consumer.is_stopped()
                && consumer.print(record)?
            {}
            let is_at_end = args.to_end && consumer.is_at_end();
            let is_cut = args.to_end && consumer.is_stopped();
            consumer.close()?;
            if is_cut {
                return Err(Error::new(
                    Code::NotReady,
                    "stopped by a signal: the output may lack later records",
                ));
            }
            // The readable records were printed, but the exit code must show that they are not all.
            corruption.or(hidden).filter(|_| is_at_end).map_or(Ok(Exit::Ok), Err)
        }
        Err(error) => {
            // Commit what was printed before the error.
            let _ = consumer.close();
            Err(error)
        }
    }
}

/// Prints notes about surprising effects of joining this group.
fn print_group_notes(
    node_client: &mut NodeClient,
    name: &str,
    topics: &[TopicMetadata],
    committed: &Offsets,
    from: OffsetSpec,
) -> Result<()> {
    if groups::readers(node_client, name)?.readers > 0 {
        print::note(&format!(
            "note: another consumer is reading {name} with --subscription; it will stop, because only \
             group members can commit"
        ));
    }
    let is_read =
        |topic: &TopicMetadata| topic.partitions.iter().any(|one| committed.contains_key(&one.group));
    for topic in topics.iter().filter(|topic| from == OffsetSpec::End && !is_read(topic)) {
        print::note(&format!(
            "note: group {name} has no committed offset for {} and starts at the end; use --from start \
             to read existing records",
            topic.name
        ));
    }
    Ok(())
}

/// The partitions to consume, with their numbers.
fn selected_partitions<'a>(
    topic: &'a TopicMetadata,
    args: &ConsumeArgs,
) -> impl Iterator<Item = (u32, &'a PartitionMetadata)> {
    (0..).zip(&topic.partitions).filter(|(number, _)| args.partition.is_none_or(|only| only.0 == *number))
}

fn subscriber(
    args: &ConsumeArgs,
    topics: &[TopicMetadata],
    starts: &Offsets,
    now: UnixMillis,
    servers: &Servers,
) -> Result<Subscriber> {
    let start = match args.from {
        OffsetSpec::Start => Start::Earliest,
        OffsetSpec::End => Start::Latest,
        OffsetSpec::Offset(offset) => Start::Offset(offset),
        OffsetSpec::Time(time) => Start::Time(time.resolve(now)),
    };
    let client = client(servers);
    if let Some(group) = &args.group {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        // No auto-commit: a record counts as processed only when it has left the output buffer.
        return client.consumer_group(
            group,
            &names,
            GroupSettings { start, auto_commit: false, ..Default::default() },
        );
    }
    // A committed or computed offset may have been trimmed since. An explicit offset that is out of range is
    // the user's error.
    let out_of_range = if args.subscription.is_some() || args.last.is_some() {
        OutOfRange::Earliest
    } else {
        OutOfRange::Error
    };
    let mut subscriber = client.subscriber(SubscriberSettings {
        name: args.subscription.clone(),
        start,
        out_of_range,
        ..Default::default()
    })?;
    for topic in topics {
        if args.partition.is_none() && args.last.is_none() {
            subscriber.add_topic(&topic.name);
            continue;
        }
        for (number, partition) in selected_partitions(topic, args) {
            subscriber.add_partition(&topic.name, number);
            if let Some(start) = starts.get(&partition.group) {
                subscriber.seek(&topic.name, number, Start::Offset(*start))?;
            }
        }
    }
    Ok(subscriber)
}

impl Consumer<'_> {
    fn read(&mut self) -> Result<Outcome> {
        let mut idle_since = None;
        loop {
            if self.is_stopped() || self.args.count.is_some_and(|count| self.printed >= count) {
                return Ok(Outcome::Done);
            }
            let record = match self.next_record(Duration::ZERO)? {
                Some(record) => Some(record),
                None if self.args.to_end && self.is_at_end() => return Ok(Outcome::Done),
                // No record is buffered, so flush the output before waiting.
                None if !self.write_while(Output::has_any)? => return Ok(Outcome::OutputClosed),
                None => self.next_record(POLL_TIMEOUT)?,
            };
            if record.is_none() || self.is_disconnected {
                self.report_connection();
            }
            let Some(record) = record else {
                self.check_idle(&mut idle_since)?;
                continue;
            };
            idle_since = None;
            if !self.handle_record(record)? {
                return Ok(Outcome::OutputClosed);
            }
            if self.args.to_end && self.ends.is_empty() {
                return Ok(Outcome::Done);
            }
        }
    }

    /// The next record, after a note for each gap that precedes it.
    fn next_record(&mut self, wait: Duration) -> Result<Option<Record>> {
        let record = self.subscriber.next(Some(wait))?;
        for (topic, number, gap) in self.subscriber.take_gaps() {
            if self.args.group.is_none() {
                // Ignore gaps after a partition's end offset.
                let is_read =
                    |raft_group: &RaftGroupId| !self.args.to_end || self.ends.contains_key(raft_group);
                match raft_group_of(&self.topics, &topic, number).filter(is_read) {
                    Some(raft_group) => drop(self.next.insert(raft_group, gap.end)),
                    None if self.args.to_end => continue,
                    None => {}
                }
            }
            report_gap(&topic, number, gap);
        }
        Ok(record)
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Called when a poll returns nothing. Following a topic waits forever, but consuming to the end fails if
    /// no node responds.
    fn check_idle(&mut self, since: &mut Option<Instant>) -> Result<()> {
        let began = *since.get_or_insert_with(Instant::now);
        if self.args.to_end && began.elapsed() >= IDLE_CHECK_AFTER {
            NodeClient::connect(self.servers)?;
            *since = None;
        }
        Ok(())
    }

    /// Prints one note when the connection is lost and one when it is restored.
    fn report_connection(&mut self) {
        let servers = self.servers;
        match self.subscriber.connection_error() {
            // The stall note has already reported the missing leader.
            Some(error) if error.code == Code::NotReady => {}
            Some(error) if !self.is_disconnected => {
                print::note(&format!("note: lost the connection to {servers}, retrying: {error}"));
                self.is_disconnected = true;
            }
            None if self.is_disconnected => {
                print::note(&format!("note: reconnected to {servers}"));
                self.is_disconnected = false;
            }
            _ => {}
        }
    }

    fn warn_of_other_reader(&mut self) {
        if self.subscriber.other_readers() > Some(0)
            && !std::mem::replace(&mut self.warned_of_other_reader, true)
        {
            print::note(
                "note: another consumer uses this subscription too, and each gets every record; use \
                 --group to share the partitions",
            );
        }
    }

    fn positions(&mut self) -> Offsets {
        let positions = self.subscriber.positions().into_iter();
        positions
            .filter_map(|(topic, number, offset)| {
                Some((raft_group_of(&self.topics, &topic, number)?, offset))
            })
            .collect()
    }

    /// Handles a record. Returns false if the output is closed.
    fn handle_record(&mut self, record: Record) -> Result<bool> {
        // A group member prints every record that it receives, because the record would be committed anyway.
        if self.args.group.is_some() {
            return self.print(record);
        }
        self.look_up_added(&record.topic, record.partition)?;
        let raft_group = raft_group_of(&self.topics, &record.topic, record.partition);
        if self.args.to_end
            && !raft_group.is_some_and(|raft_group| self.is_before_end(raft_group, record.offset))
        {
            return Ok(true);
        }
        self.next.extend(raft_group.zip(Some(record.offset.plus(1))));
        if self.times.as_ref().is_some_and(|times| !times.contains(&record.timestamp)) {
            self.defer(record);
            return self.commit_if_due().map(|()| true);
        }
        match (raft_group, self.args.last.filter(|_| !self.args.per_partition)) {
            (Some(raft_group), Some(last)) => self.newest.add(raft_group, record, last).map(|()| true),
            _ => self.print(record),
        }
    }

    fn defer(&mut self, record: Record) {
        if self.args.commits() {
            self.deferred.entry((record.topic.clone(), record.partition)).or_insert(record);
        }
    }

    /// Refreshes a topic's metadata if a subscription has to commit an offset for a newly added partition.
    fn look_up_added(&mut self, topic: &str, number: PartitionNumber) -> Result<()> {
        if let Some(committer) = self.committer.as_mut().filter(|_| !self.args.to_end)
            && let Ok(at) = self.topics.binary_search_by_key(&topic, |topic| &topic.name)
            && self.topics[at].partitions.len() <= number.0 as usize
        {
            self.topics[at] = committer.topic_with(topic, number, self.stop)?;
        }
        Ok(())
    }

    fn print(&mut self, mut record: Record) -> Result<bool> {
        let decoded = match self.decoding.decode(&record) {
            Ok(decoded) => decoded,
            Err(error) => {
                self.defer(record);
                return Err(error);
            }
        };
        // JSON has its own null.
        if record.value.is_none() && *self.format != Format::Json {
            record.value = self.args.null.clone().map(Into::into);
        }
        self.printed += 1;
        self.out.add(record, &decoded, self.format);
        self.write_while(Output::has_chunk)
    }

    /// Whether a record is before its partition's end offset. Later records are left for the next run.
    fn is_before_end(&mut self, raft_group: RaftGroupId, offset: Offset) -> bool {
        let end = self.ends.get(&raft_group).copied();
        if end <= Some(offset.plus(1)) {
            self.ends.remove(&raft_group);
        }
        self.next.entry(raft_group).or_insert(offset);
        Some(offset) < end
    }

    /// Whether every partition has reached the end offset that it had at the start.
    fn is_at_end(&mut self) -> bool {
        for (raft_group, position) in self.positions() {
            if self.ends.get(&raft_group).is_some_and(|end| position >= *end) {
                self.ends.remove(&raft_group);
                self.next.entry(raft_group).or_insert(position);
            }
        }
        self.ends.is_empty()
    }

    /// Writes the output, however slowly it is read, while committing offsets and keeping the session alive.
    /// A signal ends the wait, but never in the middle of a record. Returns false if the output is closed.
    fn write_while(&mut self, has_more: fn(&Output) -> bool) -> Result<bool> {
        while has_more(&self.out) {
            match self.out.write_chunk(POLL_TIMEOUT) {
                Ok(false) if self.is_stopped() && !self.out.is_mid_record() => break,
                Ok(_) => self.commit_if_due()?,
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(false),
                Err(error) => {
                    let message =
                        format!("failed to write the output: {error}; free some space or redirect it");
                    return Err(Error::new(Code::LogFailed, message));
                }
            }
        }
        self.commit_if_due().map(|()| true)
    }

    fn commit_if_due(&mut self) -> Result<()> {
        if self.args.commits()
            && self.last_commit.is_none_or(|last| last.elapsed() >= COMMIT_INTERVAL)
            && !self.is_stopped()
        {
            self.commit()?;
            self.subscriber.keep_alive();
            self.report_connection();
        }
        Ok(())
    }

    /// Commits the offsets of the records written so far. Returns false if the node has not responded yet.
    fn commit(&mut self) -> Result<bool> {
        if let Some(group) = &self.args.group {
            return self.commit_as_member(group);
        }
        self.warn_of_other_reader();
        for (topic, number, _) in self.subscriber.positions() {
            self.look_up_added(&topic, number)?;
        }
        // For a partition without records so far, commit the start offset, so that the next run starts there
        // too.
        for (raft_group, position) in self.positions() {
            self.next.entry(raft_group).or_insert(position);
        }
        let mut written = self.next.clone();
        for record in self.out.unwritten().iter().chain(self.deferred.values()) {
            if let Some(raft_group) = raft_group_of(&self.topics, &record.topic, record.partition) {
                let offset = written.entry(raft_group).or_insert(record.offset);
                *offset = record.offset.min(*offset);
            }
        }
        self.committer.iter_mut().try_for_each(|committer| committer.commit(&written, self.stop))?;
        // Until a start offset is known, retry at every poll.
        if !self.next.is_empty() {
            self.last_commit = Some(Instant::now());
        }
        Ok(true)
    }

    fn commit_as_member(&mut self, name: &str) -> Result<bool> {
        let undone = Vec::from_iter(self.out.unwritten().iter().chain(self.deferred.values()).cloned());
        let committed = self.subscriber.commit_before(&undone, Some(COMMIT_WAIT));
        self.last_commit = Some(Instant::now());
        match committed.as_ref().map_err(|error| error.code) {
            Err(Code::Timeout) => return Ok(false),
            Err(Code::UnknownMember | Code::StaleMemberEpoch | Code::UnknownGroup) => print::note(
                "note: this member was removed from the group, so its last records will be redelivered",
            ),
            _ => committed?,
        }
        if !self.ends.is_empty() && !self.is_stopped() {
            let committed =
                groups::committed_offsets(&mut NodeClient::connect(self.servers)?, name)?.unwrap_or_default();
            self.ends.retain(|raft_group, end| {
                committed.get(raft_group).is_none_or(|committed| committed.offset < *end)
            });
        }
        Ok(true)
    }

    /// Writes all remaining output that can be written, and commits its offsets.
    fn close(&mut self) -> Result<()> {
        let written = self.write_while(Output::has_any);
        let began = Instant::now();
        while !matches!(written, Ok(false)) && !self.commit()? {
            if began.elapsed() >= retry_timeout(self.stop) {
                let message = format!(
                    "failed to commit the last offsets to {}; those records will be redelivered",
                    self.servers
                );
                return Err(Error::new(Code::Closed, message));
            }
        }
        written.map(drop)
    }
}

/// `None` for a partition that was added after the start.
fn raft_group_of(topics: &[TopicMetadata], topic: &str, number: PartitionNumber) -> Option<RaftGroupId> {
    let at = topics.binary_search_by_key(&topic, |topic| &topic.name).ok()?;
    Some(topics[at].partitions.get(number.0 as usize)?.group)
}

/// Prints a note about records that were deleted before they were consumed.
fn report_gap(topic: &str, number: PartitionNumber, gap: Range<Offset>) {
    let (first, last) = (gap.start, gap.end.0 - 1);
    print::note(&format!(
        "note: {topic}/{number}: offsets {first} to {last} are gone: trimmed, expired or discarded by \
         a repair, or skipped after a failover"
    ));
}
