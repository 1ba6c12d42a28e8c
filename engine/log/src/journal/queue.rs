//! Appends that wait for a write, in order. An append is atomic: a write takes it whole or not at all.

use std::collections::VecDeque;

use super::frame::{self, Frame};
use super::{directory, spec};

/// Putting a write of this size together takes long.
pub(crate) const LARGE_WRITE_BYTES: usize = 256 * 1024;

/// The queue of appends.
#[derive(Default)]
pub(crate) struct Queue {
    frames: VecDeque<Frame>,
    appends: VecDeque<Append>,
    /// Appends that want a write of their own accord.
    urgent: usize,
    /// What the appends would cost, were each written alone.
    cost: u64,
    /// Bytes of the appends' frames.
    bytes: usize,
    /// The number of the newest append.
    newest: u64,
}

struct Append {
    frames: usize,
    bytes: usize,
    /// Rows in the write's directory, at most.
    rows: usize,
    lazy: bool,
}

/// What a write took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dequeued {
    /// The number of the last append taken.
    pub(crate) up_to: u64,
    /// Appends taken.
    pub(crate) appends: u64,
}

impl Queue {
    /// Adds an append and returns its number, from 1.
    ///
    /// # Panics
    /// When a frame is of the journal's own kinds, or the frames are none or over `bytes_max`: the caller's bug.
    pub(crate) fn push(
        &mut self,
        frames: impl IntoIterator<Item = Frame>,
        lazy: bool,
        bytes_max: usize,
    ) -> u64 {
        let mut append = Append { frames: 0, bytes: 0, rows: 0, lazy };
        let mut raft_group = None;
        for frame in frames {
            assert!(frame.kind.is_appendable(), "{:?} frames are not the caller's to append", frame.kind);
            append.frames += 1;
            append.bytes += frame::frame_bytes(frame.payload.len());
            append.rows += usize::from(raft_group != Some(frame.raft_group));
            raft_group = Some(frame.raft_group);
            self.frames.push_back(frame);
        }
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

    /// The number of an append that is dropped at once.
    pub(crate) fn skip(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    /// Drops everything that waits.
    pub(crate) fn clear(&mut self) {
        *self = Queue { newest: self.newest, ..Queue::default() };
    }

    /// Moves the appends at the front that a write of at most `bytes_max` and `room` can take to `out`; the
    /// first may be larger than `bytes_max`. `own` are bytes of the journal's own frames in the write. `None`
    /// when even the first does not fit into `room`.
    pub(crate) fn take(
        &mut self,
        own: usize,
        bytes_max: u64,
        free_bytes: u64,
        out: &mut Vec<Frame>,
    ) -> Option<Dequeued> {
        let (mut frames, mut bytes, mut rows, mut appends) = (0, own, 0, 0);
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
        if appends == 0 && (!self.appends.is_empty() || spec::cost(own, 0) > free_bytes) {
            return None;
        }
        out.extend(self.frames.drain(..frames));
        for append in self.appends.drain(..appends) {
            self.urgent -= usize::from(!append.lazy);
            self.cost -= spec::cost(append.bytes, append.rows);
            self.bytes -= append.bytes;
        }
        Some(Dequeued { up_to: self.newest - self.appends.len() as u64, appends: appends as u64 })
    }

    /// Whether an append waits that wants a write.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent > 0
    }

    /// Whether what waits fills a write of so many bytes, or nearly: another append of the size of those that wait
    /// would not fit.
    pub(crate) fn fills(&self, bytes: usize) -> bool {
        let mean = self.bytes / self.appends.len().max(1);
        self.urgent > 0 && self.bytes + mean > bytes
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// What the waiting appends would cost, were each written alone.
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
            "one may be larger"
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
    fn lazy_appends_ride_in_order_but_want_no_write() {
        let mut queue = Queue::default();
        queue.push(append(1, &[1]), true, 4096);
        assert!(!queue.is_urgent() && !queue.is_empty());
        queue.push(append(2, &[1]), false, 4096);
        let mut out = Vec::new();
        assert_eq!(queue.take(0, 4096, 4096, &mut out), Some(Dequeued { up_to: 2, appends: 2 }));
        assert_eq!((out[0].raft_group, out[1].raft_group), (RaftGroupId(1), RaftGroupId(2)));
    }
    #[test]
    fn a_full_write_has_gathered_when_one_more_like_those_that_wait_would_not_fit() {
        let mut queue = Queue::default();
        queue.push(append(1, &[936]), true, 1 << 20);
        assert!(!queue.fills(0), "nothing wants a write");
        queue.push(append(1, &[936]), false, 1 << 20);
        assert!(!queue.fills(3000) && queue.fills(2999), "two of 1000 bytes wait");
        queue.take(0, 4096, 4096, &mut Vec::new());
        assert!(!queue.fills(0), "they are gone");
        queue.push(append(1, &[936]), false, 1 << 20);
        assert!(!queue.fills(2000) && queue.fills(1999), "and count no more");
    }

    #[test]
    fn a_write_has_room_for_a_row_of_its_directory_for_each_append() {
        let mut queue = Queue::default();
        for raft_group in 1..=50 {
            queue.push(append(raft_group, &[0]), false, 4096);
        }
        // 64 bytes of frame and 40 of row each, and 72 of the directory itself.
        assert_eq!(queue.take(0, 4096, 1 << 20, &mut Vec::new()), Some(Dequeued { up_to: 38, appends: 38 }));
        queue.take(0, 4096, 4096, &mut Vec::new());
        assert_eq!(queue.take(64, 4096, 4096, &mut Vec::new()), Some(Dequeued { up_to: 50, appends: 0 }));
    }

    #[test]
    fn an_append_costs_a_row_of_the_directory_for_each_group_and_not_for_each_frame() {
        // Three frames that leave room for one row, and not for two.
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
    fn callers_append_their_own_kinds_only() {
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
