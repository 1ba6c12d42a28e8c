//! The framing of the Kafka protocol for the connection layer: each request and response follows its length.
//! Small pieces of a response are copied into a shared buffer, while records stay slices of the log's
//! buffers. No I/O.

use bytes::Bytes;
use flumen_connection::{Frame, Framing, SendBuffer};
use flumen_io::Mono;
use flumen_kafka::request;
use flumen_model::Result;
use smallvec::SmallVec;

/// Larger pieces are not copied.
const COPIED_BYTES_MAX: usize = 1024;

/// An encoded response, without its length prefix.
pub(crate) struct Response {
    pub(crate) pieces: SmallVec<Bytes, 1>,
    /// For a successful Produce, when its batches became durable.
    pub(crate) durable_at: Option<Mono>,
}

/// Frames responses, and tracks Produce responses for the latency metric of their last stage.
#[derive(Debug, Default)]
pub(crate) struct KafkaFraming {
    /// The `durable_at` of the responses that wait for the writer.
    queued: Vec<Mono>,
    /// The `durable_at` of the responses in the write that is in progress.
    writing: Vec<Mono>,
}

impl KafkaFraming {
    /// Records that the writer has taken all queued responses.
    pub(crate) fn start_write(&mut self) {
        std::mem::swap(&mut self.queued, &mut self.writing);
    }

    /// Takes the `durable_at` of each response in the finished write.
    pub(crate) fn finish_write(&mut self) -> impl Iterator<Item = Mono> {
        self.writing.drain(..)
    }
}

impl Framing for KafkaFraming {
    type Header = ();
    type Pending = ();
    type Response = Response;

    #[inline]
    fn next_frame(received: &[u8]) -> Result<Frame<()>> {
        Ok(match request::Frame::next(received)? {
            request::Frame::Whole { bytes } => Frame::Complete { header: (), bytes },
            request::Frame::Partial { bytes } => {
                Frame::Partial { missing: bytes.saturating_sub(received.len()) }
            }
        })
    }

    fn response_bytes(response: &Response) -> usize {
        response.pieces.iter().map(Bytes::len).sum()
    }

    fn encode(&mut self, response: Response, out: &mut SendBuffer) {
        self.queued.extend(response.durable_at);
        let length = u32::try_from(Self::response_bytes(&response)).expect("a response is far below 4 GiB");
        out.length_prefix(length.to_be_bytes());
        for piece in response.pieces {
            match piece.len() <= COPIED_BYTES_MAX {
                true => out.copy(&piece),
                false => out.slice(piece),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Queue = flumen_connection::ResponseQueue<KafkaFraming>;

    fn response(pieces: &[&'static str]) -> Response {
        Response { pieces: pieces.iter().map(|piece| Bytes::from(*piece)).collect(), durable_at: None }
    }

    fn sent(queue: &mut Queue) -> Vec<u8> {
        queue.out.take().unwrap_or_default().concat()
    }

    #[test]
    fn responses_are_sent_in_request_order_each_after_its_length() {
        let mut queue = Queue::default();
        let slots = [(); 3].map(|()| queue.reserve(()));
        queue.complete(slots[1], response(&["b"]));
        assert!(sent(&mut queue).is_empty(), "the first request is still pending");
        queue.complete(slots[0], response(&["a"]));
        assert_eq!(sent(&mut queue), b"\0\0\0\x01a\0\0\0\x01b");
        queue.complete(slots[2], response(&["c", "d"]));
        assert_eq!(sent(&mut queue), b"\0\0\0\x02cd");
        assert_eq!((queue.reserved(), queue.held_bytes()), (0, 0));
    }

    #[test]
    fn records_are_never_copied() {
        let mut queue = Queue::default();
        let records = Bytes::from(vec![7; COPIED_BYTES_MAX + 1]);
        let slot = queue.reserve(());
        queue.complete(
            slot,
            Response { pieces: vec![Bytes::from("head"), records.clone()].into(), durable_at: None },
        );
        assert_eq!(queue.out.take().unwrap()[1].as_ptr(), records.as_ptr());
    }
}
