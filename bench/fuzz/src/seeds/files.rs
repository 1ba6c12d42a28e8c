//! Seeds for on-disk formats: a journal file, a superblock, a partition's segment state and index, and edits
//! for the recovery target. The real writers produce them on a simulated machine with a fixed seed.

use super::clients::batch;
use super::{Seed, seed};
use crate::targets::{EDIT_BYTES, on_core, recovery_files};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_log::journal::{self, Frame, FrameKind, Journal, JournalSpec, ScanReport, ScanVisitor};
use flumen_log::segment::{BatchRef, OpenFiles, Segments, SegmentsSpec};
use flumen_log::superblock::{FEATURES_KNOWN, FORMAT_VERSION, Member, Superblock};
use flumen_log::{PartitionLabel, RollLimits};
use flumen_model::batch::{BatchView, Compression, assign};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Lsn, NodeId, Offset, PartitionNumber, RaftGroupId, ShardId, TopicId};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = vec![superblock()];
    seeds.extend(journals());
    seeds.extend(segments());
    seeds.extend(edits());
    seeds
}

fn superblock() -> Seed {
    let world = MemWorld::new();
    let known = (1..=3).map(|node| (NodeId(node), Uuid::from_u128(u128::from(node) + 4))).collect();
    let block = Superblock {
        sequence: 3,
        format_version: FORMAT_VERSION,
        reader_version_min: 1,
        finalized_version: 1,
        features: FEATURES_KNOWN,
        directory_id: Uuid::from_u128(6),
        cluster_id: Uuid::from_u128(5),
        node_name: "seed".into(),
        shards: 2,
        layout: Default::default(),
        journal_files: 8,
        journal_file_bytes: 64 << 20,
        created_ms: 1_700_000_000_000,
        member: Some(Member { node: NodeId(2), known }),
    };
    on_core(&world, |backend| async move {
        backend.create_dir_all(Path::new("/data")).await.expect("made");
        block.create(&backend, Path::new("/data")).await.expect("the disk has no faults");
    });
    seed("superblock", "one", world.read_file("/data/super.A").expect("written"))
}

/// Ignores the scan of a freshly formatted journal.
struct IgnoreFrames;

impl ScanVisitor for IgnoreFrames {
    fn on_write(&mut self, _: Lsn, _: &[journal::ScannedFrame]) {}

    fn on_corruption(&mut self, _: &journal::JournalCorruption) {}
}

fn journals() -> Vec<Seed> {
    let spec = JournalSpec {
        dir: "/data/0/journal".into(),
        file_bytes: 32 * 1024,
        files: 4,
        write_bytes_max: 8 * 1024,
        append_bytes_max: 3900,
        directory_id: Uuid::from_bytes([7; 16]),
        shard: ShardId(0),
        mark_idle: Duration::from_millis(1),
    };
    let world = MemWorld::new();
    let path = spec.dir.join("J0000");
    let end = on_core(&world, |backend| async move {
        backend.create_dir_all(&spec.dir).await.expect("made");
        journal::format(&backend, &spec, |_, _| {}).await.expect("a fresh directory is formatted");
        let report =
            journal::scan(&backend, &spec, &mut IgnoreFrames).await.expect("the journal was just formatted");
        write_journal(&backend, spec, &report).await
    });
    let mut image = world.read_file(path).expect("written");
    // The formatting pattern follows the last write; one block of it is enough.
    image.truncate(end + BLOCK_BYTES);
    let mut torn = image.clone();
    torn[end - BLOCK_BYTES..end].fill(0);
    vec![seed("journal", "closed", &image), seed("journal", "torn", torn)]
}

/// Writes a frame of every kind and returns the file position after the last write.
async fn write_journal(backend: &MemBackend, spec: JournalSpec, report: &ScanReport) -> usize {
    const KINDS: [FrameKind; 9] = [
        FrameKind::Point,
        FrameKind::Batch,
        FrameKind::Command,
        FrameKind::HardState,
        FrameKind::Conf,
        FrameKind::Noop,
        FrameKind::CheckpointPart,
        FrameKind::Checkpoint,
        FrameKind::Reset,
    ];
    let journal = Rc::new(Journal::open(backend, spec, report).await.expect("a fresh journal opens"));
    let writing = journal.clone();
    let (sender, ends) = std::sync::mpsc::channel();
    let on_durable =
        move |durable: journal::Durable| sender.send(durable.lsn_end).expect("the receiver is alive");
    let writer = backend.spawn(async move { writing.run_writer(on_durable).await });
    for (number, kinds) in KINDS.chunks(3).enumerate() {
        let frame = |kind: &FrameKind| Frame {
            kind: *kind,
            raft_group: RaftGroupId(16 + number as u64 % 2),
            index: number as u64 + 2,
            term: 1,
            base_offset: number as u64 * 10,
            last_offset_delta: 4,
            payload: Bytes::from(vec![number as u8; 90]),
        };
        journal.append(kinds.iter().map(frame).collect::<Vec<_>>());
        backend.sleep(Duration::from_micros(500)).await;
    }
    journal.close();
    writer.await.expect("nothing failed");
    let end = ends.try_iter().last().expect("something was written");
    // LSNs in the first file are relative to the start of the journal.
    (end.0 - ends_origin(report)) as usize
}

fn ends_origin(report: &ScanReport) -> u64 {
    report.files.first().map_or(1, |file| file.span.first.0)
}

fn segments() -> Vec<Seed> {
    let world = MemWorld::new();
    let (states, names) = on_core(&world, |backend| async move {
        let label =
            Rc::new(PartitionLabel::new(RaftGroupId::FIRST_DATA, TopicId::INTERNAL, PartitionNumber(0)));
        let spec =
            SegmentsSpec { dir: "/data/t/0".into(), label, seed: 7, open_files: Rc::new(OpenFiles::new(8)) };
        let segments = Segments::empty(spec);
        let roll = RollLimits { segment_bytes: 8 * 1024, segment_ms: u64::MAX };
        let mut states = Vec::new();
        for number in 0..60 {
            segments.push(stored(number));
            if number % 20 == 7 {
                segments.writer().flush(&backend, true, roll).await.expect("the disk has no faults");
                states.push(segments.state().encode());
            }
        }
        states.push(segments.state().encode());
        (states, backend.list_dir(Path::new("/data/t/0")).await.expect("listed"))
    });
    let mut seeds: Vec<_> =
        states.iter().enumerate().map(|(at, state)| seed("segment_state", format!("{at}"), state)).collect();
    // The target parses each block separately, as if it belonged to the first segment.
    let index = names.iter().find(|path| path.extension().is_some_and(|kind| kind == "idx"));
    let index = world.read_file(index.expect("a segment was rolled")).expect("written");
    let blocks = index.chunks(BLOCK_BYTES).enumerate();
    seeds.extend(blocks.map(|(at, block)| seed("segment_index", format!("block-{at}"), block)));
    seeds
}

fn stored(number: u64) -> BatchRef {
    let mut bytes = batch(Compression::None, 3, None).to_vec();
    assign(&mut bytes, Offset(number * 4), 1);
    let view = BatchView::parse(&bytes).expect("just built");
    let last_offset = view.last_offset().0;
    let max_timestamp = view.max_timestamp().0;
    BatchRef {
        index: number + 2,
        term: 1,
        base_offset: number * 4,
        last_offset,
        max_timestamp,
        padding: 0,
        bytes: bytes.into(),
    }
}

/// One edit for each file, and one input with all edits.
fn edits() -> Vec<Seed> {
    let edit = |file: usize, position: u32, run: u16| {
        let mut edit = vec![file as u8, 0x80];
        edit.extend(run.to_le_bytes());
        edit.extend(position.to_le_bytes());
        assert_eq!(edit.len(), EDIT_BYTES);
        edit
    };
    let mut seeds = vec![seed("recovery", "unharmed", [])];
    let mut all = Vec::new();
    for (file, (_, size)) in recovery_files().iter().enumerate() {
        let one = edit(file, (*size / 3) as u32, 63);
        all.extend(&one);
        seeds.push(seed("recovery", format!("file-{file:02}"), one));
        seeds.push(seed("recovery", format!("front-{file:02}"), edit(file, 8192, 0)));
    }
    seeds.push(seed("recovery", "all", all));
    seeds
}
