//! The oracle for the topic `load`: which records were sent, acked and read, and which trims and commits were
//! requested and acked. Every client records its observations here, and a contradiction fails the test: an
//! offset that was once acked or read must hold the same record until it is trimmed.

use flumen_io::rng::Rng;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

pub(crate) const WRITERS: usize = 3;
pub(crate) const PARTITIONS: usize = 4;

/// The size of a value's header: writer, partition and sequence number.
const HEAD_BYTES: usize = 16;

/// A record's writer, and its sequence number for that writer and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) writer: usize,
    pub(crate) number: u64,
}

/// A monotonic offset, with the highest acked and the highest requested value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) acked: u64,
    pub(crate) requested: u64,
}

impl Progress {
    pub(crate) fn request(&mut self, to: u64) {
        self.requested = self.requested.max(to);
    }

    pub(crate) fn ack(&mut self, to: u64) {
        self.acked = self.acked.max(to);
        self.request(to);
    }
}

/// One partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionState {
    /// Per writer: the number of records handed to the producer.
    sent: [u64; WRITERS],
    /// Per writer: the number of acked records.
    acked: [u64; WRITERS],
    /// The record at each offset, according to an ack or a read.
    known: BTreeMap<u64, Mark>,
    /// The offset after the highest known one.
    pub(crate) end: u64,
    /// The log start offset, according to trims.
    pub(crate) trimmed: Progress,
    /// The named subscription's committed offset.
    pub(crate) committed_offset: Progress,
}

impl PartitionState {
    fn learn(&mut self, offset: u64, mark: Mark) {
        if offset >= self.trimmed.acked {
            let before = self.known.insert(offset, mark);
            assert!(before.is_none_or(|before| before == mark), "offset {offset}: {before:?}, now {mark:?}");
        }
        self.end = self.end.max(offset + 1);
    }

    pub(crate) fn acked(&mut self, mark: Mark, offset: Option<u64>) {
        let acked = &mut self.acked[mark.writer];
        *acked = (*acked).max(mark.number + 1);
        // The ack of a retried batch may have no offset.
        offset.into_iter().for_each(|offset| self.learn(offset, mark));
    }

    pub(crate) fn read(&mut self, offset: u64, mark: Mark) {
        let sent = self.sent[mark.writer];
        assert!(mark.number < sent, "offset {offset}: {mark:?} has not been sent yet ({sent})");
        self.learn(offset, mark);
    }
}

/// Lower bounds for a partition at one moment, which must still hold later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Snapshot {
    pub(crate) end: u64,
    pub(crate) trimmed: u64,
    pub(crate) committed_offset: u64,
    acked: [u64; WRITERS],
}

/// The state of all partitions, and the stop flag.
#[derive(Debug)]
pub(crate) struct Ledger {
    seed: u64,
    parts: Mutex<Vec<PartitionState>>,
    stop: AtomicBool,
    /// Writers pause once this many bytes are acked, so that a slow verification does not fall further and
    /// further behind.
    allowance: AtomicU64,
    /// The numbers of acked records, of their value bytes, and of acked commits.
    pub(crate) records: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) commits: AtomicU64,
}

impl Ledger {
    pub(crate) fn new(seed: u64) -> Ledger {
        Ledger {
            seed,
            parts: Mutex::new((0..PARTITIONS).map(|_| PartitionState::default()).collect()),
            stop: AtomicBool::new(false),
            allowance: AtomicU64::new(0),
            records: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            commits: AtomicU64::new(0),
        }
    }

    pub(crate) fn parts(&self) -> MutexGuard<'_, Vec<PartitionState>> {
        self.parts.lock().expect("no thread has panicked")
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Acquire)
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Lets the writers continue until this many more bytes are acked.
    pub(crate) fn allow(&self, bytes: u64) {
        self.allowance.store(self.bytes.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }

    /// Whether a writer must wait.
    pub(crate) fn has_enough(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.allowance.load(Ordering::Relaxed)
    }

    /// The next record of a writer to a partition: its mark and value.
    pub(crate) fn next_record(&self, writer: usize, partition: usize) -> (Mark, Vec<u8>) {
        let number = {
            let sent = &mut self.parts()[partition].sent[writer];
            *sent += 1;
            *sent - 1
        };
        let mark = Mark { writer, number };
        (mark, self.value(partition, mark))
    }

    /// A record's value, derived from its mark. Most are small, a few are large.
    fn value(&self, partition: usize, mark: Mark) -> Vec<u8> {
        let Mark { writer, number } = mark;
        let mut rng = Rng::new(self.seed ^ number << 8 ^ (partition as u64) << 4 ^ writer as u64);
        let longest = *rng.pick(&[200, 200, 200, 200, 2_000, 2_000, 10_000, 60_000]).unwrap();
        let filling = rng.below(longest) as usize;
        let mut value = Vec::with_capacity(HEAD_BYTES + filling + 8);
        value.extend_from_slice(&(writer as u32).to_le_bytes());
        value.extend_from_slice(&(partition as u32).to_le_bytes());
        value.extend_from_slice(&number.to_le_bytes());
        while value.len() < HEAD_BYTES + filling {
            value.extend_from_slice(&rng.next_u64().to_le_bytes());
        }
        value.truncate(HEAD_BYTES + filling);
        value
    }

    /// The mark of a record that was read. Asserts that the whole value matches it.
    pub(crate) fn mark_of(&self, partition: usize, value: &[u8]) -> Mark {
        let number = |at: usize, bytes: usize| {
            let mut number = [0; 8];
            number[..bytes].copy_from_slice(&value[at..at + bytes]);
            u64::from_le_bytes(number)
        };
        assert!(value.len() >= HEAD_BYTES, "partition {partition}: a record of {} bytes", value.len());
        let mark = Mark { writer: number(0, 4) as usize, number: number(8, 8) };
        assert!(mark.writer < WRITERS, "partition {partition}: {mark:?} has an unknown writer");
        assert!(self.value(partition, mark) == value, "partition {partition}: {mark:?} has other bytes");
        mark
    }

    /// The current lower bounds.
    pub(crate) fn snapshot(&self) -> Vec<Snapshot> {
        let of = |part: &PartitionState| Snapshot {
            end: part.end,
            trimmed: part.trimmed.acked,
            committed_offset: part.committed_offset.acked,
            acked: part.acked,
        };
        self.parts().iter().map(of).collect()
    }

    /// Checks a complete read of a partition: it has every known record, once and in order, and nothing else.
    /// `snapshot` was taken before the read began.
    pub(crate) fn check(
        &self,
        partition: usize,
        log_start: u64,
        read: &[(u64, Mark)],
        end: u64,
        snapshot: &Snapshot,
    ) {
        let part = &mut self.parts()[partition];
        let trimmed = snapshot.trimmed..=part.trimmed.requested;
        assert!(
            trimmed.contains(&log_start),
            "partition {partition}: log start {log_start}, not {trimmed:?}"
        );
        assert!(
            end >= snapshot.end,
            "partition {partition} ends at {end}, and {} were acked or read",
            snapshot.end
        );
        let offsets = read.iter().map(|(offset, _)| *offset);
        assert!(
            offsets.eq(log_start..end),
            "partition {partition}: not every offset from {log_start} to {end}"
        );
        let mut next = [None; WRITERS];
        for &(offset, mark) in read {
            let wanted = next[mark.writer].replace(mark.number + 1).unwrap_or(mark.number);
            assert_eq!(mark.number, wanted, "partition {partition}, offset {offset}, writer {}", mark.writer);
            part.read(offset, mark);
        }
        for (writer, next) in next.into_iter().enumerate() {
            // If all of a writer's records are trimmed, there is nothing to check.
            let acked = snapshot.acked[writer];
            assert!(
                next.is_none_or(|next| next >= acked),
                "partition {partition}: {acked} of {writer} acked"
            );
        }
        part.known = part.known.split_off(&log_start);
    }
}
