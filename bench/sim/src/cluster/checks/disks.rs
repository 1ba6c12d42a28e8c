//! Which disks have a batch for good. Goes by the journals' frames (`engine/log/FORMAT.md`), for what is acked lies there first,
//! or is referred to; and by the machine's own knowledge of what a power loss could still take.

use flumen_io::mem::MemWorld;
use flumen_model::batch::BATCH_HEADER_BYTES;
use flumen_model::node::limits::BLOCK_BYTES;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

const FRAME_HEAD_BYTES: usize = 64;
const MAGIC: &[u8] = b"LF";
const KIND_BATCH: u8 = 1;
const KIND_REFERENCE: u8 = 12;
/// Segment, position and length, in front of the head of a reference's batch.
const SPOT_BYTES: usize = 16;

/// A producer's id and the first sequence of a batch: no two batches share both, as each producer has one partition.
pub(in crate::cluster) type BatchName = (i64, i32);

/// What each machine's journals were given.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Disks(BTreeMap<usize, JournalIndex>);

#[derive(Debug, Default)]
struct JournalIndex {
    writes: u64,
    places: BTreeMap<BatchName, Vec<(PathBuf, Range<u64>)>>,
}

impl JournalIndex {
    fn note(&mut self, path: &Path, position: u64, write: &[u8]) {
        for (name, at) in batches(write) {
            let place = position + at.start as u64..position + at.end as u64;
            self.places.entry(name).or_default().push((path.to_owned(), place));
        }
    }
}

impl Disks {
    /// Takes in what was written since the last look. A machine remembers its last few hundred writes: look often.
    pub(in crate::cluster) fn look(&mut self, machine: usize, world: &MemWorld) {
        let index = self.0.entry(machine).or_default();
        let (writes, fresh) = world.written_since(index.writes);
        index.writes = writes;
        for (path, place) in fresh.into_iter().filter(|(path, _)| is_journal(path)) {
            let Ok(bytes) = world.read_range(&path, place.clone()) else { continue };
            index.note(&path, place.start, &bytes);
        }
    }

    /// Reads a machine's journals whole: nobody is told of the writes that were under way when its process was killed.
    pub(in crate::cluster) fn search(&mut self, machine: usize, world: &MemWorld) {
        let index = self.0.entry(machine).or_default();
        for (path, size) in world.files().into_iter().filter(|(path, _)| is_journal(path)) {
            let Ok(bytes) = world.read_range(&path, 0..size) else { continue };
            (0..bytes.len()).step_by(BLOCK_BYTES).for_each(|at| index.note(&path, at as u64, &bytes[at..]));
        }
    }

    /// Whether a machine has the batch, whatever happens to its power.
    pub(in crate::cluster) fn has(&self, machine: usize, world: &MemWorld, name: BatchName) -> bool {
        let places = self.0.get(&machine).and_then(|index| index.places.get(&name));
        places.into_iter().flatten().any(|(path, place)| {
            let is_there = || {
                let bytes = world.read_range(path, place.clone()).ok()?;
                batches(&bytes).next().map(|(found, _)| found == name && !is_at_risk(world, &bytes))
            };
            world.is_durable(path, place.clone()).unwrap_or(false) && is_there() == Some(true)
        })
    }
}

/// Whether a frame refers to blocks that a power loss could still take. Those that a trim has taken count as they did.
fn is_at_risk(world: &MemWorld, frame: &[u8]) -> bool {
    if frame[7] != KIND_REFERENCE {
        return false;
    }
    let (spot, ends) = frame[FRAME_HEAD_BYTES..].split_at(SPOT_BYTES);
    let number = |at: Range<usize>| spot[at].iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let (name, position, block) = (format!("{:020}.log", number(0..8)), number(8..12), BLOCK_BYTES as u64);
    let head = position..position + BATCH_HEADER_BYTES as u64;
    let blocks = head.end.next_multiple_of(block)..(position + number(12..16)) / block * block;
    let is_its = |path: &PathBuf| {
        path.ends_with(&name)
            && world.read_range(path, head.clone()).is_ok_and(|bytes| bytes == ends[..BATCH_HEADER_BYTES])
    };
    let mut files = world.files().into_iter().map(|(path, _)| path).filter(is_its).peekable();
    files.peek().is_some() && !files.any(|path| world.is_durable(path, blocks.clone()).unwrap_or(false))
}

fn is_journal(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ends_with("journal"))
}

/// The batches in a write, with the places of their frames.
fn batches(write: &[u8]) -> impl Iterator<Item = (BatchName, Range<usize>)> + '_ {
    let mut at = 0;
    let frames = std::iter::from_fn(move || {
        let head = write.get(at..at + FRAME_HEAD_BYTES).filter(|head| head[4..6] == *MAGIC)?;
        let payload = u32::from_le_bytes(head[24..28].try_into().expect("four bytes")) as usize;
        let place = at..at + FRAME_HEAD_BYTES + payload;
        at = place.end.next_multiple_of(8);
        Some((head[7], place))
    });
    frames.filter(|(kind, _)| [KIND_BATCH, KIND_REFERENCE].contains(kind)).filter_map(|(kind, place)| {
        let payload = write.get(place.start + FRAME_HEAD_BYTES..place.end)?;
        let head =
            payload.get(if kind == KIND_REFERENCE { SPOT_BYTES } else { 0 }..)?.get(..BATCH_HEADER_BYTES)?;
        let producer = i64::from_be_bytes(head[43..51].try_into().ok()?);
        (producer >= 0).then_some(((producer, i32::from_be_bytes(head[53..57].try_into().ok()?)), place))
    })
}
