//! Fuzz targets, one per kind of untrusted input. Each accepts any bytes, and panics only if an invariant of
//! this crate is violated.

use crate::message::Message;
use bytes::{Bytes, BytesMut};

/// Messages as a peer sends them: two bytes give the length of the headers, and the payloads follow.
pub fn raft_message(data: &[u8]) {
    let Some((heads_bytes, data)) = data.split_first_chunk() else { return };
    let Some((mut heads, payloads)) = data.split_at_checked(u16::from_le_bytes(*heads_bytes).into()) else {
        return;
    };
    let mut payloads = Bytes::copy_from_slice(payloads);
    while !heads.is_empty() {
        let heads_before = heads;
        let payloads_before = payloads.len();
        let Ok(message) = Message::decode(&mut heads, &mut payloads) else { return };
        let mut again = BytesMut::new();
        message.encode(&mut again);
        assert_eq!(again, heads_before[..heads_before.len() - heads.len()], "the encoding is canonical");
        assert_eq!(
            message.payload_bytes(),
            payloads_before - payloads.len(),
            "each payload belongs to one entry"
        );
        // Read what a driver or a journal would read.
        message.entries().for_each(drop);
    }
}
