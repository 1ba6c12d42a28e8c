//! A page of a topic's records, before or after a position, optionally those that match a search. Only
//! committed records are read, and no offset is committed.

mod decoding;
mod page;
mod row;
mod scan;

pub(super) use decoding::SharedDecoder;

use flumen_admin::node_client::NodeClient;
use flumen_admin::selectors::OffsetSpec;
use flumen_config::display;
use flumen_model::{Code, Error, PartitionNumber, Result};
use flumen_schemas::Part;
use flumen_wire::{PartitionDescription, PartitionMetadata, TopicMetadata};
use page::Page;
use row::Filter;
use scan::Scan;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

const PAGE_RECORDS: usize = 50;
/// For a larger topic, `sweep.js` merges the pages of several requests.
const REQUEST_PARTITIONS_MAX: usize = 256;
/// The limits of one request, which its partitions share. Bytes count after decompression, in whole batches.
const SCAN_BYTES_MAX: usize = 64 << 20;
const SCAN_TIME_MAX: Duration = Duration::from_secs(3);
/// Each partition reads at least one batch, whatever its share. After this time, no further one is started.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// An offset for each partition.
type Cursor = BTreeMap<u32, u64>;

#[derive(Deserialize)]
pub(super) struct Query {
    /// A number, or `all`.
    partition: Option<String>,
    /// With all partitions: the `next_partition` of the previous response.
    #[serde(default)]
    first_partition: usize,
    /// As for `flumen consume --from`, except that the end means reading backwards, and times are in UTC.
    from: String,
    key: Option<String>,
    /// A text in the key, the value or a header.
    text: Option<String>,
    /// From another page, as JSON: the offset of each partition below which nothing is read.
    cursor: Option<String>,
    /// Likewise, the offsets from which on nothing is read.
    before: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Place {
    partition: u32,
    offset: u64,
    /// Whether the value is wanted as JSON, if it has a schema.
    #[serde(default)]
    decoded: bool,
}

fn invalid(message: &str) -> Error {
    Error::new(Code::InvalidRequest, message)
}

/// A field without surrounding spaces, and without the thousands separators with which the console prints
/// numbers.
fn plain_number(field: &str) -> String {
    let field = field.trim();
    let digits = field.replace(',', "");
    if digits.parse().is_ok_and(|number| display::count(number) == field) { digits } else { field.to_owned() }
}

fn cursor(json: Option<&str>) -> Result<Cursor> {
    serde_json::from_str(json.unwrap_or("{}")).map_err(|_| invalid("invalid cursor; reload the page"))
}

impl Query {
    fn position(&self) -> Result<OffsetSpec> {
        let text = Some(plain_number(&self.from)).filter(|text| !text.is_empty());
        text.map_or(Ok(OffsetSpec::End), |text| OffsetSpec::parse_in_utc(&text)).map_err(|_| {
            invalid(
                "the position must be an offset such as 1500, or a time such as -5m or 2026-03-01T12:00:00Z",
            )
        })
    }

    fn partitions<'a>(&self, topic: &'a TopicMetadata) -> Result<Vec<(u32, &'a PartitionMetadata)>> {
        let only = self.partition.as_deref().map(plain_number);
        if let Some(text) = only.filter(|text| !text.is_empty() && !text.eq_ignore_ascii_case("all")) {
            let number = text.parse().map_err(|_| invalid("the partition must be a number, or all"))?;
            return Ok(vec![(number, NodeClient::partition(topic, PartitionNumber(number))?)]);
        }
        Ok((0..).zip(&topic.partitions).skip(self.first_partition).collect())
    }
}

pub(super) fn read(
    client: &mut NodeClient,
    topic: &TopicMetadata,
    query: &Query,
    decoder: &SharedDecoder,
) -> Result<Value> {
    let began = Instant::now();
    let from = query.position()?;
    let filter = Filter::new(query.key.as_deref(), query.text.as_deref(), decoder)?;
    let mut page = Page {
        cursor: cursor(query.cursor.as_deref())?,
        before: cursor(query.before.as_deref())?,
        is_newest_first: from == OffsetSpec::End,
        ..Page::default()
    };
    let mut selected = query.partitions(topic)?;
    page.next_partition = selected.get(REQUEST_PARTITIONS_MAX).map(|(number, _)| *number);
    selected.truncate(REQUEST_PARTITIONS_MAX);
    let mut states = client.describe(selected.iter().map(|(_, partition)| *partition))?;
    states.retain(|_, state| state.error.is_none());
    let unfinished = selected.iter().filter(|(number, partition)| {
        states.get(&partition.group).is_some_and(|state| !unscanned(&page, *number, state).is_empty())
    });
    let mut search = Search { client, from, filter, shares: unfinished.count().max(1) };

    let mut logs = Vec::new();
    for (index, (number, partition)) in selected.into_iter().enumerate() {
        if index > 0 && began.elapsed() > REQUEST_TIME_MAX {
            page.next_partition = Some(number);
            break;
        }
        let state = states.get(&partition.group).ok_or_else(|| invalid("it has no leader"));
        match state.and_then(|state| search.read_partition(&mut page, number, partition, state)) {
            Ok(log) => logs.push((number, log)),
            Err(error) if matches!(error.code, Code::Timeout | Code::Closed) => return Err(error),
            Err(error) => page.notes.push(format!("Failed to read partition {number}: {error}")),
        }
    }
    for (number, log) in logs {
        page.count_offsets(number, log);
    }
    page.undecoded = search.filter.undecoded.take();
    Ok(json!(page))
}

/// The offsets of a partition that earlier pages have left, including those of open transactions.
fn unscanned(page: &Page, number: u32, state: &PartitionDescription) -> Range<u64> {
    let start = page.cursor.get(&number).copied().unwrap_or(0);
    let end = page.before.get(&number).copied().unwrap_or(u64::MAX);
    start.max(state.log_start.0)..end.min(state.high_watermark.0)
}

/// The parameters with which one request reads each of its partitions.
struct Search<'a> {
    client: &'a mut NodeClient,
    from: OffsetSpec,
    filter: Filter<'a>,
    /// The number of partitions that share the request's limits.
    shares: usize,
}

impl Search<'_> {
    /// Adds a partition's matches to the page. Returns the offsets of its log.
    fn read_partition(
        &mut self,
        page: &mut Page,
        number: u32,
        partition: &PartitionMetadata,
        state: &PartitionDescription,
    ) -> Result<Range<u64>> {
        // A live tail sends no request for an idle partition.
        let is_idle = unscanned(page, number, state).start == state.high_watermark.0;
        let log_end =
            if is_idle { state.high_watermark } else { self.client.resolve(partition, OffsetSpec::End)? };
        let log = state.log_start.0..log_end.0;
        let start = match page.cursor.get(&number).filter(|cursor| **cursor <= log.end) {
            Some(cursor) => *cursor,
            None if page.is_newest_first || log.is_empty() => 0,
            None => self.client.resolve(partition, self.from)?.0.min(log.end),
        };
        let end = page.before.get(&number).map_or(log.end, |before| log.end.min(*before));

        let time = SCAN_TIME_MAX / self.shares as u32;
        let mut scan = Scan::new(self.client, partition, SCAN_BYTES_MAX / self.shares, time);
        let read = if page.is_newest_first { Scan::backwards } else { Scan::forwards };
        let (rows, covered) = read(&mut scan, number, start.max(log.start)..end, &self.filter)?;
        page.add(number, rows, covered);
        page.scanned += scan.records;
        page.scanned_bytes += scan.bytes;
        page.is_limited |= scan.is_limited;
        Ok(log)
    }
}

/// The value of one record.
pub(super) fn value(
    client: &mut NodeClient,
    topic: &TopicMetadata,
    place: &Place,
    decoder: &SharedDecoder,
) -> Result<Vec<u8>> {
    let partition = NodeClient::partition(topic, PartitionNumber(place.partition))?;
    let mut value = None;
    Scan::new(client, partition, SCAN_BYTES_MAX, SCAN_TIME_MAX).visit(
        place.offset..place.offset.saturating_add(1),
        |record| {
            let json = place.decoded.then(|| decoder.decode(&record, Part::Value)?.json.ok()).flatten();
            value = json.map(String::into_bytes).or_else(|| record.value.map(<[u8]>::to_vec));
            false
        },
    )?;
    value.ok_or_else(|| invalid("the record has been deleted, or has no value"))
}
