//! A large snapshot that is serialized incrementally, so that it is never in memory as a whole.

use bytes::Bytes;

/// A point-in-time snapshot of a state machine, serialized on demand.
pub struct Pieces {
    /// The total size of all pieces.
    pub bytes: usize,
    /// The pieces in order. Each is small.
    pub pieces: Box<dyn Iterator<Item = Bytes>>,
}
