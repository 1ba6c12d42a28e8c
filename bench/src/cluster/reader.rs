//! Kafka consumers for a cluster run. Each reads one partition from the start, follows its leader, and
//! reports every record to the checker.

use super::checker::{Event, Reader};
use super::context::{Phase, RunContext};
use super::findings::Kind;
use super::link::Link;
use super::record_id::RecordId;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::{FetchRequest, FetchResponse, TopicName};
use flumen_kafka::{Api, StrBytes};
use flumen_model::batch::{Batches, Stop};
use flumen_model::records::Records;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WAIT_MS: i32 = 200;
const FETCH_BYTES: i32 = 1 << 20;
/// After this long without a response, the fetch is retried on a new connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const OFFSET_OUT_OF_RANGE: i16 = 1;

/// Reads a partition until all is written and read.
pub(super) async fn read(context: Arc<RunContext>, partition: usize, by: Reader) {
    while !is_at_end(&context, partition, by) {
        if let Some(node) = context.leader(partition) {
            let result = match Link::open(context.nodes[node]).await {
                Ok(link) => fetch_from(&context, link, (partition, node), by).await,
                Err(error) => Err(error),
            };
            result.unwrap_or_else(|error| context.check_io_error(node, &error));
        }
        if !is_at_end(&context, partition, by) {
            sleep(RETRY_DELAY).await;
        }
    }
    if !context.is(Phase::Over) {
        context.record(Event::AtEnd { by, partition });
    }
}

fn is_at_end(context: &RunContext, partition: usize, by: Reader) -> bool {
    let checker = context.checker();
    context.is(Phase::Over)
        || (context.is(Phase::Read) && checker.position(by, partition) >= checker.end(partition))
}

/// Fetches from one node until it returns an error or leadership changes.
async fn fetch_from(
    context: &RunContext,
    mut link: Link,
    (partition, node): (usize, usize),
    by: Reader,
) -> io::Result<()> {
    let place = context.partitions[partition];
    while !is_at_end(context, partition, by) && context.leader(partition) == Some(node) {
        let from = context.checker().position(by, partition);
        // Send no leader epoch, so that a deposed leader has to detect that by itself.
        let part = FetchPartition::default()
            .with_partition(place.number)
            .with_fetch_offset(from as i64)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_static_str(place.topic)))
            .with_partitions(vec![part]);
        let request = FetchRequest::default()
            .with_max_wait_ms(WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let header = link.send(Api::Fetch, &request).await?;
        let response: FetchResponse = timeout(RESPONSE_TIMEOUT, link.receive(header)).await??;
        let partition_response = response.responses.first().and_then(|topic| topic.partitions.first());
        match partition_response {
            Some(partition_response) if partition_response.error_code == 0 => {
                record_batches(
                    context,
                    (partition, by),
                    from,
                    partition_response.records.as_deref().unwrap_or_default(),
                );
            }
            Some(partition_response) if partition_response.error_code == OFFSET_OUT_OF_RANGE => {
                context.record(Event::OutOfRange { by, partition });
                return Ok(());
            }
            _ => return Ok(()),
        }
    }
    Ok(())
}

/// Reports the records at or after `from` to the checker. The first batch may start earlier.
pub(super) fn record_batches(
    context: &RunContext,
    (partition, by): (usize, Reader),
    from: u64,
    bytes: &[u8],
) {
    let now = context.now();
    let mut checker = context.checker();
    let mut batches = Batches::new(bytes);
    for batch in &mut batches {
        let whole = batch.check_crc().map(|()| Records::new(&batch, batch.payload()));
        let mut next = batch.base_offset().0;
        for record in whole.into_iter().flatten() {
            let (offset, mark) = match &record {
                Ok(record) => (record.offset.0, record.value.and_then(RecordId::read)),
                Err(_) => (next, None),
            };
            next = offset + 1;
            if offset >= from {
                checker.record(now, Event::Read { by, partition, offset, mark });
            }
        }
        if next < batch.next_offset().0 {
            let what = format!("the batch at offset {} is corrupt", batch.base_offset());
            checker.report_anomaly(now, Kind::Nonsense, &context.partitions[partition].name(), what);
        }
    }
    if let Some(Stop::Malformed(error)) = batches.stop() {
        checker.report_anomaly(
            now,
            Kind::Nonsense,
            &context.partitions[partition].name(),
            error.message.clone(),
        );
    }
}
