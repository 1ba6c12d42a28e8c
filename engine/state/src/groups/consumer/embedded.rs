//! The messages that classic consumers embed in JoinGroup and SyncGroup: Kafka's
//! `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`. They are big-endian, and are parsed as
//! untrusted input.

use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::PartitionNumber;

/// Partitions by topic name.
pub(super) type NamedPartitions = Vec<(Box<str>, Vec<PartitionNumber>)>;

/// Kafka's `ConsumerProtocolSubscription`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EmbeddedSubscription {
    pub(super) topics: Vec<Box<str>>,
    /// Data for the client's assignor.
    pub(super) user_data: Bytes,
    /// The owned partitions. Empty in version 0, whose members revoke everything before they rejoin.
    pub(super) owned: NamedPartitions,
}

/// Kafka's `ConsumerProtocolAssignment`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EmbeddedAssignment {
    pub(super) partitions: NamedPartitions,
    /// Data from the client's assignor.
    pub(super) user_data: Bytes,
}

/// The first version that has owned partitions.
const WITH_OWNED: i16 = 1;

impl EmbeddedSubscription {
    /// Decodes a subscription; `None` if it is malformed.
    pub(super) fn read(bytes: &[u8]) -> Option<EmbeddedSubscription> {
        let mut reader = Reader(bytes);
        let version = reader.i16()?;
        let count = reader.i32()?;
        let topics = (0..count).map(|_| reader.text()).collect::<Option<_>>()?;
        let user_data = reader.blob()?;
        let owned = if version >= WITH_OWNED { reader.named()? } else { NamedPartitions::new() };
        Some(EmbeddedSubscription { topics, user_data, owned })
    }

    /// Encodes version 0, which all clients can read.
    pub(super) fn write<'a>(topics: impl ExactSizeIterator<Item = &'a Box<str>>, user_data: &[u8]) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(0);
        out.put_i32(topics.len() as i32);
        topics.for_each(|topic| put_text(&mut out, topic));
        put_blob(&mut out, user_data);
        out.freeze()
    }
}

/// The partitions in a classic consumer's assignment; none if it is malformed.
pub fn assigned_partitions(assignment: &[u8]) -> NamedPartitions {
    EmbeddedAssignment::read(assignment).unwrap_or_default().partitions
}

impl EmbeddedAssignment {
    /// Decodes an assignment; `None` if it is malformed. Empty input is an empty assignment.
    pub(super) fn read(bytes: &[u8]) -> Option<EmbeddedAssignment> {
        if bytes.is_empty() {
            return Some(EmbeddedAssignment::default());
        }
        let mut reader = Reader(bytes);
        reader.i16()?;
        Some(EmbeddedAssignment { partitions: reader.named()?, user_data: reader.blob()? })
    }

    /// Encodes version 0, which all clients can read.
    pub(super) fn write(partitions: &NamedPartitions, user_data: &[u8]) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(0);
        out.put_i32(partitions.len() as i32);
        for (topic, numbers) in partitions {
            put_text(&mut out, topic);
            out.put_i32(numbers.len() as i32);
            numbers.iter().for_each(|number| out.put_u32(number.0));
        }
        put_blob(&mut out, user_data);
        out.freeze()
    }
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

/// Writes empty bytes as null, as most clients do.
fn put_blob(out: &mut BytesMut, bytes: &[u8]) {
    out.put_i32(if bytes.is_empty() { -1 } else { bytes.len() as i32 });
    out.put_slice(bytes);
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*taken)
    }

    fn i16(&mut self) -> Option<i16> {
        self.take().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.take().map(i32::from_be_bytes)
    }

    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    fn text(&mut self) -> Option<Box<str>> {
        let len = usize::try_from(self.i16()?).ok()?;
        std::str::from_utf8(self.bytes(len)?).ok().map(Into::into)
    }

    /// Reads null as empty bytes.
    fn blob(&mut self) -> Option<Bytes> {
        let len = self.i32()?;
        self.bytes(usize::try_from(len.max(0)).ok()?).map(Bytes::copy_from_slice)
    }

    fn named(&mut self) -> Option<NamedPartitions> {
        let count = self.i32()?;
        let mut named = NamedPartitions::new();
        for _ in 0..count {
            let topic = self.text()?;
            let numbers = self.i32()?;
            let numbers = (0..numbers).map(|_| self.take().map(u32::from_be_bytes).map(PartitionNumber));
            named.push((topic, numbers.collect::<Option<_>>()?));
        }
        Some(named)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_subscriptions_are_decoded_and_truncated_ones_rejected() {
        // Version 3 of a cooperative consumer: topics, null, owned, a generation, a rack.
        let mut subscription =
            b"\0\x03\0\0\0\x02\0\x01b\0\x01a\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\0\0\0\0\x05"
                .to_vec();
        let read = EmbeddedSubscription::read(&subscription).expect("a valid subscription");
        assert_eq!(read.topics, ["b".into(), "a".into()]);
        assert_eq!(read.owned, [("a".into(), vec![PartitionNumber(0), PartitionNumber(5)])]);
        (0..subscription.len())
            .for_each(|cut| assert_eq!(EmbeddedSubscription::read(&subscription[..cut]), None, "{cut}"));
        subscription.extend(b"\0\0\0\x07\xff\xff");
        assert_eq!(
            EmbeddedSubscription::read(&subscription),
            Some(read),
            "fields of newer versions are ignored"
        );
        assert_eq!(EmbeddedSubscription::read(b"\0\0\x7f\xff\xff\xff"), None, "lengths are not trusted");
    }

    #[test]
    fn encoding_round_trips() {
        let named: NamedPartitions = vec![("orders".into(), vec![PartitionNumber(3)]), ("x".into(), vec![])];
        let assignment = EmbeddedAssignment::read(&EmbeddedAssignment::write(&named, b"more"))
            .expect("a valid assignment");
        assert_eq!((assignment.partitions, &assignment.user_data[..]), (named, &b"more"[..]));
        let subscription =
            EmbeddedSubscription::read(&EmbeddedSubscription::write(["a".into(), "b".into()].iter(), &[]))
                .expect("a valid subscription");
        assert_eq!(
            subscription,
            EmbeddedSubscription { topics: vec!["a".into(), "b".into()], ..EmbeddedSubscription::default() }
        );
        assert_eq!(EmbeddedAssignment::read(&[]), Some(EmbeddedAssignment::default()));
    }
}
