//! The queue of appends that are waiting for a journal write. An append is atomic: it is never split across
//! writes.

use std::collections::VecDeque;

use super::frame::{self, Frame};
use super::{directory, spec};

/// Building a write of this size takes long enough that the writer yields first.
pub(crate) const LARGE_WRITE_BYTES: usize = 256 * 1024;

/// The queue of appends.
#[derive(Default)]
pub(crate) struct Queue {
    frames: VecDeque<Frame>,
    appends: VecDeque<Append>,
    /// The number of appends that are not lazy, and so trigger a write.
    urgent: usize,
    /// The journal bytes that the appends would take if each were written alone.
    cost: u64,
    /// The total size of the appends' frames.
    bytes: usize,
    /// The sequence number of the newest append.
    newest: u64,
}

struct Append {
    frames: usize,
    bytes: usize,
    /// An upper bound on the rows that it adds to the write directory.
    rows: usize,
    lazy: bool,
}

/// The appends that were dequeued for one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dequeued {
    /// The sequence number of the last one.
    pub(crate) up_to: u64,
    /// The number of dequeued appends.
    pub(crate) appends: u64,
}

impl Queue {
    /// Enqueues an append and returns its sequence number, starting at 1.
    ///
    /// # Panics
    /// If there are no frames, if they exceed `bytes_max`, or if one has a kind that is internal to the
    /// journal.
    pub(crate) fn push(
        &mut self,
        frames: impl IntoIterator<Item = Frame>,
        lazy: bool,
        bytes_max: usize,
    ) -> u64 {
        let mut append = Append { frames: 0, bytes: 0, rows: 0, lazy };
        let mut raft_group = None;
        for frame in frames {
            assert!(frame.kind.is_appendable(), "{:?} frames are internal to the journal", frame.kind);
            append.frames += 1;
            append.bytes += frame::frame_bytes(frame.payload.len());
            append.rows += usize::from(raft_group != Some(frame.raft_group));
            raft_group = Some(frame.raft_group);
            self.frames.push_back(frame);
        }

        // The limit allows for a directory with one row, so further rows count as part of the append. A
        // larger append might not fit in a fresh file, and would block the queue.
        assert!(append.frames > 0, "an append has frames");
        let bytes = append.bytes + directory::frame_bytes(append.rows) - directory::frame_bytes(1);
        assert!(bytes <= bytes_max, "an append of {bytes} bytes is over the limit of {bytes_max}");

        self.urgent += usize::from(!lazy);
        self.cost += spec::cost(append.bytes, append.rows);
        self.bytes += append.bytes;
        self.appends.push_back(append);
        self.newest += 1;
        self.newest
    }

    /// Consumes a sequence number for an append that is dropped.
    pub(crate) fn skip(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    /// Drops all queued appends.
    pub(crate) fn clear(&mut self) {
        *self = Queue { newest: self.newest, ..Queue::default() };
    }

    /// Moves to `out` the oldest appends that fit in a write of at most `bytes_max` bytes and in the
    /// `free_bytes` of the current file. The first append may exceed `bytes_max`. `own` is the size of the
    /// journal's internal frames in the write. Returns `None` if not even the first append fits in the file.
    pub(crate) fn take(
        &mut self,
        own: usize,
        bytes_max: u64,
        free_bytes: u64,
        out: &mut Vec<Frame>,
    ) -> Option<Dequeued> {
        let mut frames = 0;
        let mut bytes = own;
        let mut rows = 0;
        let mut appends = 0;

        // Appends become durable in ticket order, so a later one that would fit must wait too. The first is
        // exempt from `bytes_max`, because an append is never split.
        for append in &self.appends {
            let cost = spec::cost(bytes + append.bytes, rows + append.rows);
            if cost > free_bytes || (appends > 0 && cost > bytes_max) {
                break;
            }
            appends += 1;
            frames += append.frames;
            bytes += append.bytes;
            rows += append.rows;
        }

        // An empty queue is no reason to start the next file, unless not even a mark fits.
        if appends == 0 && (!self.appends.is_empty() || spec::cost(own, 0) > free_bytes) {
            return None;
        }

        out.extend(self.frames.drain(..frames));
        for append in self.appends.drain(..appends) {
            self.urgent -= usize::from(!append.lazy);
            self.cost -= spec::cost(append.bytes, append.rows);
            self.bytes -= append.bytes;
        }

        debug_assert!(
            !self.appends.is_empty()
                || (self.frames.len(), self.urgent, self.cost, self.bytes) == (0, 0, 0, 0),
            "the totals count exactly the queued appends"
        );
        Some(Dequeued { up_to: self.newest - self.appends.len() as u64, appends: appends as u64 })
    }

    /// Whether a queued append triggers a write.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent > 0
    }

    /// Whether the queue nearly fills a write of `bytes`: another append of the average size would not fit.
    #[inline]
    pub(crate) fn fills(&self, bytes: usize) -> bool {
        let mean = self.bytes / self.appends.len().max(1);
        self.urgent > 0 && self.bytes + mean > bytes
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// The journal bytes that the queued appends would take if each were written alone.
    pub(crate) fn cost(&self) -> u64 {
        self.cost
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::FrameKind;
    use super::*;
    use bytes::Bytes;
    use flumen_model::RaftGroupId;

    fn append(raft_group: u64, payloads: &[usize]) -> Vec<Frame> {
        let frame = |&len| Frame {
            kind: FrameKind::Batch,
            raft_group: RaftGroupId(raft_group),
            index: 1,
            term: 1,
            base_offset: 0,
            last_offset_delta: 0,
            payload: Bytes::from(vec![0; len]),
        };
        payloads.iter().map(frame).collect()
    }

    #[test]
    fn a_write_takes_whole_appends_in_order_up_to_its_size() {
        let mut queue = Queue::default();
        let mut out = Vec::new();
        for raft_group in 1..=3 {
            assert_eq!(queue.push(append(raft_group, &[3000, 3000]), false, 1 << 20), raft_group);
        }
        assert_eq!(queue.take(0, 16384, 1 << 20, &mut out), Some(Dequeued { up_to: 2, appends: 2 }));
        assert_eq!(out.iter().map(|frame| frame.raft_group.0).collect::<Vec<_>>(), [1, 1, 2, 2]);
        assert_eq!(queue.take(0, 4096, 4096, &mut out), None, "never half an append");
        assert_eq!(
            queue.take(0, 4096, 8192, &mut out),
            Some(Dequeued { up_to: 3, appends: 1 }),
            "a single append may exceed the write size"
        );
        assert_eq!((queue.is_empty(), queue.is_urgent(), queue.cost()), (true, false, 0));
        assert_eq!(
            queue.take(64, 4096, 8192, &mut out),
            Some(Dequeued { up_to: 3, appends: 0 }),
            "a mark alone"
        );
        assert_eq!(queue.take(64, 4096, 0, &mut out), None);
    }

    #[test]
    fn lazy_appends_keep_their_order_and_trigger_no_write() {
        let mut queue = Queue::default();
        queue.push(append(1, &[1]), true, 4096);
        assert!(!queue.is_urgent() && !queue.is_empty());
        queue.push(append(2, &[1]), false, 4096);
        let mut out = Vec::new();
        assert_eq!(queue.take(0, 4096, 4096, &mut out), Some(Dequeued { up_to: 2, appends: 2 }));
        assert_eq!((out[0].raft_group, out[1].raft_group), (RaftGroupId(1), RaftGroupId(2)));
    }
    #[test]
    fn a_write_is_full_when_another_average_append_would_not_fit() {
        let mut queue = Queue::default();
        queue.push(append(1, &[936]), true, 1 << 20);
        assert!(!queue.fills(0), "only a lazy append is queued");
        queue.push(append(1, &[936]), false, 1 << 20);
        assert!(!queue.fills(3000) && queue.fills(2999), "two appends of 1000 bytes are queued");
        queue.take(0, 4096, 4096, &mut Vec::new());
        assert!(!queue.fills(0), "the queue is empty");
        queue.push(append(1, &[936]), false, 1 << 20);
        assert!(!queue.fills(2000) && queue.fills(1999), "dequeued appends are not counted");
    }

    #[test]
    fn a_write_reserves_a_directory_row_for_each_append() {
        let mut queue = Queue::default();
        for raft_group in 1..=50 {
            queue.push(append(raft_group, &[0]), false, 4096);
        }
        // Each append takes 64 bytes for its frame and 40 for its row; the directory itself takes 72.
        assert_eq!(queue.take(0, 4096, 1 << 20, &mut Vec::new()), Some(Dequeued { up_to: 38, appends: 38 }));
        queue.take(0, 4096, 4096, &mut Vec::new());
        assert_eq!(queue.take(64, 4096, 4096, &mut Vec::new()), Some(Dequeued { up_to: 50, appends: 0 }));
    }

    #[test]
    fn an_append_costs_one_directory_row_per_raft_group() {
        // Three frames that leave space for one row but not for two.
        let frames = append(1, &[1000, 1000, 1736]);
        let mut one = Queue::default();
        one.push(frames.clone(), false, 4096);
        assert_eq!(one.cost(), 4096);
        let mut two = Queue::default();
        two.push(
            frames
                .into_iter()
                .zip(1..)
                .map(|(f, raft_group)| Frame { raft_group: RaftGroupId(raft_group), ..f }),
            false,
            4096,
        );
        assert_eq!(two.cost(), 8192);
    }

    #[test]
    fn internal_frame_kinds_cannot_be_appended() {
        let of = |kind| append(1, &[1]).into_iter().map(move |frame| Frame { kind, ..frame });
        let mut queue = Queue::default();
        assert_eq!(queue.push(of(FrameKind::CheckpointPart), false, 4096), 1);
        assert_eq!(queue.push(of(FrameKind::Reset), false, 4096), 2);
        for kind in [FrameKind::Directory, FrameKind::Mark] {
            let refused = std::panic::AssertUnwindSafe(|| queue.push(of(kind), false, 4096));
            assert!(std::panic::catch_unwind(refused).is_err(), "{kind:?}");
        }
    }
}
