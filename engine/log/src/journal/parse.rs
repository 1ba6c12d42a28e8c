//! The parser of journal files. At each block it finds either an intact write or the surviving headers of a
//! corrupt one. It is safe on arbitrary input: no field is used before its checksum is verified, and no
//! length reaches past the file.

use flumen_model::Lsn;
use flumen_model::node::limits::BLOCK_BYTES;
use std::ops::Range;

use super::directory::{self, DirectoryEntry};
use super::frame::{self, FRAME_ALIGN, FrameKind, HEADER_BYTES, Header};

/// The position of a window of bytes in its file. Windows start at block boundaries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowPosition {
    /// The LSN of the window's first byte.
    pub(crate) lsn: Lsn,
    /// The bytes from there to the end of the file's valid range.
    pub(crate) left: u64,
    /// The checksum seed of this use of the file.
    pub(crate) seed: u32,
}

/// The result of one parsing step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// An intact write of this many bytes. Its frames are in [`ParseOutput::frames`].
    Write(usize),
    /// A block that does not start an intact write. Any surviving headers are in [`ParseOutput::remains`].
    Broken,
    /// The parser needs a window of at least this many bytes.
    More(usize),
}

/// A frame's header, and the range of its payload in the window.
pub(crate) type ParsedFrame = (Header, Range<usize>);

/// The output of a step, reused across steps.
#[derive(Default)]
pub(crate) struct ParseOutput {
    /// The frames of an intact write, without its directory.
    pub(crate) frames: Vec<ParsedFrame>,
    /// The payload of the write's directory is corrupt, but all its frames are intact.
    pub(crate) is_directory_corrupt: bool,
    /// The headers that survived in a corrupt block.
    pub(crate) remains: Vec<SurvivingHeader>,
}

/// A surviving frame header of a corrupt write.
#[derive(Debug)]
pub(crate) struct SurvivingHeader {
    /// The start of the corrupt write. Everything before it was durable when the write was issued.
    pub(crate) write_start: Lsn,
    /// The end of the corrupt write.
    pub(crate) write_end: Lsn,
    /// The write's directory, if this header belongs to it and its payload is intact.
    pub(crate) directory: Option<Vec<DirectoryEntry>>,
}

/// Parses the start of a window.
pub(crate) fn step(window: &[u8], place: WindowPosition, found: &mut ParseOutput) -> Step {
    found.frames.clear();
    found.remains.clear();
    match write(window, place, found) {
        Attempt::Whole(bytes) => Step::Write(bytes),
        Attempt::More(bytes) => Step::More(bytes),
        Attempt::No => block(window, place, found),
    }
}

enum Attempt {
    Whole(usize),
    More(usize),
    No,
}

/// Parses the write at the start of the window, if all its frames up to the directory are intact.
fn write(window: &[u8], place: WindowPosition, found: &mut ParseOutput) -> Attempt {
    if window.len() < HEADER_BYTES && (window.len() as u64) < place.left {
        return Attempt::More(HEADER_BYTES);
    }
    let Some(first) = frame::decode_header(window, place.lsn, place.seed) else { return Attempt::No };
    let bytes = first.group_end_ahead as usize;
    if first.durable_back != 0 || !bytes.is_multiple_of(BLOCK_BYTES) || bytes as u64 > place.left {
        return Attempt::No;
    }
    match window.get(..bytes) {
        None => Attempt::More(bytes),
        Some(write) => match frames(write, place, found) {
            Some(()) => Attempt::Whole(bytes),
            None => Attempt::No,
        },
    }
}

/// Parses the frames of a write up to its directory; `None` if one of them is corrupt.
fn frames(write: &[u8], place: WindowPosition, found: &mut ParseOutput) -> Option<()> {
    let end = place.lsn.plus(write.len() as u64);
    let mut at = 0;
    loop {
        let header = frame::decode_header(write.get(at..)?, place.lsn.plus(at as u64), place.seed)?;
        if (header.write_start(), header.write_end()) != (place.lsn, end) {
            return None;
        }
        let range = at + HEADER_BYTES..at + HEADER_BYTES + header.payload_len as usize;
        let payload = write.get(range.clone())?;
        let owned = header.matches_payload(payload, place.seed);
        if header.kind() == FrameKind::Directory {
            // Reaching the directory means that every frame before it is intact, even if the directory's own
            // payload is corrupt.
            found.is_directory_corrupt = !owned;
            let counted =
                directory::decode(payload).is_some_and(|(_, count)| count as usize == found.frames.len());
            return (counted || !owned).then_some(());
        }
        if !owned {
            return None;
        }
        found.frames.push((header, range));
        at += header.total_bytes();
    }
}

/// Searches the first block of the window for surviving headers, at every aligned position.
fn block(window: &[u8], place: WindowPosition, found: &mut ParseOutput) -> Step {
    found.frames.clear();
    // A header that starts in this block may end in the next.
    let wanted = place.left.min((BLOCK_BYTES + HEADER_BYTES) as u64) as usize;
    if window.len() < wanted {
        return Step::More(wanted);
    }
    for at in (0..BLOCK_BYTES.min(wanted)).step_by(FRAME_ALIGN) {
        let rest = &window[at..];
        let lsn = place.lsn.plus(at as u64);
        if !frame::may_begin(rest, lsn) {
            continue;
        }
        let Some(header) = frame::decode_header(rest, lsn, place.seed) else { continue };
        match remains(rest, &header, place.left - at as u64, place.seed) {
            Ok(remains) => found.remains.push(remains),
            Err(bytes) => return Step::More(at + bytes),
        }
    }
    Step::Broken
}

/// Extracts the information in a surviving header. The error is the number of bytes needed to read its
/// directory payload.
fn remains(bytes: &[u8], header: &Header, left: u64, seed: u32) -> Result<SurvivingHeader, usize> {
    let mut directory = None;
    if header.kind() == FrameKind::Directory {
        let end = HEADER_BYTES + header.payload_len as usize;
        if end as u64 <= left {
            let payload = bytes.get(HEADER_BYTES..end).ok_or(end)?;
            if header.matches_payload(payload, seed) {
                directory = directory::decode(payload).map(|(rows, _)| rows);
            }
        }
    }
    Ok(SurvivingHeader { write_start: header.write_start(), write_end: header.write_end(), directory })
}
