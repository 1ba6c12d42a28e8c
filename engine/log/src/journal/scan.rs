//! The journal scan at startup. It fsyncs the files, orders them, verifies all live data and returns a
//! report. It does not modify the files, and leaves decisions about Raft groups to recovery.

use bytes::Bytes;
use flumen_io::{Access, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Code, Error, Result};

use super::classifier::{ScanClassifier, ScanTotals};
use super::file::DATA_START;
use super::parse::{self, ParseOutput, Step, WindowPosition};
use super::plan::{self, FileFront, PlannedFile};
use super::report::{FileInfo, FileSpan, FileState, ScanReport, ScanVisitor};
use super::spec::JournalSpec;
use super::window::{Window, read_or_zeros};

/// Scans the journal: passes every intact write to the visitor, and reports torn and corrupt writes.
///
/// # Errors
/// The directory or a file cannot be opened or fsynced, a file belongs to another data directory or shard, or
/// [`ScanVisitor::after_write`] fails.
pub async fn scan<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    visitor: &mut impl ScanVisitor,
) -> Result<ScanReport> {
    spec.check();
    let files = open_files(backend, spec, Access { create: false, ..Access::WRITE }).await?;
    // After a failed fsync, the page cache may hold writes that never reached the device and that no later
    // fsync will write.
    for (slot, file) in &files {
        if let Err(error) = file.drop_cache().await {
            tracing::warn!(path = %spec.file_path(*slot).display(), %error,
                "failed to drop the page cache of a journal file; after a disk error, reboot before starting \
                 the node");
        }
    }
    // A killed process may have created a file without making its directory entry durable, and this process
    // will write to it.
    backend.sync_dir(&spec.dir).await.map_err(|error| {
        let message = format!("failed to fsync the journal directory {}: {error}", spec.dir.display());
        Error::new(Code::LogFailed, message)
    })?;
    let mut heads = Vec::with_capacity(files.len());
    for (slot, file) in &files {
        // Data that is readable but not durable could vanish at the next power loss.
        file.sync_data().await.map_err(|error| failed(spec, *slot, "fsync", &error))?;
        let front = read_or_zeros::<B>(file.clone(), 0, DATA_START as usize + BLOCK_BYTES).await;
        let bytes = file.size().map_err(|error| failed(spec, *slot, "read the size of", &error))?;
        heads.push(FileFront::read(*slot, &front, bytes));
    }
    let plan = plan::plan(heads, spec)?;
    let mut classifier = ScanClassifier::new(visitor);
    let mut infos = Vec::with_capacity(files.len());
    for planned in &plan.planned_files {
        let file = files.iter().find(|(slot, _)| Some(*slot) == planned.slot).map(|(_, file)| file.clone());
        infos.push(scan_file(backend, spec, planned, file, &mut classifier).await?);
    }
    if let Some(gone) = plan::missing_newest(&plan.missing, infos.last().map(|info| info.span), spec) {
        infos.push(scan_file(backend, spec, &gone, None, &mut classifier).await?);
    }
    infos.extend(plan.free.into_iter().map(free_info));
    Ok(report(classifier.finish(), infos))
}

/// Opens the files of the ring, and returns them with their slots.
pub(crate) async fn open_files<B: IoBackend>(
    backend: &B,
    spec: &JournalSpec,
    access: Access,
) -> Result<Vec<(usize, B::File)>> {
    let paths = backend.list_dir(&spec.dir).await.map_err(|error| {
        let message = format!("failed to list the journal directory {}: {error}", spec.dir.display());
        Error::new(Code::LogFailed, message)
    })?;

    // The ring may have grown, so the listing determines its files.
    let mut files = Vec::with_capacity(paths.len());
    for path in paths {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(slot) = name.strip_prefix('J').and_then(|digits| digits.parse().ok()) else { continue };
        // Other spellings of the number, such as `J1`, are not journal files.
        if spec.file_path(slot) == path {
            let file =
                backend.open(&path, access).await.map_err(|error| failed(spec, slot, "open", &error))?;
            files.push((slot, file));
        }
    }

    // An empty journal would pass for a shard that never had data.
    if files.is_empty() {
        let message = format!(
            "{} holds no journal files; restore it (docs/recovery.md) or format it",
            spec.dir.display()
        );
        return Err(Error::new(Code::Corrupt, message));
    }
    Ok(files)
}

/// The error for a failed operation on a journal file.
pub(crate) fn failed(spec: &JournalSpec, slot: usize, action: &str, error: &std::io::Error) -> Error {
    let path = spec.file_path(slot);
    Error::new(Code::LogFailed, format!("failed to {action} {}: {error}; check the disk", path.display()))
}

async fn scan_file<B: IoBackend, V: ScanVisitor>(
    backend: &B,
    spec: &JournalSpec,
    planned: &PlannedFile,
    file: Option<B::File>,
    classifier: &mut ScanClassifier<'_, V>,
) -> Result<FileInfo> {
    let path = spec.file_path(planned.name);
    let mut info = info(planned);

    match (planned.header, file) {
        (Some(header), Some(file)) => {
            // The scan ignores what follows the end that the next header recorded: it was torn, or never
            // written.
            let (first, end) = (header.first, planned.span.end.min(header.end_max()));
            classifier.begin(path, planned.span, first.plus(DATA_START));

            let mut window = Window::new(backend, file, DATA_START, (end.0 - first.0).max(DATA_START));
            let mut found = ParseOutput::default();
            let mut lsn = first.plus(DATA_START);
            while lsn < end {
                let place = WindowPosition { lsn, left: end.0 - lsn.0, seed: header.seed() };
                let step = parse::step(window.bytes(), place, &mut found);
                match step {
                    Step::More(bytes) => window.fill(bytes).await,
                    Step::Write(_) | Step::Broken => {
                        let bytes = record_step(classifier, step, place, window.bytes(), &mut found);
                        window.advance(bytes);
                        lsn = lsn.plus(bytes as u64);
                        // Replay flushes to segments here, which bounds its memory.
                        if matches!(step, Step::Write(_)) {
                            classifier.after_write().await?;
                        }
                    }
                }
            }

            (info.span.end, info.only_marks) = classifier.file_end();
        }
        _ => classifier.lost_file(path, planned.span),
    }

    close(classifier, planned, &mut info);
    Ok(info)
}

/// Finishes the scan of a file.
pub(crate) fn close<V: ScanVisitor>(
    classifier: &mut ScanClassifier<'_, V>,
    planned: &PlannedFile,
    info: &mut FileInfo,
) {
    if planned.sealed {
        classifier.seal(planned.span.end);
        info.span.end = planned.span.end;
    }
}

/// Passes the result of a step to the classifier, and returns the bytes consumed.
pub(crate) fn record_step<V: ScanVisitor>(
    classifier: &mut ScanClassifier<'_, V>,
    step: Step,
    place: WindowPosition,
    window: &Bytes,
    found: &mut ParseOutput,
) -> usize {
    match step {
        Step::Write(bytes) => {
            classifier.write(place.lsn, &window.slice(..bytes), found);
            bytes
        }
        Step::Broken => {
            classifier.broken(place.lsn, found);
            BLOCK_BYTES.min(window.len())
        }
        Step::More(_) => 0,
    }
}

/// The information about a file that is known before it is read.
pub(crate) fn info(planned: &PlannedFile) -> FileInfo {
    FileInfo {
        slot: planned.slot,
        state: if planned.header.is_some() { FileState::Live } else { FileState::Lost },
        span: planned.span,
        nonce: planned.header.map_or([0; 16], |header| header.nonce),
        previous: planned
            .header
            .map_or_else(Default::default, |header| (header.previous_nonce, header.previous_end)),
        only_marks: false,
    }
}

fn free_info(slot: usize) -> FileInfo {
    FileInfo {
        slot: Some(slot),
        state: FileState::Free,
        span: FileSpan { seq: 0, first: Default::default(), end: Default::default() },
        nonce: [0; 16],
        previous: Default::default(),
        only_marks: false,
    }
}

/// Builds the report of a finished scan.
pub(crate) fn report(totals: ScanTotals, mut files: Vec<FileInfo>) -> ScanReport {
    if let Some(newest) = files.iter_mut().rev().find(|info| info.state != FileState::Free) {
        newest.only_marks &= totals.corruption.iter().all(|corruption| corruption.to <= newest.span.first);
        // Corruption at the end of the newest file counts as written data, so new writes start after it.
        newest.span.end = newest.span.end.max(totals.end);
    }
    ScanReport {
        end: totals.end,
        durable: totals.durable,
        files,
        torn: totals.torn,
        corruption: totals.corruption,
        writes: totals.writes,
        frames: totals.frames,
        bytes: totals.bytes,
        corrupt_directories: totals.corrupt_directories,
    }
}
