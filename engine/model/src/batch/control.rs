//! Control batches, which only a leader writes, and quick tests for the attributes of transactions.

use super::builder::{body_bytes, put_body};
use super::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BATCH_HEADER_BYTES, BATCH_MAGIC, Header, LENGTH_STARTS,
    header_mut, write_crc,
};
use crate::ids::{ProducerId, UnixMillis};
use crate::node::transactions::ProducerEpoch;
use crate::varint;
use bytes::{BufMut, BytesMut};
use zerocopy::FromBytes;

/// Whether `bytes` start with a control batch. It is cheaper than parsing the header.
#[inline]
pub(crate) fn has_control_attribute(bytes: &[u8]) -> bool {
    Header::ref_from_prefix(bytes).is_ok_and(|(header, _)| header.attributes.get() & ATTRIBUTE_CONTROL != 0)
}

/// See [`ProducerEpoch::of_transactional`].
#[inline]
pub(crate) fn transactional_producer(bytes: &[u8]) -> Option<ProducerEpoch> {
    let (header, _) = Header::ref_from_prefix(bytes).ok()?;
    let attributes = header.attributes.get() & (ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL);
    let producer =
        ProducerEpoch { id: ProducerId(header.producer_id.get()), epoch: header.producer_epoch.get() };
    (attributes == ATTRIBUTE_TRANSACTIONAL && header.magic == BATCH_MAGIC && producer.id.0 >= 0)
        .then_some(producer)
}

/// A control batch at offset 0, with one record at its last offset.
pub(crate) fn control_batch(
    producer: ProducerEpoch,
    time: UnixMillis,
    last_offset_delta: u32,
    key: &[u8],
    value: &[u8],
) -> BytesMut {
    let body = body_bytes(0, last_offset_delta, Some(key), Some(value), &[]);
    let total = BATCH_HEADER_BYTES + varint::bytes_of(body as i64) + body;
    let mut batch = BytesMut::with_capacity(total);
    batch.put_bytes(0, BATCH_HEADER_BYTES);
    varint::put(&mut batch, body as i64);
    put_body(&mut batch, 0, last_offset_delta, Some(key), Some(value), &[]);
    *header_mut(&mut batch) = Header {
        base_offset: 0.into(),
        length: ((total - LENGTH_STARTS) as i32).into(),
        leader_epoch: (-1).into(),
        magic: BATCH_MAGIC,
        crc: 0.into(),
        attributes: (ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL).into(),
        last_offset_delta: (last_offset_delta as i32).into(),
        base_timestamp: time.0.into(),
        max_timestamp: time.0.into(),
        producer_id: producer.id.0.into(),
        producer_epoch: producer.epoch.into(),
        base_sequence: (-1).into(),
        record_count: 1.into(),
    };
    write_crc(&mut batch);
    batch
}
