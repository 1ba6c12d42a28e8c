//! Reads a connection's requests and has them answered, one after the other. It never believes a length before the
//! bytes are there, and counts the memory of a large request before it takes it.

use crate::budget::Reservation;
use crate::connection::Connection;
use bytes::{Buf, Bytes, BytesMut};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::request::{Frame, LENGTH_BYTES, ParsedHeader, parse_header};
use flumen_kafka::{Api, Header};
use flumen_model::{Code, Result};
use std::rc::Rc;

/// The receive buffers of a busy connection have this size; larger requests are counted first.
const RECEIVE_BYTES: usize = 64 * 1024;
/// A large request is counted once this much of it has arrived: announcing one takes nothing from other clients.
const COUNTED_FROM_BYTES: usize = RECEIVE_BYTES / 2;
/// A read with less room than this is not worth its call.
const RECEIVE_BYTES_MIN: usize = 4 * 1024;
/// A request up to this size gets its whole room at once, a larger one a few times what has come.
const AT_ONCE_BYTES: usize = 2 * 1024 * 1024;
const GROWTH: usize = 4;

impl<B: IoBackend> Connection<B> {
    /// Reads on behind what was received elsewhere, until the peer ends, lies or is closed, or the connection leaves.
    pub(crate) async fn run_reader(self: Rc<Self>, received: BytesMut) {
        if let Err(error) = self.read_all(received).await {
            // Kafka has no word for this: it closes too. The log is where an operator finds out why.
            let (peer, software) = (self.stream.peer_addr(), self.software.borrow());
            match error.code {
                Code::Closed => {}
                code => {
                    tracing::info!(%peer, %software, %error, "a Kafka connection is closed");
                    self.note_ended(code);
                }
            }
        }
        if self.leaving.borrow().is_none() {
            self.close();
        }
        for session in self.share_sessions.take().into_all() {
            self.end_share_session(session).await;
        }
    }

    async fn read_all(self: &Rc<Self>, mut received: BytesMut) -> Result<()> {
        let mut share = None;
        // Most connections say little, and then large buffers cost more than what is read into them.
        let mut usual = RECEIVE_BYTES_MIN;
        while !self.is_closed() {
            match Frame::next(&received)? {
                Frame::Whole { bytes } => {
                    let mut frame = received.split_to(bytes);
                    frame.advance(LENGTH_BYTES);
                    self.wait_room().await;
                    self.receiving_since.set(None);
                    self.answering.set(true);
                    let handled = self.handle(frame, share.take()).await;
                    self.answering.set(false);
                    self.note_active();
                    handled?;
                    if let Some(core) = self.preferred_core() {
                        self.leave(core, received).await;
                        return Ok(());
                    }
                }
                Frame::Partial { bytes } => {
                    let budget = self.server.budgets().receive_budget(api_of(&received));
                    if bytes > RECEIVE_BYTES && received.len() >= COUNTED_FROM_BYTES && share.is_none() {
                        // A client that reads no responses must not hold the memory while it waits.
                        self.wait_room().await;
                        share = Some(budget.reserve(bytes).await);
                        self.receiving_since.set(Some(self.server.backend().now()));
                    }
                    reserve(
                        &mut received,
                        if share.is_some() { bytes } else { bytes.min(RECEIVE_BYTES) },
                        usual,
                    );
                    self.awaited
                        .replace(share.as_ref().map(|_| (self.server.backend().now(), budget.clone())));
                    let (read, buf) = self.stream.read(std::mem::take(&mut received)).await;
                    self.awaited.take();
                    received = buf;
                    match read {
                        Ok(Read::Bytes(bytes)) => {
                            let is_full = received.len() == received.capacity();
                            usual =
                                if is_full { RECEIVE_BYTES } else { usual.min(bytes).max(RECEIVE_BYTES_MIN) };
                            self.figures().received(bytes);
                            self.note_active();
                        }
                        _ => return Ok(()),
                    }
                }
            }
        }
        Ok(())
    }

    /// Answers one request. Appends are only handed in here; their memory is theirs until they are answered.
    async fn handle(self: &Rc<Self>, frame: BytesMut, share: Option<Reservation>) -> Result<()> {
        let (header, body_at) = match parse_header(&frame)? {
            ParsedHeader::Request { header, client, body_at } => {
                if *self.client.borrow() != client {
                    client.clone_into(&mut self.client.borrow_mut());
                }
                (header, body_at)
            }
            ParsedHeader::VersionsOnly { correlation } => {
                let slot = self.reserve_response();
                let header = Header { api: Api::ApiVersions, version: 0, correlation };
                self.respond(slot, vec![self.versions_unsupported(header)?]);
                return Ok(());
            }
        };
        let mut body = frame;
        body.advance(body_at);
        if header.api == Api::Produce {
            return self.produce(header, body, share).await;
        }
        // The members of a large group wait for each other, and the coordinator limits what it keeps of them.
        let _until_answered = share.filter(|_| header.api != Api::JoinGroup);
        let slot = self.reserve_response();
        let response: Vec<Bytes> = self.dispatch(header, body.freeze()).await?;
        self.respond(slot, response);
        self.close_if_isolated(header.api);
        Ok(())
    }
}

/// The API of the request that `received` begins with.
fn api_of(received: &[u8]) -> Option<Api> {
    let key = received.get(LENGTH_BYTES..)?.first_chunk()?;
    Api::of_key(i16::from_be_bytes(*key))
}

/// Makes room for the next read of a request of `bytes` bytes.
fn reserve(received: &mut BytesMut, bytes: usize, usual: usize) {
    let missing = bytes.saturating_sub(received.len());
    let earned = match bytes <= AT_ONCE_BYTES {
        true => missing,
        false => received.len().saturating_mul(GROWTH).max(RECEIVE_BYTES),
    };
    let wanted = missing.min(earned).max(RECEIVE_BYTES_MIN);
    if received.capacity() - received.len() < wanted {
        received.reserve(wanted.max(usual));
    }
}
