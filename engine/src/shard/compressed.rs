//! Timestamp search in a compressed batch. It decompresses piece by piece, yields in between, and keeps
//! nothing.

use super::Shard;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::records::{TimeWalk, Timed};
use flumen_model::{Offset, UnixMillis};

impl<B: IoBackend> Shard<B> {
    /// The first record at or after `from` with at least this timestamp, if any. A batch that is undecodable
    /// or too large to decompress matches as a whole, since producers' batches are stored as they arrive.
    pub(super) async fn find_time_in_compressed(
        &self,
        batch: BatchView<'_>,
        from: Offset,
        time: UnixMillis,
    ) -> Option<(Offset, UnixMillis)> {
        let whole = Some((from, batch.max_timestamp()));
        let Ok(mut walk) = TimeWalk::new(batch, DECOMPRESSED_BYTES_MAX) else { return whole };

        loop {
            match walk.step() {
                Ok(Timed::Record(offset, timestamp)) if offset >= from && timestamp >= time => {
                    return Some((offset, timestamp));
                }
                Ok(Timed::Record(..)) => {}
                Ok(Timed::Piece) => self.backend.yield_now().await,
                Ok(Timed::End) => return None,
                Err(_) => return whole,
            }
        }
    }
}
