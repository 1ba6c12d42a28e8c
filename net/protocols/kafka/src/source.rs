//! The client's side of the requests that a mirror sends to its source. None of them changes the source.
//! Responses are untrusted, so they are decoded here and not by the `kafka-protocol` crate, within the memory
//! budget of a request.

mod cluster;
mod groups;
mod login;
mod records;

pub use cluster::*;
pub use groups::*;
pub use login::*;
pub use records::*;

use crate::Api;
use crate::reader::{Reader, malformed};
use crate::writer::Writer;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Result};

const CLIENT_ID: &str = "flumen-mirror";

/// A request with the codec of its response.
pub trait SourceRequest {
    /// Its API.
    const API: Api;
    /// The implemented versions, the preferred one first. Kafka 2.1 has the last.
    const VERSIONS: &'static [i16];
    /// The decoded response.
    type Response;

    /// Writes the body, without its final tagged fields.
    fn put(&self, out: &mut Encoder, version: i16);

    /// Reads the body of the response, as far as a mirror needs it.
    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response>;
}

/// Encodes a request, including the length prefix.
pub fn encode<R: SourceRequest>(request: &R, version: i16, correlation: i32) -> Bytes {
    let mut out = Encoder(Writer { out: BytesMut::zeroed(4), flexible: false });
    out.i16(R::API.row().key).i16(version).i32(correlation).text(CLIENT_ID);
    out.0.flexible = R::API.is_flexible(version);
    out.0.no_tags();
    request.put(&mut out, version);
    out.0.no_tags();
    let mut frame = out.0.out;
    let length = frame.len() as u32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame.freeze()
}

/// Decodes a response without its length prefix.
///
/// # Errors
/// [`Code::Corrupt`] if it is malformed, or belongs to another request.
pub fn decode<R: SourceRequest>(frame: &[u8], version: i16, correlation: i32) -> Result<R::Response> {
    let mut from = Decoder(Reader::new(frame, R::API.is_flexible(version)));
    let mut read = || match from.0.i32()? == correlation {
        true => from.0.skip_tags().and_then(|()| R::read(&mut from, version)),
        false => Err(malformed("it has the wrong correlation id")),
    };
    read().map_err(|error| {
        let cause = error.message.split(';').next().unwrap_or_default().replace("the request", "it");
        Error::new(Code::Corrupt, format!("the {} response is malformed: {cause}", R::API.row().name))
    })
}

/// The name and number of a Kafka error code.
pub fn error_name(code: i16) -> String {
    kafka_protocol::ResponseError::try_from_code(code)
        .map_or_else(String::new, |error| format!("{error} ({code})"))
}

/// A request that is being encoded.
pub struct Encoder(Writer);

macro_rules! numbers {
    ($($type:ident)*) => {$(
        fn $type(&mut self, value: $type) -> &mut Self {
            self.0.out.put_slice(&value.to_be_bytes());
            self
        }
    )*};
}

impl Encoder {
    numbers!(i8 i16 i32 i64 u128);

    fn text<'a>(&mut self, text: impl Into<Option<&'a str>>) -> &mut Self {
        self.0.text(text.into());
        self
    }

    fn null_list(&mut self) -> &mut Self {
        if self.0.flexible { self.i8(0) } else { self.i32(-1) }
    }

    fn list<T>(&mut self, items: &[T], put: impl for<'a> Fn(&'a mut Self, &T) -> &'a mut Self) -> &mut Self {
        self.0.length(items.len());
        for item in items {
            put(self, item).0.no_tags();
        }
        self
    }
}

/// A response that is being decoded.
pub struct Decoder<'a>(Reader<'a>);

impl Decoder<'_> {
    fn skip(&mut self, bytes: usize) -> Result<&mut Self> {
        self.0.take(bytes)?;
        Ok(self)
    }

    fn skip_throttle_time(&mut self) -> Result<&mut Self> {
        self.skip(4)
    }

    fn skip_text(&mut self) -> Result<&mut Self> {
        self.0.text()?;
        Ok(self)
    }

    /// Skips a list of broker ids, and returns its length.
    fn count_brokers(&mut self) -> Result<usize> {
        let count = self.0.count_of(4, 0)?.unwrap_or(0);
        self.skip(4 * count).map(|_| count)
    }

    /// Null is empty.
    fn text(&mut self) -> Result<String> {
        Ok(self.0.text()?.unwrap_or_default().to_owned())
    }

    /// A list of structures. Null is empty.
    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = self.0.count_of(1, size_of::<T>())?.unwrap_or(0);
        (0..count).map(|_| read(self).and_then(|item| self.0.skip_tags().map(|()| item))).collect()
    }
}
