//! A page of a topic's records, before or after a position, optionally those that match a search. Only
//! committed records are read, and no offset is committed.

mod row;
mod scan;

use flumen_admin::node_client::NodeClient;
use flumen_admin::selectors::OffsetSpec;
use flumen_config::display;
use flumen_model::{Code, Error, PartitionNumber, Result};
use flumen_wire::{PartitionMetadata, TopicMetadata};
use row::{Filter, Row};
use scan::Scan;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const PAGE_RECORDS: usize = 50;
const PARTITIONS_MAX: usize = 64;
/// The limits of one request, which its partitions share. Bytes count after decompression, in whole batches.
const SCAN_BYTES_MAX: usize = 64 << 20;
const SCAN_TIME_MAX: Duration = Duration::from_secs(3);

/// An offset for each partition.
type Cursor = BTreeMap<u32, u64>;

#[derive(Deserialize)]
pub(super) struct Query {
    /// A number, or `all`.
    partition: Option<String>,
    /// As for `flumen consume --from`, except that the end means reading backwards.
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
}

/// It has all matching records between `before` and `cursor`, which lead to the neighbouring pages.
#[derive(Default, Serialize)]
struct Page {
    records: Vec<Row>,
    before: Cursor,
    cursor: Cursor,
    /// The numbers of offsets before, in and after the page.
    older: u64,
    covered: u64,
    newer: u64,
    is_newest_first: bool,
    notes: Vec<String>,
    scanned: u64,
    scanned_bytes: usize,
    is_limited: bool,
}

fn invalid(message: &str) -> Error {
    Error::new(Code::InvalidRequest, message)
}

/// A field without surrounding spaces, and without the thousands separators with which the console prints
/// numbers.
fn plain_number(field: &str) -> String {
    let (field, digits) = (field.trim(), field.trim().replace(',', ""));
    if digits.parse().is_ok_and(|number| display::count(number) == field) { digits } else { field.to_owned() }
}

fn cursor(json: Option<&str>) -> Result<Cursor> {
    serde_json::from_str(json.unwrap_or("{}")).map_err(|_| invalid("invalid cursor; reload the page"))
}

impl Query {
    fn position(&self) -> Result<OffsetSpec> {
        let text = Some(plain_number(&self.from)).filter(|text| !text.is_empty());
        text.map_or(Ok(OffsetSpec::End), |text| text.parse()).map_err(|_| {
            invalid(
                "the position must be an offset such as 1500, or a time such as -5m or 2026-03-01T12:00:00Z",
            )
        })
    }

    fn partitions<'a>(
        &self,
        topic: &'a TopicMetadata,
        notes: &mut Vec<String>,
    ) -> Result<Vec<(u32, &'a PartitionMetadata)>> {
        let only = self.partition.as_deref().map(plain_number);
        if let Some(text) = only.filter(|text| !text.is_empty() && !text.eq_ignore_ascii_case("all")) {
            let number = text.parse().map_err(|_| invalid("the partition must be a number, or all"))?;
            return Ok(vec![(number, NodeClient::partition(topic, PartitionNumber(number))?)]);
        }
        if topic.partitions.len() > PARTITIONS_MAX {
            notes.push(format!(
                "Only the first {PARTITIONS_MAX} of {} partitions are read; enter a partition to see \
                 another.",
                topic.partitions.len()
            ));
        }
        Ok((0..).zip(&topic.partitions).take(PARTITIONS_MAX).collect())
    }
}

pub(super) fn read(client: &mut NodeClient, topic: &TopicMetadata, query: &Query) -> Result<Value> {
    let from = query.position()?;
    let filter = Filter::new(query.key.as_deref(), query.text.as_deref())?;
    let mut page = Page {
        cursor: cursor(query.cursor.as_deref())?,
        before: cursor(query.before.as_deref())?,
        is_newest_first: from == OffsetSpec::End,
        ..Page::default()
    };
    let selected = query.partitions(topic, &mut page.notes)?;
    let states = client.describe(selected.iter().map(|(_, partition)| *partition))?;
    let mut found = Vec::new();
    let mut logs = Vec::new();
    for &(number, partition) in &selected {
        let mut read_partition = || -> Result<()> {
            let state = states
                .get(&partition.group)
                .filter(|state| state.error.is_none())
                .ok_or_else(|| invalid("it has no leader"))?;
            let log = state.log_start.0..client.resolve(partition, OffsetSpec::End)?.0;
            let start = match page.cursor.get(&number).filter(|cursor| **cursor <= log.end) {
                Some(cursor) => *cursor,
                None if page.is_newest_first => 0,
                None => client.resolve(partition, from)?.0.min(log.end),
            };
            let range =
                start.max(log.start)..page.before.get(&number).map_or(log.end, |before| log.end.min(*before));
            let mut scan = Scan::new(
                client,
                partition,
                SCAN_BYTES_MAX / selected.len(),
                SCAN_TIME_MAX / selected.len() as u32,
            );
            let read = if page.is_newest_first { Scan::backwards } else { Scan::forwards };
            let (rows, covered) = read(&mut scan, number, range, &filter)?;
            page.before.insert(number, covered.start);
            page.cursor.insert(number, covered.end);
            page.scanned += scan.records;
            page.scanned_bytes += scan.bytes;
            page.is_limited |= scan.is_limited;
            found.push(rows);
            logs.push((number, log));
            Ok(())
        };
        match read_partition() {
            Ok(()) => {}
            Err(error) if matches!(error.code, Code::Timeout | Code::Closed) => return Err(error),
            Err(error) => page.notes.push(format!("Failed to read partition {number}: {error}")),
        }
    }
    page.records = merge(&mut found, page.is_newest_first);
    for unshown in found.iter().filter_map(VecDeque::front) {
        match page.is_newest_first {
            true => page.before.insert(unshown.partition, unshown.offset + 1),
            false => page.cursor.insert(unshown.partition, unshown.offset),
        };
    }
    for (number, log) in logs {
        page.older += page.before[&number].saturating_sub(log.start);
        page.covered += page.cursor[&number] - page.before[&number];
        page.newer += log.end.saturating_sub(page.cursor[&number]);
    }
    Ok(json!(page))
}

/// The value of one record.
pub(super) fn value(client: &mut NodeClient, topic: &TopicMetadata, place: &Place) -> Result<Vec<u8>> {
    let partition = NodeClient::partition(topic, PartitionNumber(place.partition))?;
    let mut value = None;
    Scan::new(client, partition, SCAN_BYTES_MAX, SCAN_TIME_MAX).visit(
        place.offset..place.offset.saturating_add(1),
        |record| {
            value = record.value.map(<[u8]>::to_vec);
            false
        },
    )?;
    value.ok_or_else(|| invalid("the record has been deleted, or has no value"))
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
