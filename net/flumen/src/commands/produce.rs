//! `flumen produce`: produces one record per line, waits for all results, and prints how many records were
//! written.

mod json;
mod json_warnings;
mod source;

use super::lines::{Lines, as_text, has_bare_carriage_return, split};
use crate::logging::StallNotes;
use flumen_admin::node_client::now;
use flumen_admin::node_client::{NodeClient, client};
use flumen_admin::status;
use flumen_cli::args::records::{Acks, Compression, InputFormat, ProduceArgs};
use flumen_cli::args::values::unescaped;
use flumen_cli::commands::{credentials, is_compacted, is_queue};
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat, progress, units};
use flumen_client::blocking::Producer;
use flumen_client::{Header, NewRecord, ProducerSettings, Servers};
use flumen_model::node::due_time::DUE_HEADER;
use flumen_model::node::limits::{Limits, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::node::topic::QUEUE_SCHEDULE_ENABLE;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, ShardId};
use flumen_wire::TopicMetadata;
use indicatif::ProgressBar;
use json_warnings::JsonWarnings;
use serde::Serialize;
use source::Source;
use std::fs::File;
use std::io::BufReader;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

/// The read buffer size for a file or pipe.
const READ_BYTES: usize = 256 * 1024;
/// The number of lines between collecting results and updating the progress bar.
const POLL_EVERY_LINES: u64 = 1024;
/// The maximum encoded size of a header's two length fields.
const HEADER_LENGTHS_BYTES: usize = 10;

/// The result of `flumen produce`.
#[derive(Serialize)]
struct ProduceSummary {
    topic: String,
    /// The number of acknowledged records; with `--acks none`, of sent records.
    records: u64,
    /// The total size of their keys and values.
    bytes: u64,
    failed: u64,
    skipped: u64,
    seconds: f64,
    /// With `--expect-offset`: the end of the partition after the last record, or at the refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    end_offset: Option<u64>,
}

/// The input lines, and the state of the warnings about them.
struct Input {
    lines: Lines<BufReader<Source>>,
    source: Source,
    /// The input is a pipe or terminal, so buffered records are flushed before a read that may block.
    live: bool,
    bar: ProgressBar,
    /// The warnings that have already been printed.
    warned: Warned,
}

/// Each kind of warning is printed for its first line only.
#[derive(Default)]
struct Warned {
    /// The input is compressed, so warnings about its lines would mislead.
    compressed: bool,
    lost_bytes: bool,
    carriage_return: bool,
    missing_separator: bool,
    empty_value: bool,
}

impl Input {
    fn warn_of_compression(&mut self) {
        if let Some(note) = self.lines.compression_note() {
            print::note(&note);
            self.warned.compressed = true;
        }
    }

    fn warn_of_carriage_return(&mut self, has_one: bool) {
        if has_one {
            let text = format_args!(
                "contains a carriage return without a line feed, which does not end a record: convert such \
                 line ends with tr '\\r' '\\n'"
            );
            self.warn_once(|warned| &mut warned.carriage_return, text);
        }
    }

    /// Prints a note about the latest line, unless its kind has been printed.
    fn warn_once(&mut self, kind: fn(&mut Warned) -> &mut bool, text: std::fmt::Arguments<'_>) {
        if !self.warned.compressed && !std::mem::replace(kind(&mut self.warned), true) {
            print::note(&format!("note: {} {text}", self.lines.location()));
        }
    }

    /// Names the latest line in an error.
    fn locate(&self, error: &Error) -> Error {
        Error::new(error.code, format!("{}: {}", self.lines.location(), error.message))
    }

    fn open(file: Option<&Path>, is_raw: bool) -> Result<Input> {
        let path = file.filter(|path| *path != Path::new("-"));
        let name = path.map_or("standard input".to_owned(), |path| path.display().to_string());
        let opened = match path {
            Some(path) => File::open(path),
            None => std::io::stdin().as_fd().try_clone_to_owned().map(File::from),
        };
        let (metadata, file) = opened.and_then(|file| Ok((file.metadata()?, file))).map_err(|error| {
            Error::new(Code::InvalidRequest, format!("failed to read {name}: {error}; check --file"))
        })?;
        let bar = if metadata.is_file() && path.is_some() {
            progress::bytes("producing", metadata.len())
        } else {
            ProgressBar::hidden()
        };
        let source = Source::new(file, &name, metadata.is_file(), is_raw);
        Ok(Input {
            lines: Lines::new(BufReader::with_capacity(READ_BYTES, source.clone()), name),
            source,
            live: !metadata.is_file(),
            bar,
            warned: Warned::default(),
        })
    }
}

/// A producer, and the counts of its results.
struct LineProducer {
    producer: Producer,
    source: Source,
    /// The fields that all records share.
    template: NewRecord,
    separator: Option<String>,
    is_compacted: bool,
    partitions: usize,
    json_warnings: JsonWarnings,
    /// A larger record may be rejected, so it is sent synchronously. That way its line number is known, and
    /// no later line is written.
    safe_record_bytes: usize,
    sent: u64,
    sent_bytes: u64,
    skipped: u64,
    failed: u64,
    first_error: Option<Error>,
}

impl LineProducer {
    fn open(args: &ProduceArgs, servers: &Servers, source: Source) -> Result<LineProducer> {
        // Reports an unknown topic immediately, instead of after the first line.
        let mut node_client = NodeClient::connect(servers)?;
        let topic = node_client.topic(&args.topic)?;
        if let Some(number) = args.partition {
            NodeClient::partition(&topic, number)?;
        } else if args.expect_offset.is_some() && topic.partitions.len() > 1 {
            let message = format!(
                "topic {} has several partitions; name the one for --expect-offset with --partition",
                topic.name
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
        check_scheduling(args, &topic)?;
        let client = client(servers);
        let safe_record_bytes = batch_bytes_max(&mut node_client, &topic)? / 2;
        let defaults = producer_settings(args);
        let mut producer = client.producer(ProducerSettings {
            batch_bytes: defaults.batch_bytes.min(safe_record_bytes),
            ..defaults
        })?;
        producer.time_out_only_without_progress();
        let pattern = NewRecord {
            partition: args.partition.or(args.expect_offset.map(|_| PartitionNumber(0))),
            key: args.key.clone().map(Into::into),
            headers: args.header.clone(),
            ..NewRecord::to(args.topic.as_str())
        };
        let separator = args.key_separator.as_deref().map(unescaped);
        Ok(LineProducer {
            producer,
            source,
            template: pattern,
            separator,
            is_compacted: is_compacted(&topic),
            partitions: topic.partitions.len(),
            json_warnings: JsonWarnings::of(&topic),
            safe_record_bytes,
            sent: 0,
            sent_bytes: 0,
            skipped: 0,
            failed: 0,
            first_error: None,
        })
    }

    fn send_text(&mut self, key: Option<&[u8]>, value: &[u8], args: &ProduceArgs) -> Result<()> {
        let mut record = self.template.clone();
        record.key = key.map(|key| key.to_vec().into()).or(record.key);
        record.value =
            (args.null.as_deref().map(str::as_bytes) != Some(value)).then(|| value.to_vec().into());
        self.send(record, args)
    }

    fn send_json(&mut self, line: &[u8], args: &ProduceArgs) -> Result<()> {
        if line.trim_ascii().is_empty() {
            self.source.add_finished_lines(1);
            return Ok(());
        }
        let mut record = json::record(line, &self.template, !args.repartition)?;
        if let Some(number) = record.partition.filter(|number| number.0 as usize >= self.partitions) {
            let message = format!(
                "topic {} has no partition {number}; add partitions, or choose them by key with \
                 --repartition",
                args.topic
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
        self.json_warnings.check(&record);
        // The flags replace the due time of a saved job.
        if args.delay.is_some() || args.at.is_some() {
            record.headers.retain(|header| header.key != DUE_HEADER);
        }
        self.send(record, args)
    }

    fn send(&mut self, mut record: NewRecord, args: &ProduceArgs) -> Result<()> {
        record.headers.extend(due_header(args));
        // The node would reject the whole batch, and not know the line number.
        if self.is_compacted && record.key.is_none() {
            let source = if args.format.is_some() { "the field \"key\"" } else { "--key-separator" };
            let message = format!(
                "the record has no key, which the compacted topic {} requires; give it one with \
                 {source} or --key",
                args.topic
            );
            return Err(Error::new(Code::InvalidBatch, message));
        }
        let bytes: usize = record.key.iter().chain(&record.value).map(|part| part.len()).sum();
        let is_large =
            bytes + record.headers.iter().map(header_bytes).sum::<usize>() > self.safe_record_bytes;
        match (args.expect_offset.map(|first| Offset(first + self.sent)), is_large) {
            (None, true) => self.producer.send_record(&record).map(drop),
            (None, false) => self.producer.send(&record).map(drop),
            (Some(expected), true) => self.producer.append_at(&[record], expected).map(drop),
            (Some(expected), false) => self.producer.send_at(&[record], expected).map(drop),
        }?;
        if is_large {
            self.source.add_finished_lines(1);
        }
        self.sent_bytes += bytes as u64;
        self.sent += 1;
        Ok(())
    }

    /// Sends the next line, if there is one.
    fn send_next(&mut self, input: &mut Input, args: &ProduceArgs) -> Result<bool> {
        let is_first = input.lines.number() == 0;
        if is_first {
            input.warn_of_compression();
        }
        let line = match input.lines.next() {
            Ok(Some(line)) => line,
            Ok(None) => return Ok(false),
            Err(error) => {
                // A large file whose lines end in carriage returns is one line that is too long.
                let has_carriage_return = has_bare_carriage_return(input.lines.latest());
                input.warn_of_carriage_return(has_carriage_return && !args.raw);
                return Err(error);
            }
        };
        let (line, lost) = if args.raw { (line, None) } else { as_text(line, is_first) };
        if matches!(args.format, Some(InputFormat::Json)) {
            self.send_json(line, args).map_err(|error| input.locate(&error))?;
            return Ok(true);
        }
        if is_first && json::is_saved_record(line) {
            print::note(
                "note: each line is produced as a value; to read back `consume --json`, use --format json",
            );
        }
        let has_carriage_return =
            !args.raw && !input.warned.carriage_return && has_bare_carriage_return(line);
        let (key, value) = split(line, self.separator.as_deref().map(str::as_bytes));
        let lacks_separator =
            key.is_none() && self.separator.as_ref().is_some_and(|separator| !separator.is_empty());
        let may_mean_tombstone = self.is_compacted && value.is_empty() && args.null.is_none();
        let sent = self.send_text(key, value, args);
        input.warn_of_carriage_return(has_carriage_return);
        sent.map_err(|error| input.locate(&error))?;
        if let Some(lost) = lost.filter(|_| !has_carriage_return) {
            let text =
                format_args!("had {lost} removed, and later lines may too; use --raw to keep every byte");
            input.warn_once(|warned| &mut warned.lost_bytes, text);
        }
        if may_mean_tombstone {
            let text = format_args!(
                "has an empty value, which does not delete its key; use --null to produce tombstones"
            );
            input.warn_once(|warned| &mut warned.empty_value, text);
        }
        // With --key, a line without the separator is expected.
        if lacks_separator && args.key.is_none() {
            let text =
                format_args!("has no key separator, so it is produced without a key, as later lines may be");
            input.warn_once(|warned| &mut warned.missing_separator, text);
        }
        Ok(true)
    }

    /// Collects completed results. Returns false if any record has failed.
    fn collect_results(&mut self) -> bool {
        let mut acknowledged = 0;
        while let Some((_, result)) = self.producer.next_completed() {
            match result {
                Ok(_) => acknowledged += 1,
                Err(error) => {
                    self.failed += 1;
                    self.first_error.get_or_insert(error);
                }
            }
        }
        self.source.add_finished_lines(acknowledged);
        self.first_error.is_none()
    }

    fn flush(&mut self) -> bool {
        self.producer.flush();
        self.collect_results()
    }

    /// Sends lines until the input ends or a record fails.
    fn send_all(&mut self, input: &mut Input, args: &ProduceArgs) -> Result<()> {
        loop {
            if input.live && input.lines.is_drained() && !self.flush() {
                return Ok(());
            }
            match self.send_next(input, args) {
                Ok(true) => {}
                Err(error) if error.code == Code::BatchTooLarge && args.skip_too_large => {
                    self.skipped += 1;
                    print::note(&format!("note: skipped {}", error.message));
                }
                Err(error) if error.code == Code::BatchTooLarge && args.expect_offset.is_none() => {
                    let mut message = format!("{}; use --skip-too-large to skip such lines", error.message);
                    if args.format.is_some() && args.compression == Compression::None {
                        message += ", or --compression zstd if the record was compressed before";
                    }
                    return Err(Error::new(error.code, message));
                }
                ended => return ended.map(drop),
            }
            if self.sent.is_multiple_of(POLL_EVERY_LINES) {
                input.bar.set_position(input.lines.bytes());
                if !self.collect_results() {
                    return Ok(());
                }
            }
        }
    }
}

fn header_bytes(header: &Header) -> usize {
    HEADER_LENGTHS_BYTES + header.key.len() + header.value.as_ref().map_or(0, |value| value.len())
}

/// The topic's maximum batch size: its own limit, otherwise the node's.
fn batch_bytes_max(node_client: &mut NodeClient, topic: &TopicMetadata) -> Result<usize> {
    let topic_limit = topic.settings.iter().find(|(key, _)| key == "max.message.bytes");
    let bytes = match topic_limit {
        Some((_, bytes)) => bytes.parse().ok(),
        // The status needs a right that producers lack. Trying it would be audited, and would hold up
        // `flumen security enforce`.
        None if credentials::security().is_enabled() => None,
        None => {
            status::of_shard(node_client, ShardId(0))?["batch_bytes_max"].as_u64().map(|bytes| bytes as usize)
        }
    };
    Ok(bytes.unwrap_or(Limits::production().batch_bytes_max).min(ORDINARY_BATCH_BYTES_MAX))
}

/// The header for `--at` or `--delay`.
fn due_header(args: &ProduceArgs) -> Option<Header> {
    let due = args.delay.map(|delay| now().0.saturating_add_unsigned(delay)).or(args.at.map(|at| at.0))?;
    Some(Header { key: DUE_HEADER.into(), value: Some(due.to_string().into()) })
}

/// Any other topic would deliver a scheduled job at once.
fn check_scheduling(args: &ProduceArgs, topic: &TopicMetadata) -> Result<()> {
    let is_enabled =
        topic.settings.iter().any(|(key, value)| key == QUEUE_SCHEDULE_ENABLE && value == "true");
    let name = &topic.name;
    let message = if due_header(args).is_none() {
        return Ok(());
    } else if !is_queue(topic) {
        format!("{name} is not a queue, and only queues schedule jobs; remove --delay or --at")
    } else if !is_enabled {
        format!(
            "{name} does not schedule jobs; run `flumen topic alter {name} --set \
             {QUEUE_SCHEDULE_ENABLE}=true`"
        )
    } else {
        if args.at.is_some() && flumen_admin::selectors::is_local_zone_unknown() {
            print::note(
                "warning: TZ names no known time zone, so a time without a zone is in UTC; correct TZ, \
                 and check the due times with `flumen queue jobs`",
            );
        }
        if args.at.is_some_and(|at| at < now()) {
            print::note(
                "note: the time of --at has passed, so the jobs are due at once; for the next \
                 occurrence of a time of day, write it as --at 'next 02:00'",
            );
        }
        return Ok(());
    };
    Err(Error::new(Code::InvalidRequest, message))
}

fn producer_settings(args: &ProduceArgs) -> ProducerSettings {
    let acks = match args.acks {
        Acks::None => flumen_wire::Acks::None,
        Acks::Leader => flumen_wire::Acks::Leader,
        Acks::Quorum => flumen_wire::Acks::Quorum,
    };
    let compression = match args.compression {
        Compression::None => flumen_model::batch::Compression::None,
        Compression::Gzip => flumen_model::batch::Compression::Gzip,
        Compression::Snappy => flumen_model::batch::Compression::Snappy,
        Compression::Lz4 => flumen_model::batch::Compression::Lz4,
        Compression::Zstd => flumen_model::batch::Compression::Zstd,
    };
    let idempotence = acks != flumen_wire::Acks::None;
    ProducerSettings { acks, idempotence, compression, ..ProducerSettings::default() }
}

/// `flumen produce`
pub(crate) fn run(args: &ProduceArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    StallNotes::All.enable();
    let mut input = Input::open(args.file.as_deref(), args.raw)?;
    if args.format == Some(InputFormat::Json) {
        let is_compressed = args.compression != Compression::None;
        input.lines.allow_line_bytes(if is_compressed {
            json::COMPRESSED_LINE_BYTES_MAX
        } else {
            json::LINE_BYTES_MAX
        });
    }
    let mut producer = LineProducer::open(args, servers, input.source.clone())?;
    input.source.end_on_signals()?;
    let began = Instant::now();
    let read = producer.send_all(&mut input, args);
    producer.flush();
    let took = began.elapsed();
    input.bar.finish_and_clear();
    let written = ProduceSummary {
        topic: args.topic.clone(),
        records: producer.sent - producer.failed,
        bytes: producer.sent_bytes,
        failed: producer.failed,
        skipped: producer.skipped,
        seconds: took.as_secs_f64(),
        end_offset: match producer.first_error.as_ref().or(read.as_ref().err()) {
            Some(error) => error.end_offset().map(|end| end.0),
            None => args.expect_offset.filter(|_| producer.sent > 0).map(|first| first + producer.sent),
        },
    };
    print::note(&summary(&written, args.acks, took));
    if output == OutputFormat::Json {
        output.print(&written, |_| String::new());
    }
    match (producer.first_error, read) {
        (None, Err(_)) if input.source.is_cut() => Err(input.source.exit_by_signal()),
        (Some(error), _) | (None, Err(error)) => Err(error),
        (None, Ok(())) => Ok(Exit::Ok),
    }
}

fn summary(written: &ProduceSummary, acks: Acks, took: Duration) -> String {
    let outcome = if acks == Acks::None { "sent, not acknowledged," } else { "written" };
    let mut text = format!(
        "{} {outcome} to {}, {} in {} ({} records/s, {}/s)",
        units::counted(written.records, "record"),
        written.topic,
        units::bytes(written.bytes),
        units::duration(took),
        units::count(units::per_second(written.records, took)),
        units::bytes(units::per_second(written.bytes, took)),
    );
    if written.skipped > 0 {
        text.push_str(&format!("; {} skipped as too large", units::count(written.skipped)));
    }
    if written.failed > 0 {
        text.push_str(&format!("; {} failed", units::count(written.failed)));
    }
    text
}
