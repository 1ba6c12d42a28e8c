//! `flumen consume`: records as lines, until interrupted, or to the end, or so many. A named subscription's positions
//! are kept as its records are printed, never before.

mod bounds;

use super::ask::{Ask, settings};
use super::format::Format;
use super::keeper::{Keeper, Positions};
use super::subscription;
use crate::cli::records::ConsumeArgs;
use crate::cli::values::Position;
use crate::exit::Exit;
use crate::print::{self, Form};
use crate::start::stop_on_signals;
use bounds::{Bounds, Newest};
use flumen_client::blocking::{Client, Subscriber};
use flumen_client::{GroupSettings, OutOfRange, Record, Servers, Start, SubscriberSettings};
use flumen_model::{Code, Error, GroupId, Offset, PartitionNumber, Result};
use flumen_wire::{PartitionMetadata, TopicMetadata};
use std::io::{self, BufWriter, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a wait is before the signals are looked at.
const WAIT: Duration = Duration::from_millis(100);
/// How often positions are kept: what is printed twice after a crash is at most what was printed in this time.
const COMMIT_EVERY: Duration = Duration::from_millis(500);
/// With an end in sight, silence for so long raises the question whether the node is still there.
const SILENCE_MAX: Duration = Duration::from_secs(10);

const OUT_BYTES: usize = 64 * 1024;

/// Why a reading ends without an error of the node.
enum End {
    /// What was asked for is printed, or a signal came.
    Done,
    /// Whoever reads the output has gone.
    ReaderGone,
}

/// A reading under way.
struct Reading<'a, W: Write> {
    args: &'a ConsumeArgs,
    servers: &'a Servers,
    subscriber: Subscriber,
    /// By name.
    topics: Vec<TopicMetadata>,
    format: &'a Format,
    newest: Newest,
    out: BufWriter<W>,
    keeper: Option<Keeper>,
    /// Partitions that are not at their end yet, with it; only for `--to-end`.
    ends: Positions,
    /// The next offset to print of each partition, where that is known.
    next: Positions,
    printed: u64,
    /// Whether it was said that the node does not answer.
    cut_off: bool,
    /// Whether it was said that another one reads under the same name.
    has_company: bool,
    last_commit: Option<Instant>,
}

/// `flumen consume`
pub(crate) fn run(args: &ConsumeArgs, servers: &Servers, form: Form) -> Result<Exit> {
    let args =
        &ConsumeArgs { to_end: args.to_end || args.until.is_some() || args.last.is_some(), ..args.clone() };
    let stop = stop_on_signals()?;
    let mut ask = Ask::connect(servers)?;
    let (topics, mut bounds) = (ask.matching(&args.topics, args.regex)?, Bounds::default());
    for topic in &topics {
        args.partition.iter().try_for_each(|number| Ask::partition(topic, *number).map(drop))?;
        if args.to_end {
            bounds.add(&mut ask, topic, args)?;
        }
    }
    let Bounds { ends, starts, damage } = bounds;
    let keeper =
        args.subscription.as_ref().map(|name| Keeper::open(ask, servers, name, &topics)).transpose()?;
    let mut reading = Reading {
        args,
        servers,
        subscriber: subscriber(args, &topics, &starts, servers)?,
        topics,
        format: if form == Form::Json { &Format::Json } else { &args.format },
        out: BufWriter::with_capacity(OUT_BYTES, io::stdout().lock()),
        next: keeper.as_ref().map(|keeper| keeper.kept().clone()).unwrap_or_default(),
        keeper,
        ends,
        newest: Newest::default(),
        printed: 0,
        cut_off: false,
        has_company: false,
        last_commit: None,
    };
    match reading.read(&stop) {
        Ok(End::ReaderGone) => Ok(Exit::Ok),
        Ok(End::Done) => {
            told(
                reading.newest.iter().try_for_each(|record| reading.format.write(record, &mut reading.out)),
            )?;
            let is_at_end = args.to_end && reading.is_at_end();
            reading.close()?;
            // What is intact was printed; a reader of the exit code must not take it for all.
            damage.filter(|_| is_at_end).map_or(Ok(Exit::Ok), Err)
        }
        Err(error) => {
            // What is printed is printed, whatever came then.
            let _ = reading.close();
            Err(error)
        }
    }
}

/// The partitions to read, by number.
fn wanted<'a>(
    topic: &'a TopicMetadata,
    args: &ConsumeArgs,
) -> impl Iterator<Item = (u32, &'a PartitionMetadata)> {
    (0..).zip(&topic.partitions).filter(|(number, _)| args.partition.is_none_or(|only| only.0 == *number))
}

fn subscriber(
    args: &ConsumeArgs,
    topics: &[TopicMetadata],
    starts: &Positions,
    servers: &Servers,
) -> Result<Subscriber> {
    let start = match args.from {
        Position::Start => Start::Earliest,
        Position::End => Start::Latest,
        Position::Offset(offset) => Start::Offset(offset),
        Position::Time(time) => Start::Time(time.resolve(super::ask::now())),
    };
    let client = Client::of_servers(servers.clone(), settings());
    if let Some(group) = &args.group {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        // A record is done when it has left the buffer.
        return client.group(
            group,
            &names,
            GroupSettings { start, auto_commit: false, ..Default::default() },
        );
    }
    // A position that was found may have been overtaken by trimming; a wrong offset is the caller's mistake.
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
        for (number, partition) in wanted(topic, args) {
            subscriber.add_partition(&topic.name, number);
            if let Some(start) = starts.get(&partition.group) {
                subscriber.seek(&topic.name, number, Start::Offset(*start))?;
            }
        }
    }
    Ok(subscriber)
}

impl<W: Write> Reading<'_, W> {
    fn read(&mut self, stop: &AtomicBool) -> Result<End> {
        let mut heard = None;
        loop {
            if stop.load(Ordering::Relaxed) || self.args.count.is_some_and(|count| self.printed >= count) {
                return Ok(End::Done);
            }
            let record = match self.subscriber.next(Some(Duration::ZERO))? {
                Some(record) => Some(record),
                None if self.args.to_end && self.is_at_end() => return Ok(End::Done),
                // Nothing more is here: what was printed should be seen before the wait.
                None if !self.flush_and_commit()? => return Ok(End::ReaderGone),
                None => self.subscriber.next(Some(WAIT))?,
            };
            if record.is_none() || self.cut_off {
                self.tell_connection();
            }
            let Some(record) = record else {
                self.bear_silence(&mut heard)?;
                continue;
            };
            heard = None;
            if !self.take(record)? || (self.is_commit_due() && !self.flush_and_commit()?) {
                return Ok(End::ReaderGone);
            }
            if self.args.to_end && self.ends.is_empty() {
                return Ok(End::Done);
            }
        }
    }

    /// Nothing came for a while. Who follows a log waits for ever; who reads to its end wants to know when there is
    /// no node to read from.
    fn bear_silence(&self, since: &mut Option<Instant>) -> Result<()> {
        let began = *since.get_or_insert_with(Instant::now);
        if self.args.to_end && began.elapsed() >= SILENCE_MAX {
            Ask::connect(self.servers)?;
            *since = None;
        }
        Ok(())
    }

    /// Says so when the node goes away and when it comes back, once each.
    fn tell_connection(&mut self) {
        let servers = self.servers;
        match self.subscriber.trouble() {
            Some(error) if !self.cut_off => {
                print::note(&format!("note: lost the connection to {servers}, trying again: {error}"));
                self.cut_off = true;
            }
            None if self.cut_off => {
                print::note(&format!("note: connected to {servers} again"));
                self.cut_off = false;
            }
            _ => {}
        }
    }

    fn tell_company(&mut self) {
        if self.subscriber.other_readers() > Some(0) && !std::mem::replace(&mut self.has_company, true) {
            print::note(
                "note: another reader has this subscription too, and each gets every record: --group shares them",
            );
        }
    }

    /// None of a partition that was added since the reading began.
    fn group_of(&self, topic: &str, number: PartitionNumber) -> Option<GroupId> {
        let at = self.topics.binary_search_by_key(&topic, |topic| &topic.name).ok()?;
        Some(self.topics[at].partitions.get(number.0 as usize)?.group)
    }

    fn positions(&mut self) -> Positions {
        let positions = self.subscriber.positions().into_iter();
        positions
            .filter_map(|(topic, number, offset)| Some((self.group_of(&topic, number)?, offset)))
            .collect()
    }

    /// Prints a record. False when nobody reads any more.
    fn take(&mut self, record: Record) -> Result<bool> {
        // A member prints all that it gets: it would be kept as read.
        if let Some(group) =
            self.group_of(&record.topic, record.partition).filter(|_| self.args.group.is_none())
        {
            if self.args.to_end && !self.is_before_end(group, record.offset) {
                return Ok(true);
            }
            Self::tell_gap(&record, self.next.insert(group, record.offset.plus(1)));
            if let Some(last) = self.args.last.filter(|_| !self.args.per_partition) {
                return self.newest.add(group, record, last).map(|()| true);
            }
        }
        self.printed += 1;
        told(self.format.write(&record, &mut self.out))
    }

    /// Whether a record is this reading's; else it is for the next one.
    fn is_before_end(&mut self, group: GroupId, offset: Offset) -> bool {
        let end = self.ends.get(&group).copied();
        if end <= Some(offset.plus(1)) {
            self.ends.remove(&group);
        }
        self.next.entry(group).or_insert(offset);
        Some(offset) < end
    }

    /// Says so when records went away before they were read.
    fn tell_gap(record: &Record, expected: Option<Offset>) {
        if let Some(expected) = expected.filter(|expected| record.offset > *expected) {
            print::note(&format!(
                "note: {}/{}: offsets {expected} to {} are gone: trimmed, expired or given up",
                record.topic,
                record.partition,
                record.offset.0 - 1
            ));
        }
    }

    /// Whether every partition is where it ended when the reading began.
    fn is_at_end(&mut self) -> bool {
        for (group, position) in self.positions() {
            if self.ends.get(&group).is_some_and(|end| position >= *end) {
                self.ends.remove(&group);
                self.next.entry(group).or_insert(position);
            }
        }
        self.ends.is_empty()
    }

    fn is_commit_due(&self) -> bool {
        (self.keeper.is_some() || self.args.group.is_some())
            && self.last_commit.is_none_or(|last| last.elapsed() >= COMMIT_EVERY)
    }

    /// Shows what was printed, and then lets the node keep how far that is, every now and then. False when nobody
    /// reads any more.
    fn flush_and_commit(&mut self) -> Result<bool> {
        if !told(self.out.flush())? {
            return Ok(false);
        }
        if self.is_commit_due() {
            self.commit()?;
        }
        Ok(true)
    }

    fn commit(&mut self) -> Result<()> {
        if let Some(group) = &self.args.group {
            return self.commit_as_member(group);
        }
        self.tell_company();
        // A partition that has shown nothing is kept where it began, so that the next reading begins there too.
        for (group, position) in self.positions() {
            self.next.entry(group).or_insert(position);
        }
        self.keeper.iter_mut().try_for_each(|keeper| keeper.keep(&self.next))?;
        // Until all have begun, it is tried again with each wait.
        if !self.next.is_empty() {
            self.last_commit = Some(Instant::now());
        }
        Ok(())
    }

    fn commit_as_member(&mut self, name: &str) -> Result<()> {
        match self.subscriber.commit() {
            Err(error) if matches!(error.code, Code::UnknownMember | Code::StaleMemberEpoch) => {
                print::note("note: the group has gone on without this member: its last records come again")
            }
            kept => kept?,
        }
        self.last_commit = Some(Instant::now());
        if !self.ends.is_empty() {
            let kept = subscription::positions(&mut Ask::connect(self.servers)?, name)?.unwrap_or_default();
            self.ends.retain(|group, end| kept.get(group).is_none_or(|kept| kept.offset < *end));
        }
        Ok(())
    }

    /// The end of the reading: all that was printed is seen and kept.
    fn close(&mut self) -> Result<()> {
        if told(self.out.flush())? {
            self.commit()?;
        }
        Ok(())
    }
}

/// Whether a write found a reader; an error that is not the reader's going away is one.
fn told(written: io::Result<()>) -> Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Error::new(
            Code::LogFailed,
            format!("the output cannot be written: {error}; free space or redirect it"),
        )),
    }
}
