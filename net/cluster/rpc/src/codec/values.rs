//! The encoding of each RPC value. A value travels as a description (its fields, as a checked rkyv archive)
//! followed by its record batches, which are never copied into the archive.

use super::{RpcFrame, malformed};
use crate::{
    AcquireOutcome, AcquiredRecords, Append, AppendsDone, ChangeMetadata, ChangeSecurity, Fetch, FetchedPart,
};
use bytes::{Bytes, BytesMut};
use flumen_engine::metadata::Command;
use flumen_engine::shares::Acquired;
use flumen_engine::{Acks, Appended, CompactedChunk, Records};
use flumen_io::Mono;
use flumen_model::node::limits::PEER_FETCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, UnixMillis};
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator, to_bytes_in};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Failure;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::{Archive, Deserialize, Serialize, from_bytes};
use std::marker::PhantomData;

/// The encoding of a `T`. `Codec::<T>::encode` and `decode` are the hand-written functions below if `T` has
/// them, since Rust prefers those to a trait's. Otherwise they are those of [`Derived`].
pub(crate) struct Codec<T>(PhantomData<T>);

/// The encoding of a value that is only an archive.
pub(crate) trait Derived<T> {
    /// Appends the value's description to `buffer`, and its record batches to `records`.
    fn encode(value: T, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8>;

    /// Decodes the value from a received frame.
    fn decode(from: &RpcFrame) -> Result<T>;
}

/// Appends the archive of a value to a buffer.
macro_rules! archive {
    ($value:expr, $buffer:expr) => {
        to_bytes_in::<_, Failure>($value, $buffer).expect("serializing to memory cannot fail")
    };
}

/// Validates and deserializes the archive in a frame.
macro_rules! unarchive {
    ($type:ty, $from:expr) => {
        from_bytes::<$type, Failure>(&$from.description).map_err(|_| malformed())
    };
}

impl<T> Derived<T> for Codec<T>
where
    T: Archive + for<'a> Serialize<HighSerializer<Vec<u8>, ArenaHandle<'a>, Failure>>,
    T::Archived: for<'a> CheckBytes<HighValidator<'a, Failure>> + Deserialize<T, HighDeserializer<Failure>>,
{
    fn encode(value: T, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        archive!(&value, buffer)
    }

    fn decode(from: &RpcFrame) -> Result<T> {
        unarchive!(T, from)
    }
}

/// Splits `bytes` bytes off the front of the received records.
fn split_off_front(records: &mut Bytes, bytes: u32) -> Result<Bytes> {
    let bytes = bytes as usize;
    if bytes <= records.len() { Ok(records.split_to(bytes)) } else { Err(malformed()) }
}

/// The partitions with the sizes of their batches, and the acks level.
type AppendDescription = (Vec<(RaftGroupId, u32)>, u8);

impl Codec<Append> {
    pub(crate) fn encode(value: Append, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let acks = match value.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::Quorum => 2,
            Acks::Conditional(offset) => {
                records.push(Bytes::copy_from_slice(&offset.0.to_le_bytes()));
                3
            }
        };
        let batches = value.batches.into_iter().map(|(raft_group, batch)| {
            let bytes = batch.len() as u32;
            records.push(batch.freeze());
            (raft_group, bytes)
        });
        let description: AppendDescription = (batches.collect(), acks);
        archive!(&description, buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<Append> {
        let (batches, acks) = unarchive!(AppendDescription, from)?;
        let mut records = from.records.clone();
        let acks = match acks {
            0 => Acks::None,
            1 => Acks::Leader,
            2 => Acks::Quorum,
            3 => Acks::Conditional(Offset(bytes::Buf::get_u64_le(&mut split_off_front(&mut records, 8)?))),
            _ => return Err(malformed()),
        };
        let batch = |(raft_group, bytes)| {
            Ok((raft_group, BytesMut::from(&split_off_front(&mut records, bytes)?[..])))
        };
        let batches = batches.into_iter().map(batch).collect::<Result<_>>()?;

        Ok(Append { batches, acks, received: None })
    }
}

/// Base offset, append time and log start offset of each batch, and the nanoseconds from offset assignment to
/// the ack.
type AppendsDoneDescription = (Vec<Result<(Offset, Option<UnixMillis>, Offset)>>, u64);

impl Codec<AppendsDone> {
    pub(crate) fn encode(value: AppendsDone, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        let results = value.results.into_iter().map(|result| {
            result
                .map(|Appended { base_offset, append_time, log_start }| (base_offset, append_time, log_start))
        });
        let took = value.durable.since(value.accepted).as_nanos() as u64;
        let description: AppendsDoneDescription = (results.collect(), took);
        archive!(&description, buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<AppendsDone> {
        let (results, took) = unarchive!(AppendsDoneDescription, from)?;
        let results = results.into_iter().map(|result| {
            // rkyv does not preserve this code.
            let result = result.map_err(|error| match error.end_offset() {
                Some(_) => Error { code: Code::OffsetMismatch, ..error },
                None => error,
            });
            result.map(|(base_offset, append_time, log_start)| Appended {
                base_offset,
                append_time,
                log_start,
            })
        });
        let accepted = Mono(from.now.0.saturating_sub(took));
        Ok(AppendsDone { results: results.collect(), accepted, durable: from.now })
    }
}

impl Codec<Fetch> {
    /// Caps the size limits to what a response between nodes can hold.
    pub(crate) fn encode(mut value: Fetch, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        value.bytes_max = value.bytes_max.min(PEER_FETCH_BYTES_MAX);
        value.bytes_min = value.bytes_min.min(PEER_FETCH_BYTES_MAX);
        value.parts.iter_mut().for_each(|part| part.bytes_max = part.bytes_max.min(PEER_FETCH_BYTES_MAX));
        archive!(&value, buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<Fetch> {
        unarchive!(Fetch, from)
    }
}

/// High watermark, log start offset, whether the result is truncated, and the size of each run of batches.
type FetchedDescription = Vec<Result<(Offset, Offset, bool, Vec<u32>)>>;

impl Codec<Vec<Result<FetchedPart>>> {
    pub(crate) fn encode(
        value: Vec<Result<FetchedPart>>,
        buffer: Vec<u8>,
        records: &mut Vec<Bytes>,
    ) -> Vec<u8> {
        let parts = value.into_iter().map(|part| {
            part.map(|part| {
                let runs = part.records.iter().map(|run| run.len() as u32).collect();
                records.extend(part.records);
                (part.high_watermark, part.log_start, part.is_truncated, runs)
            })
        });
        let description: FetchedDescription = parts.collect();
        archive!(&description, buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<Vec<Result<FetchedPart>>> {
        let mut records = from.records.clone();
        let mut parts = Vec::new();
        for part in unarchive!(FetchedDescription, from)? {
            parts.push(match part {
                Ok((high_watermark, log_start, is_truncated, runs)) => {
                    let records = runs
                        .into_iter()
                        .map(|bytes| split_off_front(&mut records, bytes))
                        .collect::<Result<_>>()?;
                    Ok(FetchedPart {
                        high_watermark,
                        log_start,
                        records,
                        is_truncated,
                        last_stable: high_watermark,
                        aborted: Vec::new(),
                    })
                }
                Err(error) => Err(error),
            });
        }
        Ok(parts)
    }
}

impl Codec<Bytes> {
    pub(crate) fn encode(value: Bytes, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        records.push(value);
        buffer
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<Bytes> {
        Ok(from.records.clone())
    }
}

impl Codec<Records> {
    pub(crate) fn encode(value: Records, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let runs: Vec<u32> = value.runs.iter().map(|run| run.len() as u32).collect();
        records.extend(value.runs);
        archive!(&(value.end, runs), buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<Records> {
        let mut records = from.records.clone();
        let (end, runs) = unarchive!((Offset, Vec<u32>), from)?;
        let runs =
            runs.into_iter().map(|bytes| split_off_front(&mut records, bytes)).collect::<Result<_>>()?;
        Ok(Records { runs, end })
    }
}

impl Codec<CompactedChunk> {
    pub(crate) fn encode(value: CompactedChunk, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let runs: Vec<u32> = value.records.runs.iter().map(|run| run.len() as u32).collect();
        records.extend(value.records.runs);
        archive!(
            &(value.records.end, value.cleaned, value.horizon, value.up_to, value.stored_bytes, runs),
            buffer
        )
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<CompactedChunk> {
        let mut records = from.records.clone();
        let (end, cleaned, horizon, up_to, stored_bytes, runs) =
            unarchive!((Offset, Offset, Offset, Offset, u64, Vec<u32>), from)?;
        let runs =
            runs.into_iter().map(|bytes| split_off_front(&mut records, bytes)).collect::<Result<_>>()?;
        Ok(CompactedChunk { records: Records { runs, end }, cleaned, horizon, up_to, stored_bytes })
    }
}

/// The partition, the acquired ranges, and the size of each run of batches.
type AcquiredDescription = (RaftGroupId, Vec<Acquired>, Vec<u32>);

impl AcquiredRecords {
    fn into_description(self, records: &mut Vec<Bytes>) -> AcquiredDescription {
        let runs = self.records.iter().map(|run| run.len() as u32).collect();
        records.extend(self.records);
        (self.raft_group, self.acquired, runs)
    }

    fn of((raft_group, acquired, runs): AcquiredDescription, records: &mut Bytes) -> Result<AcquiredRecords> {
        let runs = runs.into_iter().map(|bytes| split_off_front(records, bytes)).collect::<Result<_>>()?;
        Ok(AcquiredRecords { raft_group, acquired, records: runs })
    }
}

impl Codec<AcquiredRecords> {
    pub(crate) fn encode(value: AcquiredRecords, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        archive!(&value.into_description(records), buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<AcquiredRecords> {
        AcquiredRecords::of(unarchive!(AcquiredDescription, from)?, &mut from.records.clone())
    }
}

impl Codec<AcquireOutcome> {
    pub(crate) fn encode(value: AcquireOutcome, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let acquired: Vec<AcquiredDescription> =
            value.acquired.into_iter().map(|acquired| acquired.into_description(records)).collect();
        archive!(&(acquired, value.refused), buffer)
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<AcquireOutcome> {
        let mut records = from.records.clone();
        let (acquired, refused) = unarchive!((Vec<AcquiredDescription>, Vec<(RaftGroupId, Error)>), from)?;
        let acquired = acquired.into_iter().map(|buffer| AcquiredRecords::of(buffer, &mut records));
        Ok(AcquireOutcome { acquired: acquired.collect::<Result<_>>()?, refused })
    }
}

impl Codec<ChangeMetadata> {
    pub(crate) fn encode(value: ChangeMetadata, mut buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        buffer.extend_from_slice(&value.0.encode());
        buffer
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<ChangeMetadata> {
        Command::decode(&from.description).map(|command| ChangeMetadata(Box::new(command)))
    }
}

impl Codec<ChangeSecurity> {
    pub(crate) fn encode(value: ChangeSecurity, mut buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        buffer.extend_from_slice(&Command::Security(value.0).encode());
        buffer
    }

    pub(crate) fn decode(from: &RpcFrame) -> Result<ChangeSecurity> {
        match Command::decode(&from.description)? {
            Command::Security(change) => Ok(ChangeSecurity(change)),
            _ => Err(malformed()),
        }
    }
}
