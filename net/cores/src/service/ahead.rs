//! Reading ahead: what a client will ask for next is read from disk while it still has the last answer to look at, and
//! what an answer had no room for is kept. Bounded in bytes: what nobody comes for makes room.

use crate::request::FetchPart;
use bytes::Bytes;
use flumen_engine::{Partition, Shard, TailRead};
use flumen_io::{IoBackend, Mono};
use flumen_model::{Offset, RaftGroupId, Result};
use std::cell::RefCell;
use std::future::{Future, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// A client that reads many partitions comes back to each after a while: so long its pieces are not given up for others.
const KEPT: Duration = Duration::from_secs(1);

/// Records on their way from disk, or there.
pub(super) type Reading = Pin<Box<dyn Future<Output = Result<Vec<Bytes>>>>>;

struct Piece {
    raft_group: RaftGroupId,
    from: Offset,
    /// What was asked for, and the memory that it takes.
    bytes_max: usize,
    bytes: usize,
    since: Mono,
    reading: Reading,
}

/// What one shard reads ahead.
#[derive(Default)]
pub(super) struct Ahead {
    pieces: RefCell<Vec<Piece>>,
}

impl Ahead {
    /// Begins to read what `part` asks for, unless that is done, or memory has it, or there is no room.
    pub(super) fn begin<B: IoBackend>(
        &self,
        shard: &Rc<Shard<B>>,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
    ) {
        let FetchPart { offset: from, bytes_max, .. } = part;
        let is_on_disk = matches!(partition.read_tail(from, 1, &mut Vec::new()), Ok(TailRead::OnDisk));
        if is_on_disk && !self.has(&part) && self.make_space(shard, bytes_max) {
            let (reader, partition) = (shard.clone(), partition.clone());
            let reading =
                shard.backend().spawn(async move { reader.read(&partition, from, bytes_max).await });
            self.put(shard, part, bytes_max, Box::pin(reading));
        }
    }

    /// Keeps what was read of a part, and perhaps may not leave yet.
    pub(super) fn keep<B: IoBackend>(&self, shard: &Rc<Shard<B>>, part: FetchPart, records: &[Bytes]) {
        let bytes = records.iter().map(Bytes::len).sum();
        if !self.has(&part) && self.make_space(shard, bytes) {
            self.put(shard, part, bytes, Box::pin(ready(Ok(records.to_vec()))));
        }
    }

    fn has(&self, part: &FetchPart) -> bool {
        self.pieces
            .borrow()
            .iter()
            .any(|piece| (piece.raft_group, piece.from) == (part.raft_group, part.offset))
    }

    fn make_space<B: IoBackend>(&self, shard: &Shard<B>, bytes: usize) -> bool {
        let mut pieces = self.pieces.borrow_mut();
        let has_space = |pieces: &[Piece]| {
            pieces.iter().map(|piece| piece.bytes).sum::<usize>() + bytes
                <= shard.limits().read_ahead_bytes_max
        };
        if !has_space(&pieces) {
            let now = shard.backend().now();
            pieces.retain(|piece| now.since(piece.since) < KEPT);
        }
        has_space(&pieces)
    }

    fn put<B: IoBackend>(&self, shard: &Shard<B>, part: FetchPart, bytes: usize, reading: Reading) {
        let FetchPart { raft_group, offset: from, bytes_max, .. } = part;
        let since = shard.backend().now();
        self.pieces.borrow_mut().push(Piece { raft_group, from, bytes_max, bytes, since, reading });
    }

    /// Takes what was read ahead of a part, if that is no more than the part may have.
    pub(super) fn take(&self, part: &FetchPart) -> Option<Reading> {
        let mut pieces = self.pieces.borrow_mut();
        let is_wanted = |piece: &Piece| (piece.raft_group, piece.from) == (part.raft_group, part.offset);
        let place = pieces.iter().position(is_wanted)?;
        let piece = pieces.swap_remove(place);
        (piece.bytes_max <= part.bytes_max).then_some(piece.reading)
    }

    /// Lets go of everything.
    pub(super) fn clear(&self) {
        self.pieces.take();
    }
}
