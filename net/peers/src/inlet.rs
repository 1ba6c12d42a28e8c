//! What another node says to a shard here: a connection that the door let in, on the core that owns the shard. Signs of life
//! and answers go back. Whoever asks for more than there is room for is not read for a while.

use crate::connection::{Connection, closed};
use crate::frame::{self, HEADER_BYTES, RECEIVE_BYTES};
use crate::links::Links;
use crate::listener::Handoff;
use bytes::Bytes;
use flumen_io::local::{LocalQueue, Notify};
use flumen_io::{IoBackend, Stream};
use flumen_model::Code;
use flumen_model::node::limits::{
    PEER_QUEUE_BYTES_MAX, PEER_REQUEST_BYTES, PEER_SIGN_MS, PEER_SIGNS_MISSED_MAX,
};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// What is being done for a caller, and what goes back.
struct Service {
    answers: LocalQueue<Vec<Bytes>>,
    /// Bytes of requests that are not answered yet.
    asked: Cell<usize>,
    /// Bytes of what has not left yet.
    unsent: Cell<usize>,
    less: Notify,
}

impl Service {
    fn send(&self, frame: Vec<Bytes>) {
        let bytes = bytes_of(&frame);
        if self.answers.try_push(frame).is_ok() {
            self.unsent.set(self.unsent.get() + bytes);
        }
    }

    fn is_full(&self) -> bool {
        self.asked.get() + self.unsent.get() > PEER_QUEUE_BYTES_MAX && !self.answers.is_closed()
    }

    fn end(&self) {
        self.answers.close();
        while self.answers.try_pop().is_some() {}
        self.less.notify_one();
    }
}

/// Somebody on another node who waits for an answer.
pub struct Asker {
    service: Rc<Service>,
    bytes: usize,
}

impl Asker {
    fn new(service: &Rc<Service>, request: &Bytes) -> Asker {
        let bytes = request.len() + PEER_REQUEST_BYTES;
        service.asked.set(service.asked.get() + bytes);
        Asker { service: service.clone(), bytes }
    }

    /// Sends the answer, unless he is gone.
    pub fn answer(self, rpc_frame: Vec<Bytes>) {
        self.service.send(frame::rpc_frame(rpc_frame));
    }
}

impl Drop for Asker {
    fn drop(&mut self) {
        self.service.asked.set(self.service.asked.get() - self.bytes);
        self.service.less.notify_one();
    }
}

/// Three tasks serve it: one reads, one writes, and one gives signs and notices silence.
pub(crate) fn open<B: IoBackend>(links: &Rc<Links<B>>, handoff: Handoff<B::Parts>) {
    let Handoff { parts, caller, unread, .. } = handoff;
    let connection = match links.backend.adopt(parts) {
        Ok(stream) => Connection::new(stream),
        Err(error) => return tracing::warn!(%error, "a peer's connection was lost between two cores"),
    };
    let service = Rc::new(Service {
        answers: LocalQueue::unbounded(),
        asked: Cell::new(0),
        unsent: Cell::new(0),
        less: Notify::new(),
    });

    let (of, at, back) = (links.clone(), connection.clone(), service.clone());
    drop(links.backend.spawn(async move {
        // A node that has lost its number, or its place, speaks no longer; nor does one that cannot follow.
        let may_speak = || {
            let roster = &of.roster;
            !of.is_closed() && roster.check_member(&caller).is_ok() && roster.keeps_up(caller.features_known)
        };
        keep(&of.backend, &at, &back, may_speak).await;
        at.end(closed("the other node is silent, or no member any more"));
        back.end();
    }));

    let (at, back) = (connection.clone(), service.clone());
    drop(links.backend.spawn(async move {
        while let Some(slices) = back.answers.pop().await {
            let bytes = bytes_of(&slices);
            if at.stream.write(slices).await.0.is_err() {
                break;
            }
            // A sign of life is a header alone.
            if bytes > HEADER_BYTES {
                // He takes answers: nobody is heard while they leave.
                at.note_activity();
            }
            back.unsent.set(back.unsent.get() - bytes);
            back.less.notify_one();
        }
        back.end();
    }));

    let (of, node) = (links.clone(), caller.node.unwrap_or_default());
    links.note_caller(node);
    drop(links.backend.spawn(async move {
        let take = |frame: frame::Received| {
            if of.is_closed() {
                return Err(closed("this node ends"));
            }
            match frame.into_rpc() {
                Ok(rpc_frame) => {
                    let asker = Asker::new(&service, &rpc_frame);
                    of.audience.asked(rpc_frame, asker)
                }
                Err(frame) => frame.read(|raft_group, message| of.audience.hear(raft_group, message)),
            }
        };
        let rest = async || {
            of.audience.heard_all();
            while service.is_full() {
                service.less.notified().await;
            }
        };
        let why = connection.read(unread, RECEIVE_BYTES, take, rest).await;
        if why.code != Code::Closed {
            tracing::warn!(node = node.0, error = %why, "a peer's connection ends: what came cannot be read");
        }
        of.forget_caller(node);
        connection.end(why);
        service.end();
    }));
}

async fn keep<B: IoBackend>(
    backend: &B,
    connection: &Connection<B::Stream>,
    service: &Service,
    may_speak: impl Fn() -> bool,
) {
    let mut missed = 0;
    while connection.ended().is_none() && may_speak() && missed < PEER_SIGNS_MISSED_MAX {
        missed += 1;
        // Nobody can be heard while this node is busy with what he asked before.
        let is_busy = service.is_full() && service.unsent.get() == 0;
        // A connection that is cut one way must look so at the other end: whoever hears nothing says nothing.
        if connection.take_activity() || is_busy {
            missed = 0;
            service.send(vec![frame::sign()]);
        }
        backend.sleep(Duration::from_millis(PEER_SIGN_MS)).await;
    }
}

fn bytes_of(slices: &[Bytes]) -> usize {
    slices.iter().map(Bytes::len).sum()
}
