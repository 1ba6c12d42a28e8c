//! Response arrays that are encoded element by element. A decoded element takes many times its encoded size,
//! and a request may cause millions of them, so a handler keeps only their bytes.

use crate::Header;
use crate::request::{put_header, unencodable};
use crate::writer::Writer;
use bytes::{Bytes, BytesMut};
use flumen_model::{Error, Result};
use kafka_protocol::protocol::Encodable;
use std::marker::PhantomData;

/// The bytes are kept in pieces of about this size, so that no large buffer is ever reallocated.
const PIECE_BYTES: usize = 64 * 1024;

/// An array of `T` in the response to one request.
#[derive(Debug)]
pub struct EncodedList<T> {
    header: Header,
    count: usize,
    pieces: Vec<Bytes>,
    open: BytesMut,
    /// The first encoding failure.
    error: Option<Error>,
    element: PhantomData<T>,
}

impl<T: Encodable + Default> EncodedList<T> {
    /// An empty array.
    pub fn new(header: Header) -> EncodedList<T> {
        EncodedList {
            header,
            count: 0,
            pieces: Vec::new(),
            open: BytesMut::new(),
            error: None,
            element: PhantomData,
        }
    }

    /// The number of elements.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Appends an element, and returns its encoded size.
    pub fn push(&mut self, element: &T) -> usize {
        let before = self.open.len();
        self.encode(element);
        let bytes = self.open.len() - before;
        self.end_element();
        bytes
    }

    /// Appends an element that contains an array. `wrap` builds the element around a given array.
    pub fn push_nested<U: Encodable + Default>(&mut self, inner: EncodedList<U>, wrap: impl Fn(Vec<U>) -> T) {
        self.splice(inner, wrap);
        self.end_element();
    }

    /// Returns the whole response without its length prefix. `wrap` builds the response around a given array.
    ///
    /// # Errors
    /// As [`encode_reply`](crate::encode_reply).
    pub fn finish<M: Encodable + Default>(self, wrap: impl Fn(Vec<T>) -> M) -> Result<Vec<Bytes>> {
        let mut response = EncodedList::<M>::new(self.header);
        put_header(self.header, &mut response.open);
        response.splice(self, wrap);
        response.pieces.push(response.open.freeze());
        response.error.map_or(Ok(response.pieces), Err)
    }

    fn encode(&mut self, element: &T) {
        if let Err(error) = element.encode(&mut self.open, self.header.version) {
            self.error.get_or_insert_with(|| unencodable(self.header, error));
        }
    }

    fn end_element(&mut self) {
        self.count += 1;
        if self.open.len() >= PIECE_BYTES {
            self.seal();
        }
    }

    fn seal(&mut self) {
        self.pieces.push(Bytes::copy_from_slice(&self.open));
        self.open.clear();
    }

    fn splice<U: Encodable + Default>(&mut self, inner: EncodedList<U>, wrap: impl Fn(Vec<U>) -> T) {
        // With no element and with one, the encodings first differ in the last byte of the array's length.
        let [empty, one] = [Vec::new(), vec![U::default()]].map(|elements| {
            let start = self.open.len();
            self.encode(&wrap(elements));
            let encoded = self.open[start..].to_vec();
            self.open.truncate(start);
            encoded
        });
        self.error = self.error.take().or(inner.error);
        if self.error.is_some() {
            return;
        }
        let length_end = 1 + empty.iter().zip(&one).take_while(|(empty, one)| empty == one).count();
        let flexible = self.header.api.is_flexible(self.header.version);
        self.open.extend_from_slice(&empty[..length_end - if flexible { 1 } else { 4 }]);
        let mut writer = Writer { out: std::mem::take(&mut self.open), flexible };
        writer.length(inner.count);
        self.open = writer.out;
        if !inner.pieces.is_empty() {
            self.seal();
            self.pieces.extend(inner.pieces);
        }
        self.open.extend_from_slice(&inner.open);
        self.open.extend_from_slice(&empty[length_end..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
    use crate::messages::{OffsetFetchResponse, TopicName};
    use crate::{Api, StrBytes, encode_reply};

    #[test]
    fn nested_lists_of_any_length_have_the_bytes_of_the_whole_message() {
        let topic = |partitions| {
            let name = TopicName(StrBytes::from_static_str("orders"));
            OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions)
        };
        let response = |topics| OffsetFetchResponse::default().with_topics(topics).with_error_code(7);
        // Without and with compact lengths.
        for version in [5, 7] {
            let header = Header { api: Api::OffsetFetch, version, correlation: 9 };
            let mut list = EncodedList::new(header);
            let mut whole = Vec::new();
            for count in [0, 1, 127, 10_000, 2] {
                let partitions: Vec<_> = (0..count)
                    .map(|number| OffsetFetchResponsePartition::default().with_partition_index(number))
                    .collect();
                let mut inner = EncodedList::new(header);
                partitions.iter().for_each(|partition| _ = inner.push(partition));
                list.push_nested(inner, topic);
                whole.push(topic(partitions));
            }
            assert_eq!(
                list.finish(response).unwrap().concat(),
                encode_reply(header, &response(whole)).unwrap()
            );
        }
    }
}
