//! The messages of `flumen tiering`, with [`crate::node::FEATURE_TIERING`].

use crate::message::message;

message! {
    /// An operation on tiered storage.
    struct TieringRequest {
        /// An `Operation` of `flumen_engine::tiering::api`.
        json: String,
    }

    /// Its result.
    struct TieringReply {
        /// The type that the operation names.
        json: String,
    }
}
