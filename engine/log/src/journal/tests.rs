//! Tests of the whole journal on a simulated machine, with a small ring that wraps around quickly.

mod corruption;
mod crash;
mod order;
mod reading;
mod ring;
mod torn;
mod writing;

use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_model::{Lsn, RaftGroupId, ShardId};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;
use uuid::Uuid;

use super::classifier::ScanClassifier;
use super::image::scan_image;
use super::plan::{self, FileFront};
use super::*;

/// A ring of five files with 16 KiB of data each.
fn small() -> JournalSpec {
    JournalSpec {
        dir: "/data/0/journal".into(),
        file_bytes: 24 * 1024,
        files: 5,
        write_bytes_max: 8 * 1024,
        append_bytes_max: 3900,
        directory_id: Uuid::from_bytes([7; 16]),
        shard: ShardId(3),
        mark_idle: Duration::from_millis(1),
    }
}

/// Runs `main` on one core and returns its result; `None` if the machine was stopped first.
fn run<T: Send + 'static, F: Future<Output = T> + 'static>(
    machine: MemMachine,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) -> Option<T> {
    machine.block_on(main).expect("the run ends")
}

/// Formats a journal.
fn formatted(world: &MemWorld, spec: &JournalSpec) {
    let spec = spec.clone();
    let main = |backend: MemBackend| async move {
        let shard = spec.dir.parent().expect("a shard's directory");
        backend.create_dir_all(shard).await.expect("made");
        for above in shard.ancestors().skip(1) {
            backend.sync_dir(above).await.expect("flushed");
        }
        format(&backend, &spec, |_, _| {}).await
    };
    run(MemMachine::new(world.clone(), 1), main).expect("it ends").expect("a new directory is formatted");
}

/// The future of a running writer.
type Writer = Pin<Box<dyn Future<Output = flumen_model::Result<()>>>>;

/// Scans and opens the journal, and starts the writer. Durable writes are sent to `acked`.
async fn opened(
    backend: &MemBackend,
    spec: &JournalSpec,
    acked: mpsc::Sender<Durable>,
) -> (Rc<Journal<MemBackend>>, Writer) {
    let report = scan(backend, spec, &mut ScanLog::default()).await.expect("the journal is there");
    let journal =
        Rc::new(Journal::open(backend, spec.clone(), &report).await.expect("a fresh file is begun"));
    let writing = Rc::clone(&journal);
    // A test that ignores acks has dropped the receiver.
    let on_durable = move |durable| acked.send(durable).unwrap_or_default();
    let writer = backend.spawn(async move { writing.run_writer(on_durable).await });
    (journal, Box::pin(writer))
}

/// A visitor that records the results of a scan.
#[derive(Default)]
struct ScanLog {
    /// The sequence numbers of the live files.
    files: Vec<u64>,
    writes: Vec<(Lsn, Vec<ScannedFrame>)>,
    lost: Vec<JournalCorruption>,
}

impl ScanVisitor for ScanLog {
    fn on_file(&mut self, span: FileSpan) {
        self.files.push(span.seq);
    }

    fn on_write(&mut self, start: Lsn, frames: &[ScannedFrame]) {
        assert!(self.writes.last().is_none_or(|(before, _)| *before < start), "writes come in LSN order");
        assert!(
            self.lost.last().is_none_or(|lost| lost.to <= start),
            "corruption is reported in order with the writes"
        );
        self.writes.push((start, frames.to_vec()));
    }

    fn on_corruption(&mut self, corruption: &JournalCorruption) {
        self.lost.push(corruption.clone());
    }
}

impl ScanLog {
    fn frames(&self) -> Vec<Frame> {
        self.writes.iter().flat_map(|(_, frames)| frames.iter().map(|frame| frame.frame.clone())).collect()
    }
}

/// Scans files in memory.
fn scanned(spec: &JournalSpec, images: &[Bytes]) -> (ScanLog, ScanReport) {
    let head = |(slot, image): (usize, &Bytes)| FileFront::read(slot, image, image.len() as u64);
    let plan = plan::plan(images.iter().enumerate().map(head).collect(), spec)
        .expect("the files are this journal's");
    let mut seen = ScanLog::default();
    let mut classifier = ScanClassifier::new(&mut seen);
    let mut infos = Vec::new();
    for planned in &plan.planned_files {
        let slot = planned.slot.unwrap_or_default();
        // The truncated part reads as zeros.
        let mut image = images[slot].to_vec();
        image.resize(spec.file_bytes as usize, 0);
        infos.push(scan_image(spec.file_path(slot), &image.into(), planned, &mut classifier));
    }
    let report = scan::report(classifier.finish(), infos);
    assert_eq!(report.corruption, seen.lost, "the visitor saw all corruption");
    (seen, report)
}

/// The contents of a journal's files on the device.
fn images(world: &MemWorld, spec: &JournalSpec) -> Vec<Bytes> {
    let image = |slot| Bytes::from(world.read_file(spec.file_path(slot)).expect("the file is there"));
    (0..spec.files).map(image).collect()
}

/// A frame whose contents are unique to its index.
fn frame(index: u64) -> Frame {
    let len = (index * 7919 % 1500) as usize;
    let payload: Vec<u8> = (0..len).map(|at| (index as usize * 31 + at * 7) as u8).collect();
    Frame {
        kind: [FrameKind::Batch, FrameKind::Command, FrameKind::Noop][(index % 3) as usize],
        raft_group: RaftGroupId(16 + index % 5),
        index,
        term: (index / 10) as u32 + 1,
        base_offset: index * 100,
        last_offset_delta: index as u32 % 100,
        payload: payload.into(),
    }
}
