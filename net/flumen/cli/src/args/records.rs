//! Arguments of `flumen produce` and `flumen consume`.

use super::registry::{DecodedParts, RegistryArgs};
use super::values::{OffsetSpec, existing_path, partition};
use crate::format::Format;
use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use flumen_client::Header;
use flumen_model::PartitionNumber;
use std::path::PathBuf;

/// When a record is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Acks {
    /// Do not wait for an acknowledgement.
    #[value(alias = "0")]
    None,
    /// When a majority of the replicas have the record on stable storage, whatever the topic's durability
    /// setting. Unlike quorum, it does not enforce min.insync.replicas.
    #[value(alias = "1")]
    Leader,
    /// When a majority of the replicas have the record: on stable storage, unless the topic's durability
    /// setting says otherwise.
    #[value(aliases = ["all", "-1"])]
    Quorum,
}

/// The compression codec for batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Compression {
    /// No compression.
    None,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// A format of input lines that describes whole records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// One object per line, as `flumen consume --json` prints it.
    Json,
}

/// `KEY=VALUE`, `KEY:VALUE`, or a key alone.
fn header(text: &str) -> Result<Header, String> {
    let (key, value) = text.split_once(['=', ':']).map_or((text, None), |(key, value)| (key, Some(value)));
    let header = Header { key: key.to_owned().into(), value: value.map(|value| value.to_owned().into()) };
    (!key.is_empty()).then_some(header).ok_or_else(|| "must be KEY=VALUE".to_owned())
}

/// `flumen produce`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Each line becomes a record, without its line break (LF or CR LF). Exits once every record is acknowledged.
After SIGTERM or Ctrl-C, it stores the lines that have arrived, or exits with 75 and says how many it did not.

With --format json, a record keeps its key, value, headers, timestamp and partition; only the value is
required. Retention counts from that timestamp, so old records need a long enough retention.ms.

Examples:
  echo hello | flumen produce greetings
  echo opened | flumen produce ledger --partition 0 --expect-offset 42
  flumen produce orders --file orders.txt --key-separator : --compression zstd
  flumen consume orders --from start --to-end --json | flumen produce copy --format json")]
pub struct ProduceArgs {
    /// The topic.
    pub topic: String,
    /// Read lines from this file [default: -, standard input].
    #[arg(long, value_name = "FILE", value_parser = existing_path())]
    pub file: Option<PathBuf>,
    /// Read each line as a whole record in this format, instead of as a value.
    #[arg(long, value_enum, conflicts_with_all = ["key_separator", "null", "raw"])]
    pub format: Option<InputFormat>,
    /// Ignore the partitions in the JSON, and choose them by key. Use it if the partition count differs.
    #[arg(long, requires = "format")]
    pub repartition: bool,
    /// Produce to this partition [default: chosen by key, or round-robin for records without a key].
    #[arg(short, long, value_name = "P", value_parser = partition)]
    pub partition: Option<PartitionNumber>,
    /// Append only if the partition ends at this offset, and stop as soon as another producer writes to it. A
    /// refusal names the real end, and exits with 73. A topic with several partitions needs --partition.
    #[arg(long, alias = "expected-offset", value_name = "OFFSET")]
    #[arg(value_parser = clap::value_parser!(u64).range(..=i64::MAX as u64))]
    #[arg(conflicts_with_all = ["acks", "skip_too_large"])]
    pub expect_offset: Option<u64>,
    /// Split each line into key and value at the first occurrence of this text. \t is a tab, and \x1f is that
    /// byte.
    #[arg(short = 'K', long, value_name = "TEXT")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub key_separator: Option<String>,
    /// The key for records whose line has none.
    #[arg(short, long, value_name = "TEXT")]
    pub key: Option<String>,
    /// A header to add to every record. Can be repeated.
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = header)]
    pub header: Vec<Header>,
    /// Schedule each job for this long after its line is read, such as 10m. The queue needs
    /// queue.schedule.enable=true.
    #[arg(long, value_name = "DURATION", value_parser = super::values::duration_ms)]
    pub delay: Option<u64>,
    /// Schedule the jobs for this time, such as '2027-01-04 09:30' or 'next 02:00' (local time unless a zone
    /// is given).
    #[arg(long, value_name = "TIME", value_parser = super::values::due_time, conflicts_with = "delay")]
    pub at: Option<flumen_model::UnixMillis>,
    /// Produce empty values as null (tombstones). With --null=TEXT, values equal to TEXT are null.
    #[arg(short = 'Z', long, aliases = ["tombstone", "null-marker"], value_name = "TEXT")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub null: Option<String>,
    /// Keep every byte except the line feed, including carriage returns, a byte order mark and UTF-16.
    #[arg(long)]
    pub raw: bool,
    /// Skip lines that are too large for a record instead of stopping.
    #[arg(long)]
    pub skip_too_large: bool,
    /// When a record is acknowledged.
    #[arg(long, value_enum, allow_negative_numbers = true, default_value_t = Acks::Quorum)]
    pub acks: Acks,
    /// The compression codec for batches.
    #[arg(short = 'z', long, alias = "compression-codec", value_enum, default_value_t = Compression::None)]
    pub compression: Compression,
}

/// `flumen consume`
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = "\
Prints records as they arrive, until interrupted. Consumers with the same --group share the partitions and
resume from the group's committed offsets; --from then only applies to a new group.

On a terminal, control characters and bytes that are not UTF-8 are escaped. A pipe or file gets the exact
bytes.

A position is start, end, an offset, or a time: 2026-12-21, '2026-12-21 03:00' (local time unless a zone is
given), @yesterday, @-1h30m, or @SECONDS or @MILLISECONDS since 1970. With --group or --subscription, a date or
time of day needs a zone, unless the local zone is UTC.

Examples:
  flumen consume orders --group billing --from start
  flumen consume greetings --from start --to-end
  flumen consume orders refunds --last 10 --format %t/%p:%o:%v
  flumen consume orders --partition 3 --from 1500 --count 10 --format json
  flumen consume orders --from @yesterday --until @-1h
  flumen consume orders --last 10 --decode --registry http://localhost:8081")]
pub struct ConsumeArgs {
    /// The topics. A pattern with * or ? selects the topics that match when the command starts.
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Treat the topics as regular expressions.
    #[arg(short, long)]
    pub regex: bool,
    /// Join this consumer group, which Kafka consumers can share, and commit offsets to it.
    #[arg(short, long, value_name = "NAME", conflicts_with_all = ["subscription", "partition", "until"])]
    pub group: Option<String>,
    /// Consume only this partition.
    #[arg(short, long, value_name = "P", value_parser = partition)]
    pub partition: Option<PartitionNumber>,
    /// Where to start.
    #[arg(short = 'o', long, aliases = ["offset", "since"], value_name = "POSITION")]
    #[arg(allow_hyphen_values = true)]
    #[arg(default_value = "end", default_value_if("from_beginning", "true", "start"))]
    #[arg(default_value_if("until", ArgPredicate::IsPresent, "start"))]
    pub from: OffsetSpec,
    /// Same as --from start.
    #[arg(long, conflicts_with = "from")]
    pub from_beginning: bool,
    /// Stop at the current end of each partition. With --group, stop when the whole group has reached it. Exits
    /// with 75 if an open transaction hides records for 5 s.
    #[arg(short = 'e', long)]
    pub to_end: bool,
    /// Stop before this position, or at the current end. Starts at the beginning unless --from is given. A
    /// time selects records by their timestamps, in whatever order they are, so it reads to the end of the log.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub until: Option<OffsetSpec>,
    /// Print the newest N records, oldest first, and stop.
    #[arg(long, alias = "tail", value_name = "N")]
    #[arg(conflicts_with_all = ["from", "from_beginning", "group", "subscription", "count"])]
    pub last: Option<u64>,
    /// With --last: print N records from each partition.
    #[arg(long, requires = "last")]
    pub per_partition: bool,
    /// Stop after this many records.
    #[arg(short = 'n', short_alias = 'c', long, aliases = ["num", "max-messages"], value_name = "N")]
    pub count: Option<u64>,
    /// Resume from this named subscription's committed offsets, and commit to it. Meant for one consumer: two
    /// would each get every record.
    #[arg(long, value_name = "NAME")]
    pub subscription: Option<String>,
    /// value, json, or a template with %t topic, %p partition, %o offset, %k key, %v value, %h headers, %d
    /// date, %T milliseconds.
    #[arg(short, long, default_value = "value")]
    pub format: Format,
    /// Print a null value (a tombstone) as NULL, or with --null=TEXT as TEXT [default: as an empty value].
    /// JSON always has null.
    #[arg(short = 'Z', long, value_name = "TEXT")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "NULL")]
    pub null: Option<String>,
    /// Print Avro and Protobuf as JSON, with the schemas of --registry or of the context's registry.
    /// --decode=value leaves the keys as they are.
    #[arg(long, value_enum, value_name = "PARTS", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "both")]
    pub decode: Option<DecodedParts>,
    /// The registry for `decode`.
    #[command(flatten)]
    pub registry: RegistryArgs,
}

impl ConsumeArgs {
    /// Whether the offsets of the printed records are committed.
    pub fn commits(&self) -> bool {
        self.group.is_some() || self.subscription.is_some()
    }
}
