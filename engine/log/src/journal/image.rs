//! A scan of journal files held in memory, for fuzzing and for tests that corrupt every byte. It uses the
//! same parser and classifier as [`scan`](super::scan()).

use bytes::Bytes;
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Lsn, ShardId};
use std::path::PathBuf;

use super::classifier::ScanClassifier;
use super::file::{DATA_START, FileHeader};
use super::parse::{self, ParseOutput, Step, WindowPosition};
use super::plan::{FileFront, PlannedFile};
use super::report::{FileInfo, FileSpan, JournalCorruption, ScanReport, ScanVisitor, ScannedFrame};
use super::scan;

/// Feeds the contents of a live or lost file to the classifier.
pub(crate) fn scan_image<V: ScanVisitor>(
    path: PathBuf,
    image: &Bytes,
    planned: &PlannedFile,
    classifier: &mut ScanClassifier<'_, V>,
) -> FileInfo {
    let mut info = scan::info(planned);
    match &planned.header {
        Some(header) => {
            classifier.begin(path, planned.span, header.first.plus(DATA_START));
            writes(image, planned, header, classifier);
            (info.span.end, info.only_marks) = classifier.file_end();
        }
        None => classifier.lost_file(path, planned.span),
    }
    scan::close(classifier, planned, &mut info);
    info
}

fn writes<V: ScanVisitor>(
    image: &Bytes,
    planned: &PlannedFile,
    header: &FileHeader,
    classifier: &mut ScanClassifier<'_, V>,
) {
    let mut found = ParseOutput::default();
    let limit = (planned.span.end.0 - header.first.0).min(image.len() as u64) as usize;
    let mut at = DATA_START as usize;
    while at < limit {
        let lsn = header.first.plus(at as u64);
        let place = WindowPosition { lsn, left: (limit - at) as u64, seed: header.seed() };
        let window = image.slice(at..limit);
        let step = parse::step(&window, place, &mut found);
        assert!(!matches!(step, Step::More(_)), "the whole file is in memory");
        at += scan::record_step(classifier, step, place, &window, &mut found);
    }
}

/// Scans arbitrary bytes as a journal file and returns the report. It must never panic. If there is no valid
/// header, it substitutes one so that the frame parser still runs.
#[doc(hidden)]
pub fn fuzz_scan_file(data: &[u8]) -> ScanReport {
    let whole = data.len() - data.len() % BLOCK_BYTES;
    let image = Bytes::copy_from_slice(&data[..whole]);
    let head = FileFront::read(0, &image, whole as u64);
    let header = head.header.filter(|header| header.first.0 < u64::MAX / 2).unwrap_or(FileHeader {
        shard: ShardId(0),
        directory_id: uuid::Uuid::nil(),
        seq: 1,
        nonce: [0; 16],
        first: Lsn(0),
        oldest_live_seq: 1,
        previous_nonce: [0; 16],
        previous_end: Lsn(0),
        created_ms: 0,
        file_bytes: whole as u64,
    });
    let span = FileSpan { seq: header.seq, first: header.first, end: header.first.plus(whole as u64) };
    let planned = PlannedFile { span, slot: Some(0), name: 0, header: Some(header), sealed: false };
    let mut visitor = NullVisitor;
    let mut classifier = ScanClassifier::new(&mut visitor);
    let info = scan_image(PathBuf::new(), &image, &planned, &mut classifier);
    scan::report(classifier.finish(), vec![info])
}

struct NullVisitor;

impl ScanVisitor for NullVisitor {
    fn on_write(&mut self, _: Lsn, _: &[ScannedFrame]) {}

    fn on_corruption(&mut self, _: &JournalCorruption) {}
}
