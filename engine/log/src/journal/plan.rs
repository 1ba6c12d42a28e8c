//! The scan plan: which files of the ring are live, in which order, and which are lost. It is derived from
//! the file headers alone, without I/O.

use flumen_model::{Code, Error, Lsn, Result};
use std::collections::BTreeMap;

use super::file::{DATA_START, FileHeader};
use super::frame;
use super::report::FileSpan;
use super::spec::JournalSpec;

/// The information at the start of a journal file.
pub(crate) struct FileFront {
    /// The file's slot in the ring.
    pub(crate) slot: usize,
    /// The newest intact copy of its header.
    pub(crate) header: Option<FileHeader>,
    /// The LSN that the first write claims. Used only if there is no valid header.
    pub(crate) claimed_start: Option<Lsn>,
    /// The file is shorter than its header says.
    pub(crate) is_truncated: bool,
}

impl FileFront {
    /// Parses the start of a file: the header copies and the first data block.
    pub(crate) fn read(slot: usize, front: &[u8], bytes: u64) -> FileFront {
        let header = FileHeader::newest(front);
        let claimed_start = front.get(DATA_START as usize..).and_then(frame::claimed_write_start);
        let cut = header.is_some_and(|header| bytes < header.file_bytes);
        FileFront { slot, header, claimed_start, is_truncated: cut }
    }
}

/// The files to scan.
pub(crate) struct Plan {
    /// The live and lost files, by sequence number.
    pub(crate) planned_files: Vec<PlannedFile>,
    /// The slots of files that hold no needed data.
    pub(crate) free: Vec<usize>,
    /// The slots that have no file, and that no lost file was attributed to.
    pub(crate) missing: Vec<usize>,
}

/// A live or lost file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlannedFile {
    /// Its sequence number and LSN range. The range ends at its last write if the next file's header records
    /// that, and otherwise at the end of the file.
    pub(crate) span: FileSpan,
    /// Its slot in the ring. For a lost file, the slot of a headerless file that stands in for it, if there
    /// is one.
    pub(crate) slot: Option<usize>,
    /// The slot to name in messages. For a lost file it is a guess.
    pub(crate) name: usize,
    /// Its header; `None` when it is lost.
    pub(crate) header: Option<FileHeader>,
    /// Everything up to its end was, or may have been, durable: the next file's header says so, or the file
    /// is truncated.
    pub(crate) sealed: bool,
}

/// Builds the scan plan.
pub(crate) fn plan(heads: Vec<FileFront>, spec: &JournalSpec) -> Result<Plan> {
    let mut missing: Vec<usize> =
        (0..spec.files).filter(|slot| heads.iter().all(|head| head.slot != *slot)).collect();

    // Files are reused in no fixed order, so only the numbers in their headers order them.
    let mut by_seq = BTreeMap::new();
    let mut headerless = Vec::new();
    let mut free = Vec::new();
    for head in heads {
        match head.header {
            None => headerless.push(head),
            Some(header) => {
                let slot = head.slot;
                check(&header, slot, spec)?;
                if let Some((other, _)) = by_seq.insert(header.seq, (head, header)) {
                    return Err(duplicate_error(&header, [other.slot, slot], spec));
                }
            }
        }
    }

    // The newest header is the only record of which files were released. Older files may still be intact, but
    // checkpoints cover their frames.
    let newest = by_seq.last_key_value().map(|(_, &(_, header))| header);
    let oldest_live = newest.map_or(1, |newest| newest.oldest_live_seq.min(newest.seq));
    let live = by_seq.split_off(&oldest_live);
    free.extend(by_seq.into_values().map(|(head, _)| head.slot));

    // A file without a header is free only if no lost file can be attributed to it.
    let mut planned_files = plan_live_files(live, oldest_live, spec)?;
    assign_slots(&mut planned_files, &mut missing, &mut headerless);
    planned_files.extend(lost_newest(newest.as_ref(), &mut headerless, spec));
    free.extend(headerless.into_iter().map(|head| head.slot));
    free.sort_unstable();
    Ok(Plan { planned_files, free, missing })
}

fn check(header: &FileHeader, slot: usize, spec: &JournalSpec) -> Result<()> {
    let path = spec.file_path(slot);
    let foreign = |is: String, wanted: String| {
        let message = format!(
            "journal file {} belongs to {is}, but this is {wanted}; put the right file back or restore \
             the directory (docs/recovery.md)",
            path.display()
        );
        Err(Error::new(Code::Corrupt, message))
    };

    // A header supplies the seed of its own frames, so another journal's file would verify and be replayed.
    if header.directory_id != spec.directory_id {
        return foreign(format!("data directory {}", header.directory_id), spec.directory_id.to_string());
    }
    if header.shard != spec.shard {
        return foreign(format!("shard {}", header.shard), format!("shard {}", spec.shard));
    }

    // The positions of lost files are computed from the size, which must be the same for all files.
    if header.file_bytes != spec.file_bytes {
        let is = format!("a journal with files of {} bytes", header.file_bytes);
        return foreign(is, format!("one with files of {} bytes", spec.file_bytes));
    }
    Ok(())
}

fn duplicate_error(header: &FileHeader, slots: [usize; 2], spec: &JournalSpec) -> Error {
    let [one, two] = slots.map(|slot| spec.file_path(slot));
    let message = format!(
        "{} and {} both claim to be journal file number {}; remove the copy",
        one.display(),
        two.display(),
        header.seq
    );
    Error::new(Code::Corrupt, message)
}

/// Lists the files from the oldest live one to the newest, inserting a lost file for each missing sequence
/// number.
fn plan_live_files(
    live: BTreeMap<u64, (FileFront, FileHeader)>,
    oldest_live: u64,
    spec: &JournalSpec,
) -> Result<Vec<PlannedFile>> {
    let mut planned_files: Vec<PlannedFile> = Vec::new();
    let mut seq = oldest_live;
    for (_, (head, header)) in live {
        // The limit also bounds the loop below, whatever number a header claims.
        if header.seq - seq > spec.files as u64 * 2 {
            let message = format!(
                "journal files number {seq} to {} are missing in {}; put them back or restore the \
                 directory (docs/recovery.md)",
                header.seq - 1,
                spec.dir.display()
            );
            return Err(Error::new(Code::Corrupt, message));
        }

        // Numbers have no gaps, so each missing one is a lost file. Its positions follow from its neighbor's.
        while seq < header.seq {
            let first = match planned_files.last() {
                Some(before) => before.span.end,
                None => Lsn(header.first.0.saturating_sub((header.seq - seq) * spec.file_bytes)),
            };
            planned_files.push(lost(seq, first, spec));
            seq += 1;
        }

        // Only this header records where the previous file ended. What follows there was never acknowledged.
        debug_assert_eq!(seq, header.seq, "the plan has a file for every number");
        if let Some(before) = planned_files.last_mut() {
            seal(before, &header, spec);
        }

        // A file has its full size before its header is written, so a crash cannot explain a shorter one.
        let span = FileSpan { seq, first: header.first, end: header.end_max() };
        let slot = head.slot;
        let sealed = head.is_truncated;
        planned_files.push(PlannedFile { span, slot: Some(slot), name: slot, header: Some(header), sealed });
        seq += 1;
    }
    Ok(planned_files)
}

fn lost(seq: u64, first: Lsn, spec: &JournalSpec) -> PlannedFile {
    let span = FileSpan { seq, first, end: first.plus(spec.file_bytes) };
    PlannedFile { span, slot: None, name: 0, header: None, sealed: false }
}

/// Applies what the next file's header records about the file before it.
fn seal(before: &mut PlannedFile, next: &FileHeader, spec: &JournalSpec) {
    if before.header.is_some_and(|header| header.nonce != next.previous_nonce) {
        // The nonce differs from the one that the next file recorded, so this is a stale copy that was
        // restored.
        let slot = before.slot;
        let name = before.name;
        *before = PlannedFile { slot, name, ..lost(before.span.seq, before.span.first, spec) };
    }
    before.span.end = next.previous_end.max(before.span.first).min(next.first);
    before.sealed = true;
}

/// Attributes lost files to slots without a file. If there are too few of those, headerless files stand in
/// for the rest, so that any data left in them is not overwritten.
fn assign_slots(
    planned_files: &mut [PlannedFile],
    missing: &mut Vec<usize>,
    headerless: &mut Vec<FileFront>,
) {
    for planned in planned_files.iter_mut().filter(|planned| planned.slot.is_none()) {
        if !missing.is_empty() {
            planned.name = missing.remove(0);
        } else if !headerless.is_empty() {
            planned.name = headerless.remove(0).slot;
            planned.slot = Some(planned.name);
        }
    }
}

/// Detects that a deleted file may have been the newest: a slot has no file, no sequence number below the
/// newest is missing, and the newest remaining file is so full that the writer may have rolled over. `newest`
/// is that file's range after the scan.
pub(crate) fn missing_newest(
    missing: &[usize],
    newest: Option<FileSpan>,
    spec: &JournalSpec,
) -> Option<PlannedFile> {
    let name = *missing.first()?;
    let (seq, first) = match newest {
        None => (1, Lsn(0)),
        Some(newest) => {
            let end = newest.first.plus(spec.file_bytes);
            if newest.end.plus(spec.append_cost_max()) <= end {
                return None;
            }
            (newest.seq + 1, end)
        }
    };
    Some(PlannedFile { name, sealed: true, ..lost(seq, first, spec) })
}

/// Detects a newest file that lost its header: its first write claims an LSN past the newest file that has a
/// header.
fn lost_newest(
    newest: Option<&FileHeader>,
    headerless: &mut Vec<FileFront>,
    spec: &JournalSpec,
) -> Option<PlannedFile> {
    let end = newest.map_or(Lsn(0), FileHeader::end_max);
    let follows = |head: &FileFront| {
        head.claimed_start.is_some_and(|claimed_start| {
            claimed_start > end && claimed_start.0 % spec.file_bytes == DATA_START
        })
    };
    let at = headerless.iter().position(follows)?;
    let head = headerless.remove(at);
    let first = Lsn(head.claimed_start.expect("the filter checked the claim").0 - DATA_START);
    let seq = newest.map_or(1, |newest| newest.seq + 1);
    Some(PlannedFile { slot: Some(head.slot), name: head.slot, sealed: true, ..lost(seq, first, spec) })
}
