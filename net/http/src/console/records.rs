//! A page of a topic's records: the newest ones or those from a position on, optionally of one key. Only committed
//! records are read, and no offset is committed.

use flumen_admin::node_client::NodeClient;
use flumen_admin::selectors::OffsetSpec;
use flumen_config::display;
use flumen_model::batch::Batches;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::records::{self, Record, Records};
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, hex};
use flumen_wire::{FetchRequest, PartitionDescription, PartitionMetadata, TopicMetadata};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

const PAGE_RECORDS: usize = 50;
const PARTITIONS_MAX: usize = 64;
/// The limits of one request, which its partitions share. Bytes count after decompression, in whole batches.
const SCAN_BYTES_MAX: usize = 64 << 20;
const SCAN_TIME_MAX: Duration = Duration::from_secs(3);
const FETCH_BYTES: u32 = 256 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 16 * ORDINARY_BATCH_BYTES_MAX;
/// What is shown of a record.
const VALUE_BYTES_MAX: usize = 8 << 10;
const KEY_BYTES_MAX: usize = 256;
const HEADERS_MAX: usize = 16;

#[derive(Deserialize)]
pub(super) struct Query {
    /// A number, or `all`.
    partition: Option<String>,
    /// As for `flumen consume --from`, except that the end means the newest records.
    from: String,
    key: Option<String>,
    /// From the previous page, as JSON: the offset of each partition below which nothing is read.
    cursor: Option<String>,
}

/// The beginning of some bytes, as text if they are text, and otherwise in hexadecimal.
#[derive(Serialize)]
struct Excerpt {
    text: String,
    bytes: usize,
    is_hex: bool,
    is_cut: bool,
}

impl Excerpt {
    fn of(bytes: &[u8], limit: usize) -> Excerpt {
        let text = as_text(bytes);
        let shown = text.map_or_else(
            || hex::encode(&bytes[..limit.min(bytes.len())]),
            |text| text[..text.floor_char_boundary(limit)].to_owned(),
        );
        Excerpt { text: shown, bytes: bytes.len(), is_hex: text.is_none(), is_cut: bytes.len() > limit }
    }
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// Whether a key is the typed one. A binary key is typed as it is shown, with or without the word `hex`.
fn is_key(stored: &[u8], typed: &str) -> bool {
    let digits = typed.trim().trim_start_matches("hex ").trim_start_matches("0x");
    stored == typed.as_bytes()
        || (digits.len() == 2 * stored.len()
            && as_text(stored).is_none()
            && hex::encode(stored).eq_ignore_ascii_case(digits))
}

/// A field without surrounding spaces, and without the thousands separators with which the console prints numbers.
fn plain_number(field: &str) -> String {
    let (field, digits) = (field.trim(), field.trim().replace(',', ""));
    if digits.parse().is_ok_and(|number| display::count(number) == field) { digits } else { field.to_owned() }
}

#[derive(Serialize)]
struct Row {
    partition: u32,
    offset: u64,
    time_ms: i64,
    key: Option<Excerpt>,
    value: Option<Excerpt>,
    headers: Vec<(Excerpt, Option<Excerpt>)>,
    more_headers: usize,
}

impl Row {
    fn of(partition: u32, mut record: Record<'_>) -> Row {
        let short = |bytes| Excerpt::of(bytes, KEY_BYTES_MAX);
        Row {
            partition,
            offset: record.offset.0,
            time_ms: record.timestamp.0,
            key: record.key.map(short),
            value: record.value.map(|value| Excerpt::of(value, VALUE_BYTES_MAX)),
            headers: record
                .headers
                .by_ref()
                .take(HEADERS_MAX)
                .map(|header| (short(header.key), header.value.map(short)))
                .collect(),
            more_headers: record.headers.count(),
        }
    }
}

pub(super) fn read(client: &mut NodeClient, topic: &TopicMetadata, query: &Query) -> Result<Value> {
    let invalid = |message: &str| Error::new(Code::InvalidRequest, message);
    let from = Some(plain_number(&query.from))
        .filter(|text| !text.is_empty())
        .map_or(Ok(OffsetSpec::End), |text| text.parse())
        .map_err(|_| {
            invalid(
                "the position must be an offset such as 1500, or a time such as -5m or 2026-03-01T12:00:00Z",
            )
        })?;
    let mut cursor: BTreeMap<u32, u64> = serde_json::from_str(query.cursor.as_deref().unwrap_or("{}"))
        .map_err(|_| invalid("invalid cursor; reload the page"))?;
    let only = query
        .partition
        .as_deref()
        .map(plain_number)
        .filter(|text| !text.is_empty() && !text.eq_ignore_ascii_case("all"));
    let only = only
        .map(|text| text.parse())
        .transpose()
        .map_err(|_| invalid("the partition must be a number, or all"))?;
    let selected: Vec<_> = match only {
        Some(number) => vec![(number, NodeClient::partition(topic, PartitionNumber(number))?)],
        None => (0..).zip(&topic.partitions).take(PARTITIONS_MAX).collect(),
    };
    let states = client.describe(selected.iter().map(|(_, partition)| *partition))?;
    let (mut found, mut notes, mut scanned, mut is_limited) = (Vec::new(), Vec::new(), 0, false);
    if only.is_none() && selected.len() < topic.partitions.len() {
        notes.push(format!(
            "Only the first {PARTITIONS_MAX} of {} partitions are read; enter a partition to see another.",
            topic.partitions.len()
        ));
    }
    for &(number, partition) in &selected {
        let (bytes_left, until) =
            (SCAN_BYTES_MAX / selected.len(), Instant::now() + SCAN_TIME_MAX / selected.len() as u32);
        let mut scan = Scan {
            client,
            number,
            partition,
            key: query.key.as_deref(),
            bytes_left,
            until,
            records: 0,
            is_limited: false,
        };
        let state = states
            .get(&partition.group)
            .filter(|state| state.error.is_none())
            .ok_or_else(|| invalid("it has no leader"));
        match state.and_then(|state| scan.page(from, cursor.get(&number).copied(), state)) {
            Ok((rows, next)) => {
                cursor.insert(number, next);
                found.push(rows);
            }
            Err(error) if matches!(error.code, Code::Timeout | Code::Closed) => return Err(error),
            Err(error) => notes.push(format!("Failed to read partition {number}: {error}")),
        }
        (scanned, is_limited) = (scanned + scan.records, is_limited || scan.is_limited);
    }
    let rows = merge(&mut found, from == OffsetSpec::End);
    if from != OffsetSpec::End {
        cursor.extend(found.iter().filter_map(VecDeque::front).map(|row| (row.partition, row.offset)));
    }
    let has_more = from != OffsetSpec::End && (is_limited || rows.len() == PAGE_RECORDS);
    Ok(
        json!({ "records": rows, "cursor": cursor, "notes": notes, "scanned": scanned, "is_limited": is_limited, "has_more": has_more }),
    )
}

/// Takes a page from the fronts of the partitions' rows, by timestamp. Each partition keeps its order.
fn merge(found: &mut [VecDeque<Row>], is_newest_first: bool) -> Vec<Row> {
    let rank = |row: &Row| if is_newest_first { !row.time_ms } else { row.time_ms };
    std::iter::from_fn(|| {
        found.iter_mut().filter(|rows| !rows.is_empty()).min_by_key(|rows| rank(&rows[0]))?.pop_front()
    })
    .take(PAGE_RECORDS)
    .collect()
}

/// The reading of one partition.
struct Scan<'a> {
    client: &'a mut NodeClient,
    number: u32,
    partition: &'a PartitionMetadata,
    key: Option<&'a str>,
    bytes_left: usize,
    until: Instant,
    records: u64,
    is_limited: bool,
}

impl Scan<'_> {
    /// Returns the rows, and the offset at which the next page continues.
    fn page(
        &mut self,
        from: OffsetSpec,
        cursor: Option<u64>,
        state: &PartitionDescription,
    ) -> Result<(VecDeque<Row>, u64)> {
        let (mut rows, end) = (VecDeque::new(), self.client.resolve(self.partition, OffsetSpec::End)?.0);
        if from != OffsetSpec::End {
            let start = cursor
                .map_or_else(|| self.client.resolve(self.partition, from).map(|offset| offset.0), Ok)?;
            let next = self.visit(start.max(state.log_start.0)..end, |row| {
                rows.push_back(row);
                rows.len() < PAGE_RECORDS
            })?;
            return Ok((rows, next));
        }
        // A log is only read forwards, and offsets may have no record, so the windows grow back from the end.
        let floor = cursor.filter(|cursor| *cursor <= end).unwrap_or(0).max(state.log_start.0);
        let record_bytes = state.bytes / end.saturating_sub(state.log_start.0).max(1) + 1;
        let (mut high, mut width) =
            (end, (self.bytes_left as u64 / 4 / record_bytes).clamp(1, PAGE_RECORDS as u64));
        while high > floor && rows.len() < PAGE_RECORDS && !self.is_limited {
            let (low, newer) = (high.saturating_sub(width).max(floor), rows.len());
            self.visit(low..high, |row| {
                rows.insert(newer, row);
                rows.truncate(PAGE_RECORDS);
                true
            })?;
            (high, width) = (low, width.saturating_mul(4));
        }
        Ok((rows, end))
    }

    /// Shows the matching records to `take` while it returns true. Returns the first offset that was not examined.
    fn visit(&mut self, mut range: Range<u64>, mut take: impl FnMut(Row) -> bool) -> Result<u64> {
        while !range.is_empty() {
            let fetch = FetchRequest {
                group: self.partition.group,
                offset: Offset(range.start),
                bytes_max: FETCH_BYTES,
                wait_ms: 0,
                bytes_min: 0,
            };
            let run = self.client.call_shard(self.partition.shard, &fetch)?.batches;
            for batch in Batches::new(&run).take_while(|batch| batch.base_offset().0 < range.end) {
                let payload = records::decompress(&batch, DECOMPRESSED_BYTES_MAX)?;
                for record in Records::new(&batch, &payload).filter(|_| !batch.is_control()) {
                    let Some(record) = Some(record?).filter(|record| range.contains(&record.offset.0)) else {
                        continue;
                    };
                    let next = record.offset.0 + 1;
                    self.records += 1;
                    if self.key.is_none_or(|key| record.key.is_some_and(|stored| is_key(stored, key)))
                        && !take(Row::of(self.number, record))
                    {
                        return Ok(next);
                    }
                }
                range.start = batch.next_offset().0.clamp(range.start, range.end);
                self.bytes_left = self.bytes_left.saturating_sub(payload.len().max(batch.total_bytes()));
                if self.bytes_left == 0 {
                    break;
                }
            }
            self.is_limited = self.bytes_left == 0 || (!range.is_empty() && Instant::now() > self.until);
            if self.is_limited || range.start == fetch.offset.0 {
                break;
            }
        }
        Ok(range.start)
    }
}
