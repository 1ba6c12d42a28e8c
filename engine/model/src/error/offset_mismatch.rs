//! The refusal of a conditional append. Released programs construct [`Error`], so it cannot get a field for
//! the partition's end. The last words of the message carry it, and are part of the protocol.

use super::{Code, Error};
use crate::Offset;

const BEFORE_END: &str = "the partition ends at offset ";

impl Error {
    /// The refusal of an append at `expected`.
    pub fn offset_mismatch(expected: Offset, end: Offset) -> Error {
        Error::new(
            Code::OffsetMismatch,
            format!("nothing was appended at offset {expected}, because {BEFORE_END}{end}"),
        )
    }

    /// The offset at which the partition ended when it refused a conditional append. `None` for other errors.
    pub fn end_offset(&self) -> Option<Offset> {
        self.message.rsplit_once(BEFORE_END)?.1.parse().ok().map(Offset)
    }
}
