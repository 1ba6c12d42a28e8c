//! The traits of requests and replies, and the macro that declares messages. A message is a struct whose
//! fields are encoded in order, without padding. Fields are never added to an existing message; a new
//! protocol version adds a new message.

use crate::fields::Reader;
use crate::frame;
use crate::kind::FrameKind;
use bytes::{Bytes, BytesMut};
use flumen_model::Result;

/// A frame body.
pub trait Body: Sized {
    /// Appends the encoded body to `out`.
    fn put(&self, out: &mut BytesMut);

    /// Decodes a complete body. Batches share its memory; all other fields are small and copied.
    fn get(body: &Bytes) -> Result<Self>;
}

/// A request body.
pub trait Request: Body {
    /// The kind of its frame.
    const KIND: FrameKind;
    /// The body of its reply.
    type Reply: Body;
}

/// Appends a request frame to `out`. Fails with `LimitReached`, without writing, if it exceeds the frame
/// limit.
pub fn encode_request<R: Request>(correlation: u32, request: &R, out: &mut BytesMut) -> Result<()> {
    frame::write(R::KIND.number(), correlation, out, |out| request.put(out))
}

/// Implements the codec of a struct whose fields are encoded in order.
macro_rules! codec {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        // A message may have no fields.
        #[allow(unused_variables)]
        impl $crate::fields::Field for $name {
            const BYTES_MIN: usize = 0 $(+ <$type as $crate::fields::Field>::BYTES_MIN)*;

            fn put(&self, out: &mut bytes::BytesMut) {
                $($crate::fields::Field::put(&self.$field, out);)*
            }

            fn get(reader: &mut $crate::fields::Reader<'_>) -> flumen_model::Result<Self> {
                Ok($name { $($field: reader.read()?,)* })
            }
        }

        impl $crate::message::Body for $name {
            fn put(&self, out: &mut bytes::BytesMut) {
                $crate::fields::Field::put(self, out);
            }

            fn get(body: &bytes::Bytes) -> flumen_model::Result<Self> {
                let mut reader = $crate::fields::Reader::new(body);
                let message = reader.read()?;
                reader.finish()?;
                Ok(message)
            }
        }
    };
}
pub(crate) use codec;

/// Declares structs whose fields are encoded in order.
macro_rules! message {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        $crate::message::codec!($name { $($field: $type),* });
    )*};
}
pub(crate) use message;

/// An empty body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Empty;

impl Body for Empty {
    fn put(&self, _: &mut BytesMut) {}

    fn get(body: &Bytes) -> Result<Empty> {
        Reader::new(body).finish().map(|()| Empty)
    }
}
