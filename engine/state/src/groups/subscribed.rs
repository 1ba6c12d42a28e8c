//! The topic list at the start of a classic consumer's metadata, which is the same in all versions of Kafka's
//! `ConsumerProtocolSubscription.json`. It is parsed as untrusted input, without allocation.

/// Whether a consumer's metadata lists the topic. Malformed metadata counts as subscribed to every topic.
pub(super) fn subscribes(metadata: &[u8], topic: &str) -> bool {
    names(metadata, topic.as_bytes()).unwrap_or(true)
}

/// `i16` version, `i32` count, then `i16` length and name each, big-endian.
fn names(metadata: &[u8], topic: &[u8]) -> Option<bool> {
    let (_, rest) = metadata.split_first_chunk::<2>()?;
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    for _ in 0..i32::from_be_bytes(*count) {
        let (len, behind) = rest.split_first_chunk::<2>()?;
        let len = usize::try_from(i16::from_be_bytes(*len)).ok()?;
        let (name, behind) = behind.split_at_checked(len)?;
        if name == topic {
            return Some(true);
        }
        rest = behind;
    }
    Some(false)
}
