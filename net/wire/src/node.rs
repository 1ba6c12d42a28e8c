//! The table of frame kinds that the node dispatches on, and the feature bits that it supports. Both grow
//! with each release, so the client crate does not re-export this module, and its compatibility guarantee
//! does not cover it.

use crate::kind::{REPLY_BIT, kinds};
use crate::message::message;
use crate::*;
use bytes::{Bytes, BytesMut};
use flumen_model::{Error, Offset, Result};

/// The feature bit with which a client accepts [`Skip`] frames.
pub const FEATURE_SKIP: u64 = 1;
/// All feature bits of this release.
pub const FEATURES: u64 = FEATURE_SKIP;

kinds! {
    requests {}
    pushes {
        /// A gap in a subscription, only with [`FEATURE_SKIP`]; the correlation is its handle.
        Skip = 0x4004, since 1;
    }
}

/// A request of any kind in this table.
pub trait Request: Body {
    /// The kind of its frame.
    const KIND: FrameKind;
    /// The body of its response.
    type Reply: Body;
}

/// As [`crate::encode_reply`], for any kind in this table.
pub fn encode_reply<R: Request>(correlation: u32, reply: &R::Reply, out: &mut BytesMut) {
    reply::write_reply(R::KIND.reply_number(), correlation, reply, out);
}

/// As [`crate::encode_refusal`], for any kind in this table.
pub fn encode_refusal(
    kind: FrameKind,
    correlation: u32,
    error: &Error,
    leader: Option<&Leader>,
    out: &mut BytesMut,
) {
    reply::write_error(kind.reply_number(), correlation, error, leader, out);
}

/// As [`crate::decode_reply`], for any kind in this table.
pub fn decode_reply<R: Request>(body: &Bytes) -> Result<R::Reply> {
    reply::read_reply(body)
}

message! {
    /// A gap in a subscription that no batch follows yet.
    struct Skip {
        /// Where the subscription continues. The records from its position up to here no longer exist.
        offset: Offset,
    }
}

/// Appends a [`Skip`] frame to `out`.
pub fn encode_skip(handle: u32, offset: Offset, out: &mut BytesMut) {
    frame::write(FrameKind::Skip.number(), handle, out, |out| Skip { offset }.put(out))
        .expect("an offset fits a frame");
}
