//! Fuzz targets, one per kind of untrusted input. Each accepts any bytes and panics only when an invariant of
//! this crate is violated.

use crate::frame::{self, FrameBuilder, Next};
use crate::greeting::{GREETING_BYTES, Greeting, Purpose};
use crate::roster::Identity;
use bytes::BytesMut;
use flumen_model::batch::BatchView;
use flumen_model::node::features::{FEATURES_KNOWN, Level};
use flumen_model::{NodeId, RaftGroupId, ShardId};
use flumen_replication::Message;
use uuid::Uuid;

const ME: Identity = Identity {
    cluster: Some(Uuid::from_u128(1)),
    node: Some(NodeId(1)),
    directory: Uuid::from_u128(2),
    shards: 2,
    batch_bytes_max: 1 << 20,
    features_needed: 0,
    features_known: FEATURES_KNOWN,
    accepts_loss: false,
};

/// One frame, as a fuzz seed.
pub fn frame_of(messages: &[(RaftGroupId, Message)]) -> Vec<u8> {
    let mut frame = FrameBuilder::new(Vec::new());
    messages.iter().for_each(|(raft_group, message)| frame.add(*raft_group, message));
    frame.finish().concat()
}

/// The greeting of a member, or of a node without a cluster, as a fuzz seed.
pub fn greeting_of(is_member: bool) -> Vec<u8> {
    let newborn = Identity { cluster: None, node: None, ..ME };
    let (me, purpose) =
        if is_member { (ME, Purpose::Link(ShardId(1))) } else { (newborn, Purpose::Introduction) };
    Greeting::new(&me, purpose, [7; 32]).bytes().to_vec()
}

/// The byte stream of a link: consecutive frames.
pub fn peer_frame(data: &[u8]) {
    let mut received = BytesMut::from(data);
    while let Ok(Next::Complete(frame)) = frame::next(&mut received) {
        if frame.heartbeat().is_some() {
            continue;
        }
        let read = frame.read(|_, message| {
            for batch in message.batches() {
                let view = BatchView::parse(batch).expect("batches were validated");
                assert_eq!(view.total_bytes(), batch.len(), "an entry is one batch");
            }
        });
        if read.is_err() {
            return;
        }
    }
}

/// The greeting of an unauthenticated peer.
pub fn peer_greeting(data: &[u8]) {
    let Ok(greeting) = Greeting::read(data) else { return };
    assert!(Greeting::may_begin(data) && greeting.bytes() == &data[..GREETING_BYTES]);
    let Ok(purpose) = greeting.purpose() else { return };
    let mine = Greeting::new(&ME, purpose, [0; 32]);
    // An older peer would accept this node, so only one side refuses.
    if !Level::OLDEST.is_in(greeting.identity().features_known) {
        assert!(mine.negotiate(&greeting).is_err(), "a peer before the oldest level is refused");
        return;
    }
    assert_eq!(
        mine.negotiate(&greeting).ok(),
        greeting.negotiate(&mine).ok(),
        "both sides negotiate the same result"
    );
}
