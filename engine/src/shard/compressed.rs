//! Finding a record by its time in a compressed batch: unpacked piece by piece, with a turn for others between, and nothing
//! of it kept.

use super::Shard;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::records::{TimeWalk, Timed};
use flumen_model::{Offset, UnixMillis};

impl<B: IoBackend> Shard<B> {
    /// The first record of a time, from `from` on, if there is one. What nobody can unpack, or not in reasonable time,
    /// answers as a whole: producers' batches are stored as they come.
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
