//! The messages of `flumen mirror`, with [`crate::node::FEATURE_MIRRORS`].

use crate::message::message;

message! {
    /// An operation on mirrors.
    struct MirrorRequest {
        /// An `Operation` of `flumen-mirror`.
        json: String,
    }

    /// Its result.
    struct MirrorReply {
        /// A `Response` of `flumen-mirror`.
        json: String,
    }
}
