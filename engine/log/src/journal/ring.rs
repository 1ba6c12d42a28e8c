//! The bookkeeping of the journal's ring of files: which are live, which are free, and where the next write
//! goes. It does no I/O.

use flumen_model::Lsn;
use std::collections::VecDeque;

use super::file::{DATA_START, FileHeader};
use super::report::{FileInfo, FileSpan, FileState, ScanReport};
use super::spec::{JournalSpec, RESERVE_FILES};

/// The state of the ring.
pub(crate) struct Ring {
    /// The live and lost files before the current one, oldest first, with their slots.
    live: VecDeque<(FileSpan, Option<usize>)>,
    free: VecDeque<usize>,
    /// The number of slots in the ring.
    slots: usize,
    /// The configured number of slots.
    slots_wanted: usize,
    /// The additional slots that are currently allowed. Those without a file count as free.
    slots_extra: usize,
    /// The file being written; `None` only while a journal is being opened.
    current: Option<Current>,
    /// The nonce and end LSN of the preceding file, for the header of the first file after opening.
    previous: ([u8; 16], Lsn),
    next_seq: u64,
    next_first: Lsn,
}

struct Current {
    slot: usize,
    header: FileHeader,
    seed: u32,
    /// The byte position of the next write.
    position: u64,
}

/// The destination of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteTarget {
    pub(crate) slot: usize,
    pub(crate) seq: u64,
    pub(crate) position: u64,
    pub(crate) lsn: Lsn,
    pub(crate) seed: u32,
}

/// The next file to write to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NextFile {
    /// Its slot in the ring.
    pub(crate) slot: usize,
    /// Whether the slot has no file yet.
    pub(crate) added: bool,
    /// Its sequence number.
    pub(crate) seq: u64,
    /// Its first LSN.
    pub(crate) first: Lsn,
    /// The sequence number of the oldest file that is still needed.
    pub(crate) oldest_live_seq: u64,
    /// The nonce and end LSN of the preceding file.
    pub(crate) previous: ([u8; 16], Lsn),
    /// The slot of a free file that was added when the ring grew, to be deleted once the new header is
    /// durable.
    pub(crate) surplus: Option<usize>,
}

impl Ring {
    /// Builds the ring from a scan report. It has no current file yet.
    pub(crate) fn of_report(report: &ScanReport, spec: &JournalSpec) -> Ring {
        // The ring may have grown beyond the configured number of files.
        let slots = report.files.iter().filter_map(|info| info.slot).max().map_or(0, |slot| slot + 1);

        // A lost file counts as needed, so its corruption stays reported until the file is released.
        let (unneeded, needed): (Vec<_>, Vec<_>) =
            report.files.iter().partition(|info| info.state == FileState::Free);
        let mut ring = Ring {
            live: needed.iter().map(|info| (info.span, info.slot)).collect(),
            free: unneeded.iter().filter_map(|info| info.slot).collect(),
            slots,
            slots_wanted: spec.files,
            slots_extra: 0,
            current: None,
            previous: Default::default(),
            next_seq: 1,
            next_first: Lsn(0),
        };

        if let Some(newest) = needed.last() {
            ring.follow(newest, spec);
        }
        ring
    }

    /// A ring whose files are all free.
    pub(crate) fn unused(spec: &JournalSpec) -> Ring {
        Ring {
            free: (0..spec.files).collect(),
            slots: spec.files,
            ..Ring::of_report(&ScanReport::default(), spec)
        }
    }

    /// Prepares to continue after the newest file, or to reuse that file if it holds only marks.
    fn follow(&mut self, newest: &FileInfo, spec: &JournalSpec) {
        self.next_seq = newest.span.seq + 1;
        self.next_first = newest.span.first.plus(spec.file_bytes);
        self.previous = (newest.nonce, newest.span.end);
        if newest.only_marks {
            // The file keeps its sequence number, so that the sequence has no gap. Its new header proves
            // everything that its marks did.
            self.live.pop_back();
            self.free.extend(newest.slot);
            self.free.rotate_right(1);
            self.next_seq = newest.span.seq;
            self.previous = newest.previous;
        }
    }

    /// Picks the next file, when the current one is full.
    pub(crate) fn start(&mut self) -> NextFile {
        let previous = match &self.current {
            Some(current) => (current.header.nonce, self.end()),
            None => self.previous,
        };

        // Without a free file the ring grows. Waiting could deadlock, because the checkpoints that free a
        // file are appends too.
        let taken = self.free.pop_front();
        let slot = taken.unwrap_or(self.slots);
        self.slots = self.slots.max(slot + 1);
        assert!(self.live.iter().all(|(_, live)| *live != Some(slot)), "a live file is never overwritten");
        NextFile {
            surplus: self.take_surplus(),
            slot,
            added: taken.is_none(),
            seq: self.next_seq,
            first: self.next_first,
            oldest_live_seq: match (self.live.front(), &self.current) {
                (Some((oldest, _)), _) => oldest.seq,
                (None, Some(current)) => current.header.seq,
                (None, None) => self.next_seq,
            },
            previous,
        }
    }

    /// Removes the last slot from a ring that has grown, if it is free and enough other files are. This must
    /// happen before a file is started, since only that file's header records that the removed file is no
    /// longer needed.
    fn take_surplus(&mut self) -> Option<usize> {
        let last = self.slots - 1;
        let at = self.free.iter().position(|&slot| slot == last)?;
        if self.slots <= self.slots_wanted + self.slots_extra || self.free.len() < RESERVE_FILES {
            return None;
        }
        self.slots = last;
        self.free.remove(at)
    }

    /// Makes a file the current one, after its header is durable.
    pub(crate) fn started(&mut self, start: NextFile, header: FileHeader) {
        if let Some(full) = &self.current {
            self.live.push_back((self.current_span(), Some(full.slot)));
        }
        self.current = Some(Current { slot: start.slot, header, seed: header.seed(), position: DATA_START });
        self.next_seq = header.seq + 1;
        self.next_first = header.end_max();
    }

    #[inline]
    fn current(&self) -> &Current {
        self.current.as_ref().expect("an open journal has a current file")
    }

    /// The free bytes in the current file.
    #[inline]
    pub(crate) fn free_bytes(&self) -> u64 {
        self.current().header.file_bytes - self.current().position
    }

    /// Allocates `bytes` of the current file for a write.
    #[inline]
    pub(crate) fn allocate(&mut self, bytes: u64) -> WriteTarget {
        assert!(bytes <= self.free_bytes(), "a write never spans files");
        let current = self.current.as_mut().expect("an open journal has a current file");
        let target = WriteTarget {
            slot: current.slot,
            seq: current.header.seq,
            position: current.position,
            lsn: current.header.first.plus(current.position),
            seed: current.seed,
        };
        current.position += bytes;
        target
    }

    /// The bytes that appends of any size can still take without using the reserved files.
    #[inline]
    pub(crate) fn admissible(&self, spec: &JournalSpec) -> u64 {
        let current = self.free_bytes().saturating_sub(spec.append_cost_max());
        let whole = spec.usable_bytes();
        (current + self.free_files() as u64 * whole).saturating_sub(RESERVE_FILES as u64 * whole)
    }

    /// The oldest live file, which may be the current one.
    pub(crate) fn oldest(&self) -> FileSpan {
        self.live.front().map_or_else(|| self.current_span(), |&(span, _)| span)
    }

    fn current_span(&self) -> FileSpan {
        let Current { header, position: place, .. } = self.current();
        FileSpan { seq: header.seq, first: header.first, end: header.first.plus(*place) }
    }

    /// Frees the oldest live file.
    pub(crate) fn release(&mut self, seq: u64) {
        let oldest = self.live.pop_front().expect("the file being written is never released");
        assert_eq!(oldest.0.seq, seq, "files are released oldest first");
        self.free.extend(oldest.1);
    }

    /// Whether a restart would find no free file, although several are. Only the next file's header records a
    /// release.
    pub(crate) fn would_grow_at_restart(&self) -> bool {
        let header = &self.current().header;
        let recorded_live = header.seq - header.oldest_live_seq + 1;
        recorded_live >= self.slots as u64 && self.free.len() > RESERVE_FILES
    }

    /// The sequence number of the current file.
    pub(crate) fn current_seq(&self) -> u64 {
        self.current().header.seq
    }

    /// The LSN at which the next write would start.
    pub(crate) fn end(&self) -> Lsn {
        self.current_span().end
    }

    /// The number of live files, including the current one.
    pub(crate) fn live_files(&self) -> usize {
        self.live.len() + 1
    }

    /// The number of free files.
    pub(crate) fn free_files(&self) -> usize {
        self.free.len() + self.slots_extra.saturating_sub(self.slots.saturating_sub(self.slots_wanted))
    }

    /// Allows the ring to grow to `slots` files, if that exceeds the configured number.
    pub(crate) fn allow(&mut self, slots: usize) {
        self.slots_extra = slots.saturating_sub(self.slots_wanted);
    }

    /// The number of files in the ring.
    pub(crate) fn slots(&self) -> usize {
        self.slots
    }
}
