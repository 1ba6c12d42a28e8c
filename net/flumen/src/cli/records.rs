//! Flags of `flumen produce` and `flumen consume`: records from lines, and lines from records.

use super::values::{OffsetSpec, existing_path, partition};
use crate::commands::format::Format;
use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use flumen_client::Header;
use flumen_model::PartitionNumber;
use std::path::PathBuf;

/// When a record counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Acks {
    /// Never asked: fire and forget.
    #[value(alias = "0")]
    None,
    /// When the leader has it on stable storage.
    #[value(alias = "1")]
    Leader,
    /// When the topic's own rule holds: a majority has it, on stable storage unless the topic says otherwise.
    #[value(aliases = ["all", "-1"])]
    Quorum,
}

/// How batches are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Compression {
    /// Not at all.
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

/// `KEY=VALUE`, `KEY:VALUE`, or a key alone.
fn header(text: &str) -> Result<Header, String> {
    let (key, value) = text.split_once(['=', ':']).map_or((text, None), |(key, value)| (key, Some(value)));
    let header = Header { key: key.to_owned().into(), value: value.map(|value| value.to_owned().into()) };
    Some(header).filter(|_| !key.is_empty()).ok_or_else(|| "must be KEY=VALUE".to_owned())
}

/// `flumen produce`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Each line becomes a record; its line break (LF or CR LF) is not part of it. Ends when every record is acked.

Examples:
  echo hello | flumen produce greetings
  flumen produce orders --file orders.txt --key-separator : --compression zstd")]
pub(crate) struct ProduceArgs {
    /// The topic.
    pub(crate) topic: String,
    /// Read lines from this file instead of standard input, which is -.
    #[arg(long, value_name = "FILE", value_parser = existing_path())]
    pub(crate) file: Option<PathBuf>,
    /// Write to this partition. Else the key decides, and without a key they take turns.
    #[arg(short, long, value_name = "P", value_parser = partition)]
    pub(crate) partition: Option<PartitionNumber>,
    /// What stands before its first occurrence in a line is the record's key. \t is a tab, \x1f that byte.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key_separator: Option<String>,
    /// The key of every record that has none of its own.
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) key: Option<String>,
    /// A header of every record. May be given again.
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = header)]
    pub(crate) header: Vec<Header>,
    /// An empty value is null: a tombstone. With --null=TEXT, a value that is this text.
    #[arg(short = 'Z', long, aliases = ["tombstone", "null-marker"], value_name = "TEXT", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub(crate) null: Option<String>,
    /// Keep every byte but the line feed: carriage returns and a byte order mark too.
    #[arg(long)]
    pub(crate) raw: bool,
    /// Leave out lines that are too large for a record, and go on.
    #[arg(long)]
    pub(crate) skip_too_large: bool,
    /// When a record counts as written.
    #[arg(long, value_enum, allow_negative_numbers = true, default_value_t = Acks::Quorum)]
    pub(crate) acks: Acks,
    /// How batches are compressed.
    #[arg(short = 'z', long, alias = "compression-codec", value_enum, default_value_t = Compression::None)]
    pub(crate) compression: Compression,
}

/// `flumen consume`
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = "\
Prints records as they come, until interrupted. Readers with the same --group share the partitions, and go on where the
group stopped; --from then only says where a new group begins.

A position is start, end, an offset, or a time: 2026-12-21, '2026-12-21 03:00' (no zone is local), @yesterday, @-1h30m,
@SECONDS or @MILLISECONDS since 1970.

Examples:
  flumen consume orders --group billing --from start
  flumen consume greetings --from start --to-end
  flumen consume orders refunds --last 10 --format %t/%p:%o:%v
  flumen consume orders --partition 3 --from 1500 --count 10 --format json
  flumen consume orders --from @yesterday --until @-1h")]
pub(crate) struct ConsumeArgs {
    /// The topics. A pattern with * or ? means those that match now.
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// The topics are regular expressions.
    #[arg(short, long)]
    pub(crate) regex: bool,
    /// Share the partitions with the other members of this group, Kafka's consumers too, and keep its positions.
    #[arg(short, long, value_name = "NAME", conflicts_with_all = ["subscription", "partition", "until"])]
    pub(crate) group: Option<String>,
    /// Only this partition.
    #[arg(short, long, value_name = "P", value_parser = partition)]
    pub(crate) partition: Option<PartitionNumber>,
    /// Where to begin.
    #[arg(short = 'o', long, aliases = ["offset", "since"], value_name = "POSITION", allow_hyphen_values = true, default_value = "end", default_value_ifs = [("from_beginning", ArgPredicate::from("true"), "start"), ("until", ArgPredicate::IsPresent, "start")])]
    pub(crate) from: OffsetSpec,
    /// The same as --from start.
    #[arg(long, conflicts_with = "from")]
    pub(crate) from_beginning: bool,
    /// Stop at the end of each partition as it is now; with --group, when the whole group is there.
    #[arg(short = 'e', long)]
    pub(crate) to_end: bool,
    /// Stop before this position, or at the end as it is now. Without --from it begins at the start.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) until: Option<OffsetSpec>,
    /// Print the newest N records, the oldest of them first, and stop.
    #[arg(long, alias = "tail", value_name = "N", conflicts_with_all = ["from", "from_beginning", "group", "subscription", "count"])]
    pub(crate) last: Option<u64>,
    /// With --last: so many of each partition.
    #[arg(long, requires = "last")]
    pub(crate) per_partition: bool,
    /// Stop after this many records.
    #[arg(short = 'n', short_alias = 'c', long, aliases = ["num", "max-messages"], value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Go on where this named subscription stopped, and keep its position. For one reader: two get every record each.
    #[arg(long, value_name = "NAME")]
    pub(crate) subscription: Option<String>,
    /// value, json, or a line with %t topic, %p partition, %o offset, %k key, %v value, %h headers, %d date, %T milliseconds.
    #[arg(short, long, default_value = "value")]
    pub(crate) format: Format,
}
