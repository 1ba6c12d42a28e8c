//! The benchmark's producer: one raw connection per shard, one prebuilt batch, and acks in send order. For
//! end-to-end latency it adds a subscriber on separate connections. It never lingers.

use super::native::PartitionLocation;
use super::progress::InOrder;
use super::{Load, Until};
use crate::drive::{SendOutcome, Target};
use crate::error::failed;
use crate::sys;
use bytes::Bytes;
use flumen_client::blocking::RawConnection;
use flumen_client::core::connection::Event;
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::error::{Code, Error, Result};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{RaftGroupId, ShardId, UnixMillis};
use flumen_wire::{Acks, CreditRequest, SubscribeRequest};
use std::collections::VecDeque;
use std::time::Duration;

/// Flow-control credit per partition, in bytes.
const CREDIT_BYTES: u32 = 16 << 20;
/// Credit is returned in steps of this size, so that one frame covers many pushes.
const CREDIT_STEP_BYTES: u32 = CREDIT_BYTES / 8;
/// A wait this long uses a blocking read, which takes one system call instead of three.
const BLOCKING_WAIT: Duration = Duration::from_secs(1);

/// One shard's connection for appends.
struct Appends {
    connection: RawConnection,
    /// Unacknowledged requests, oldest first. Acks arrive in this order.
    open: VecDeque<u64>,
}

/// One shard's connection for pushes.
struct Pushes {
    connection: RawConnection,
}

/// A partition and its pending deliveries.
struct Lane {
    raft_group: RaftGroupId,
    appends: usize,
    /// Requests that were sent and not yet pushed back, oldest first.
    undelivered: VecDeque<u64>,
    /// Bytes that were pushed and not yet given back as credit.
    owed_bytes: u32,
}

/// A producer.
pub(super) struct NativeTarget {
    load: Load,
    batch: Bytes,
    appends: Vec<Appends>,
    pushes: Vec<Pushes>,
    lanes: Vec<Lane>,
    progress: InOrder,
    nonblocking: bool,
}

impl NativeTarget {
    /// Opens the connections that the load needs. A subscription's handle is its partition's number.
    pub(super) fn open(
        load: &Load,
        places: &[PartitionLocation],
        dial: impl Fn(ShardId) -> Result<RawConnection>,
    ) -> Result<NativeTarget> {
        let delivered = load.until == Until::Delivered;
        let mut shards: Vec<ShardId> = places.iter().map(|place| place.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        let at = |shard| shards.binary_search(&shard).expect("made of all places");
        let open = |shard: &ShardId| Ok(Appends { connection: dial(*shard)?, open: VecDeque::new() });
        let lane = |place: &PartitionLocation| Lane {
            raft_group: place.raft_group,
            appends: at(place.shard),
            undelivered: VecDeque::new(),
            owed_bytes: 0,
        };
        let mut target = NativeTarget {
            load: *load,
            batch: batch_of(load)?,
            appends: shards.iter().map(open).collect::<Result<_>>()?,
            pushes: Vec::new(),
            lanes: places.iter().map(lane).collect(),
            progress: InOrder::new(if delivered { 2 } else { 1 }),
            nonblocking: false,
        };
        if delivered {
            for shard in &shards {
                target.pushes.push(Pushes { connection: dial(*shard)? });
            }
            for (handle, place) in places.iter().enumerate() {
                target.pushes[at(place.shard)].subscribe(handle as u32, place)?;
            }
        }
        Ok(target)
    }

    fn set_nonblocking(&mut self, nonblocking: bool) -> Result<()> {
        if self.nonblocking != nonblocking {
            let pushes = self.pushes.iter_mut().map(|pushes| &mut pushes.connection);
            for connection in self.appends.iter_mut().map(|appends| &mut appends.connection).chain(pushes) {
                connection.set_nonblocking(nonblocking)?;
            }
            self.nonblocking = nonblocking;
        }
        Ok(())
    }

    /// With a single connection, waits in a blocking read, which can return many acks.
    fn wait_in_read(&mut self, done: &mut Vec<u64>) -> Result<()> {
        let appends = &mut self.appends[0];
        appends.connection.flush()?;
        if appends.open.is_empty() {
            return Ok(());
        }
        let mut event = match appends.connection.recv() {
            Ok(event) => Some(event),
            Err(error) if error.code == Code::Timeout => None,
            Err(error) => return Err(error),
        };
        while let Some(received) = event {
            appends.take(received, &mut self.progress, done)?;
            event = appends.connection.buffered()?;
        }
        Ok(())
    }

    /// Processes the events received on all connections.
    fn sweep(&mut self, done: &mut Vec<u64>) -> Result<()> {
        for appends in &mut self.appends {
            appends.connection.flush()?;
            while let Some(event) = appends.connection.poll()? {
                appends.take(event, &mut self.progress, done)?;
            }
        }
        for pushes in &mut self.pushes {
            pushes.connection.flush()?;
            while let Some(event) = pushes.connection.poll()? {
                pushes.take(event, &mut self.lanes, &mut self.progress, done)?;
            }
        }
        Ok(())
    }
}

impl Target for NativeTarget {
    fn send(&mut self, id: u64) -> Result<SendOutcome> {
        let lanes = self.lanes.len() as u64;
        let lane = &mut self.lanes[(id % lanes) as usize];
        let appends = &mut self.appends[lane.appends];
        if appends.open.len() >= self.load.in_flight as usize {
            return Ok(SendOutcome::Full);
        }
        appends.connection.queue_batch(lane.raft_group, Acks::Quorum, self.batch.clone());
        appends.open.push_back(id);
        if self.load.until == Until::Delivered {
            lane.undelivered.push_back(id);
        }
        self.progress.begin(id);
        Ok(SendOutcome::Accepted)
    }

    fn poll(&mut self, wait: Duration, done: &mut Vec<u64>) -> Result<()> {
        if wait >= BLOCKING_WAIT && self.appends.len() == 1 && self.pushes.is_empty() {
            self.set_nonblocking(false)?;
            return self.wait_in_read(done);
        }
        self.set_nonblocking(true)?;
        let before = done.len();
        self.sweep(done)?;
        if done.len() > before || wait.is_zero() {
            return Ok(());
        }
        let pushes = self.pushes.iter().map(|pushes| pushes.connection.socket());
        let sockets = self.appends.iter().map(|appends| appends.connection.socket()).chain(pushes);
        sys::wait_any(sockets, wait).map_err(|e| failed("failed to wait for the node", e))?;
        self.sweep(done)
    }

    fn records_per_request(&self) -> u64 {
        u64::from(self.load.records)
    }

    fn bytes_per_request(&self) -> u64 {
        u64::from(self.load.records) * u64::from(self.load.record_bytes)
    }
}

impl Appends {
    fn take(&mut self, event: Event, progress: &mut InOrder, done: &mut Vec<u64>) -> Result<()> {
        let Event::Appended { result, .. } = event else { return Err(unexpected_frame()) };
        result?;
        let id = self.open.pop_front().ok_or_else(unexpected_frame)?;
        progress.step(id, done);
        Ok(())
    }
}

impl Pushes {
    /// Subscribes at the partition's current end.
    fn subscribe(&mut self, handle: u32, place: &PartitionLocation) -> Result<()> {
        let request = SubscribeRequest {
            group: place.raft_group,
            handle,
            offset: place.end,
            credit_bytes: CREDIT_BYTES,
        };
        self.connection.call(&request).map(|_| ())
    }

    fn take(
        &mut self,
        event: Event,
        lanes: &mut [Lane],
        progress: &mut InOrder,
        done: &mut Vec<u64>,
    ) -> Result<()> {
        let (handle, batches) = match event {
            Event::Push { handle, push } => (handle, push.batches),
            Event::PushEnd { error, .. } => return Err(error),
            _ => return Err(unexpected_frame()),
        };
        let lane = lanes.get_mut(handle as usize).ok_or_else(unexpected_frame)?;
        let mut received = Batches::new(&batches);
        for _ in received.by_ref() {
            progress.step(lane.undelivered.pop_front().ok_or_else(unexpected_frame)?, done);
        }
        if received.position() != batches.len() {
            return Err(Error::new(
                Code::InvalidBatch,
                "the node pushed a partial batch; this is a bug in the node",
            ));
        }
        lane.owed_bytes += batches.len() as u32;
        if lane.owed_bytes >= CREDIT_STEP_BYTES {
            let credit_bytes = std::mem::take(&mut lane.owed_bytes);
            self.connection.send(&CreditRequest { handle, credit_bytes })?;
        }
        Ok(())
    }
}

pub(super) fn unexpected_frame() -> Error {
    Error::new(Code::InvalidRequest, "the node sent an unexpected frame; this is a bug in the node")
}

/// Builds the batch that every request sends. It is built once, because the benchmark measures the node and
/// not the producer.
pub(super) fn batch_of(load: &Load) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(ORDINARY_BATCH_BYTES_MAX, Compression::None)?;
    let now = flumen_io::system_time().0;
    let mut state = 0x2545_f491_4f6c_dd1du64;
    let mut value = vec![0; load.record_bytes as usize];
    for _ in 0..load.records {
        for byte in &mut value {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            *byte = state as u8;
        }
        builder.append(UnixMillis(now), None, Some(&value), &[])?;
    }
    Ok(builder.finish())
}
