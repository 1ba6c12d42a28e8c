//! Tracks which disks hold a batch durably. It parses journal frames (`engine/log/FORMAT.md`), because an
//! acked batch is first stored in the journal or referenced from it, and it checks with the simulated disk
//! whether a power loss could still lose those bytes.

use flumen_io::mem::MemWorld;
use flumen_model::RaftGroupId;
use flumen_model::batch::{BATCH_HEADER_BYTES, Batches};
use flumen_model::node::limits::BLOCK_BYTES;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

const FRAME_HEAD_BYTES: usize = 64;
const MAGIC: &[u8] = b"LF";
const KIND_BATCH: u8 = 1;
const KIND_CHECKPOINT: u8 = 7;
const KIND_REFERENCE: u8 = 12;
/// The size of segment, position and length, which precede the batch header in a reference frame.
const LOCATION_BYTES: usize = 16;

/// Producer id and base sequence. Unique per batch, because each producer writes to one partition.
pub(in crate::cluster) type BatchName = (i64, i32);

/// The batches written to each machine's journals.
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
    /// Indexes the writes since the last call. A machine remembers only its last few hundred writes, so call
    /// this often.
    pub(in crate::cluster) fn look(&mut self, machine: usize, world: &MemWorld) {
        let index = self.0.entry(machine).or_default();
        let (writes, fresh) = world.written_since(index.writes);
        index.writes = writes;
        for (path, place) in fresh.into_iter().filter(|(path, _)| is_journal(path)) {
            let Ok(bytes) = world.read_range(&path, place.clone()) else { continue };
            index.note(&path, place.start, &bytes);
        }
    }

    /// Scans a machine's journals in full, because writes that were in flight when its process was killed are
    /// not reported.
    pub(in crate::cluster) fn search(&mut self, machine: usize, world: &MemWorld) {
        let index = self.0.entry(machine).or_default();
        for (path, size) in world.files().into_iter().filter(|(path, _)| is_journal(path)) {
            let Ok(bytes) = world.read_range(&path, 0..size) else { continue };
            (0..bytes.len()).step_by(BLOCK_BYTES).for_each(|at| index.note(&path, at as u64, &bytes[at..]));
        }
    }

    /// Whether a segment holds the batch durably. An ack can be delayed until the journal has been
    /// overwritten.
    pub(in crate::cluster) fn has_in_segment(world: &MemWorld, name: BatchName) -> bool {
        let segments = world
            .files()
            .into_iter()
            .filter(|(path, _)| !is_journal(path) && path.extension().is_some_and(|kind| kind == "log"));
        segments
            .filter_map(|(path, size)| {
                let bytes = world.read_range(&path, 0..size).ok()?;
                let mut heads = bytes
                    .windows(BATCH_HEADER_BYTES)
                    .enumerate()
                    .filter(|(_, head)| name_of(head) == Some(name));
                let place = heads.find_map(|(at, _)| {
                    Some(at as u64..(at + Batches::new(&bytes[at..]).next()?.total_bytes()) as u64)
                })?;
                world.is_durable(&path, place).ok()
            })
            .any(|is_durable| is_durable)
    }

    /// Whether the batch would survive a power loss on this machine.
    pub(in crate::cluster) fn has(&self, machine: usize, world: &MemWorld, name: BatchName) -> bool {
        let places = self.0.get(&machine).and_then(|index| index.places.get(&name));
        places.into_iter().flatten().any(|(path, place)| {
            let exists = || {
                let bytes = world.read_range(path, place.clone()).ok()?;
                batches(&bytes).next().map(|(found, _)| found == name && !is_at_risk(world, &bytes))
            };
            world.is_durable(path, place.clone()).unwrap_or(false) && exists() == Some(true)
        })
    }
}

/// Whether a frame references segment blocks that a power loss could still lose. Blocks that a trim has
/// deleted count as durable.
fn is_at_risk(world: &MemWorld, frame: &[u8]) -> bool {
    if frame[7] != KIND_REFERENCE {
        return false;
    }
    let (location, ends) = frame[FRAME_HEAD_BYTES..].split_at(LOCATION_BYTES);
    let number =
        |at: Range<usize>| location[at].iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let name = format!("{:020}.log", number(0..8));
    let position = number(8..12);
    let block = BLOCK_BYTES as u64;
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

/// The file and position of the payload of a Raft group's newest checkpoint, if it is among the last writes.
pub(in crate::cluster) fn newest_checkpoint(
    world: &MemWorld,
    raft_group: RaftGroupId,
) -> Option<(PathBuf, u64)> {
    world.written().into_iter().filter(|(path, _)| is_journal(path)).find_map(|(path, place)| {
        let write = world.read_range(&path, place.clone()).ok()?;
        let is_its = |(kind, frame): &(u8, Range<usize>)| {
            *kind == KIND_CHECKPOINT && write[frame.start + 32..][..8] == raft_group.0.to_le_bytes()
        };
        let (_, frame) = frames(&write).filter(is_its).last()?;
        Some((path, place.start + (frame.start + FRAME_HEAD_BYTES) as u64))
    })
}

/// The kind and byte range of each frame in a journal write.
fn frames(write: &[u8]) -> impl Iterator<Item = (u8, Range<usize>)> + '_ {
    let mut at = 0;
    std::iter::from_fn(move || {
        let head = write.get(at..at + FRAME_HEAD_BYTES).filter(|head| head[4..6] == *MAGIC)?;
        let payload = u32::from_le_bytes(head[24..28].try_into().expect("four bytes")) as usize;
        let place = at..at + FRAME_HEAD_BYTES + payload;
        at = place.end.next_multiple_of(8);
        Some((head[7], place))
    })
}

/// The batches in a journal write, with the byte ranges of their frames.
fn batches(write: &[u8]) -> impl Iterator<Item = (BatchName, Range<usize>)> + '_ {
    frames(write).filter(|(kind, _)| [KIND_BATCH, KIND_REFERENCE].contains(kind)).filter_map(
        |(kind, place)| {
            let payload = write.get(place.start + FRAME_HEAD_BYTES..place.end)?;
            let head = payload
                .get(if kind == KIND_REFERENCE { LOCATION_BYTES } else { 0 }..)?
                .get(..BATCH_HEADER_BYTES)?;
            Some((name_of(head)?, place))
        },
    )
}

fn name_of(head: &[u8]) -> Option<BatchName> {
    let producer = i64::from_be_bytes(head[43..51].try_into().ok()?);
    (producer >= 0).then_some((producer, i32::from_be_bytes(head[53..57].try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::mem::MemMachine;
    use flumen_io::{Access, Buf, Durability, File, IoBackend};
    use flumen_model::batch::{BatchBuilder, Compression, Sequence};
    use flumen_model::{ProducerId, UnixMillis};

    const NAME: BatchName = (7, 3);

    /// A disk on which only a segment has the batch, as after the journal has wrapped around.
    fn disk_with_segment(durability: Durability) -> MemWorld {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        builder.set_sequence(Sequence {
            producer_id: ProducerId(NAME.0),
            producer_epoch: 0,
            base_sequence: NAME.1,
        });
        builder.append(UnixMillis(1), None, Some(b"value"), &[]).unwrap();
        let batch = builder.finish();

        let world = MemWorld::new();
        let written =
            flumen_node::on_one_core(MemMachine::new(world.clone(), 0), move |backend| async move {
                let mut block = backend.buf(BLOCK_BYTES);
                block.bytes_mut()[..batch.len()].copy_from_slice(&batch);
                let file = backend.open(Path::new("/0.log"), Access::DURABLE).await.unwrap();
                backend.sync_dir(Path::new("/")).await.unwrap();
                file.write_at(block, 0, durability).await.0.unwrap();
                Ok(())
            });
        written.unwrap();
        world
    }

    #[test]
    fn an_ack_that_arrives_after_the_journals_have_wrapped_is_durable() {
        let world = disk_with_segment(Durability::Durable);
        let mut disks = Disks::default();
        disks.search(0, &world);
        assert!(!disks.has(0, &world, NAME), "no journal has the batch");
        assert!(Disks::has_in_segment(&world, NAME));
        assert!(!Disks::has_in_segment(&world, (NAME.0, NAME.1 + 1)));
    }

    #[test]
    fn a_segment_that_was_not_synced_does_not_count() {
        assert!(!Disks::has_in_segment(&disk_with_segment(Durability::Volatile), NAME));
    }
}
