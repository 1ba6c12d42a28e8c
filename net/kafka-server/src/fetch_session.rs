//! Fetch sessions (KIP-227). A client lists its partitions once and afterwards only changes, and responses
//! omit unchanged partitions. A connection has at most one session, which migrates with it; on another
//! connection the client creates a new one. No I/O.

use bytes::Bytes;
use flumen_kafka::fetch::{FetchPartition, FetchRequest, FetchTopic};
use flumen_kafka::{CurrentLeader, TopicRef, codes};
use flumen_model::Offset;
use flumen_model::node::transactions::AbortedTransaction;
use std::collections::BTreeMap;

/// The memory per topic of a session, apart from its name and partitions. Most of it is one B-tree node.
const TOPIC_BYTES: usize = 8 * size_of::<(i32, SessionPartition)>();

/// One partition of a fetch response.
#[derive(Clone, Default)]
pub(crate) struct PartitionResponse {
    pub(crate) error: i16,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) records: Vec<Bytes>,
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// The current leader, if that is another broker.
    pub(crate) leader: Option<CurrentLeader>,
    /// The broker that the consumer should fetch from instead.
    pub(crate) read_replica: Option<i32>,
    /// Nothing has changed since the session's last response, so the partition is omitted.
    pub(crate) is_unchanged: bool,
}

impl PartitionResponse {
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    pub(crate) fn error(error: i16) -> PartitionResponse {
        PartitionResponse { error, ..PartitionResponse::default() }
    }
}

/// The partitions that a client fetches, and the state last sent for each.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    /// The version of the session's requests. Another version may identify topics differently.
    version: i16,
    /// The epoch expected in the next request.
    epoch: i32,
    /// By topic first, so that a name is stored and compared once, however many partitions it has.
    topics: BTreeMap<TopicRef, BTreeMap<i32, SessionPartition>>,
    /// The highest rank in the fetch order. New partitions, and those that returned records, go after it.
    last_rank: u64,
}

#[derive(Debug)]
struct SessionPartition {
    requested: FetchPartition,
    /// The high watermark and log start offset last sent to the client.
    sent: Option<(Offset, Offset)>,
    /// The rank in the fetch order. The partition that has waited longest is served first.
    rank: u64,
}

impl FetchSession {
    /// Creates a session from a full fetch request.
    pub(crate) fn begin(id: i32, version: i16, request: &FetchRequest) -> FetchSession {
        let mut session = FetchSession { id, version, epoch: 1, topics: BTreeMap::new(), last_rank: 0 };
        session.apply(request);
        session
    }

    pub(crate) fn id(&self) -> i32 {
        self.id
    }

    /// The approximate memory usage.
    pub(crate) fn bytes(&self) -> usize {
        let topics = self.topics.iter();
        topics
            .map(|(topic, parts)| {
                TOPIC_BYTES + name_bytes(topic) + parts.len() * size_of::<(i32, SessionPartition)>()
            })
            .sum()
    }

    /// Applies an incremental request. The error is a Kafka error code.
    pub(crate) fn advance(
        &mut self,
        id: i32,
        epoch: i32,
        version: i16,
        request: &FetchRequest,
    ) -> Result<(), i16> {
        if (id, version) != (self.id, self.version) {
            return Err(codes::FETCH_SESSION_ID_NOT_FOUND);
        }
        if epoch != self.epoch {
            return Err(codes::INVALID_FETCH_SESSION_EPOCH);
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.apply(request);
        Ok(())
    }

    fn apply(&mut self, request: &FetchRequest) {
        for requested in request.topics.iter().filter(|requested| !requested.partitions.is_empty()) {
            let parts = self.topics.entry(requested.topic.clone()).or_default();
            for part in &requested.partitions {
                let known = parts.entry(part.number).or_insert_with(|| {
                    self.last_rank += 1;
                    SessionPartition { requested: *part, sent: None, rank: self.last_rank }
                });
                known.requested = *part;
            }
        }
        for (topic, numbers) in &request.forgotten {
            let Some(parts) = self.topics.get_mut(topic) else { continue };
            for number in numbers {
                parts.remove(number);
            }
            if parts.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// All partitions of the session, and the rank of each.
    pub(crate) fn partitions_to_fetch(&self) -> (Vec<FetchTopic>, Vec<u64>) {
        let topics = self.topics.iter().map(|(topic, parts)| FetchTopic {
            topic: topic.clone(),
            partitions: parts.values().map(|part| part.requested).collect(),
        });
        (topics.collect(), self.topics.values().flat_map(BTreeMap::values).map(|part| part.rank).collect())
    }

    /// Records the results for `topics`, and marks those that are unchanged.
    pub(crate) fn record_response(&mut self, topics: &[FetchTopic], fetched: &mut [PartitionResponse]) {
        let mut found = fetched.iter_mut();
        let mut served = Vec::new();
        for requested in topics {
            let mut parts = self.topics.get_mut(&requested.topic);
            for (part, found) in requested.partitions.iter().zip(&mut found) {
                let Some(known) = parts.as_mut().and_then(|parts| parts.get_mut(&part.number)) else {
                    continue;
                };
                let now = (found.error == codes::NONE && found.read_replica.is_none())
                    .then_some((found.high_watermark, found.log_start));
                found.is_unchanged = found.records.is_empty() && now.is_some() && now == known.sent;
                known.sent = now;
                if !found.records.is_empty() {
                    served.push((known.rank, &requested.topic, part.number));
                }
            }
        }
        // Keep their relative order. Ordered by name, the first partitions would return to the front sooner
        // than the others.
        served.sort_unstable_by_key(|(rank, ..)| *rank);
        for (_, topic, number) in served {
            if let Some(known) = self.topics.get_mut(topic).and_then(|parts| parts.get_mut(&number)) {
                self.last_rank += 1;
                known.rank = self.last_rank;
            }
        }
    }
}

fn name_bytes(topic: &TopicRef) -> usize {
    match topic {
        TopicRef::Name(name) => name.len(),
        TopicRef::Id(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_kafka::fetch::SessionMode;

    const VERSION: i16 = 12;

    /// A request for the given partitions and offsets.
    fn request(wanted: &[(&str, i32, i64)], forgotten: &[(&str, i32)]) -> FetchRequest {
        let topic = |name: &str| TopicRef::Name(name.to_owned());
        let part = |number, offset| FetchPartition { number, leader_epoch: -1, offset, bytes_max: 1 };
        let topics = wanted.iter().map(|(name, number, offset)| FetchTopic {
            topic: topic(name),
            partitions: vec![part(*number, *offset)],
        });
        FetchRequest {
            rack: String::new(),
            isolation: Default::default(),
            wait_ms: 0,
            bytes_min: 0,
            bytes_max: 0,
            session: SessionMode::Create,
            topics: topics.collect(),
            forgotten: forgotten.iter().map(|(name, number)| (topic(name), vec![*number])).collect(),
        }
    }

    /// The partitions and offsets that the next fetch would read.
    fn wanted(session: &FetchSession) -> Vec<(String, i32, i64)> {
        let all = session.partitions_to_fetch().0.into_iter().flat_map(|requested| {
            let TopicRef::Name(name) = requested.topic else { panic!("by name") };
            requested.partitions.into_iter().map(move |part| (name.clone(), part.number, part.offset))
        });
        all.collect()
    }

    /// Records a result for every partition, and returns those that the response would list.
    fn sent(session: &mut FetchSession, response: impl Fn(i32) -> PartitionResponse) -> Vec<i32> {
        let (topics, _) = session.partitions_to_fetch();
        let numbers: Vec<i32> =
            topics.iter().flat_map(|requested| &requested.partitions).map(|part| part.number).collect();
        let mut fetched: Vec<PartitionResponse> = numbers.iter().map(|number| response(*number)).collect();
        session.record_response(&topics, &mut fetched);
        numbers
            .into_iter()
            .zip(fetched)
            .filter(|(_, part)| !part.is_unchanged)
            .map(|(number, _)| number)
            .collect()
    }

    fn at(high_watermark: u64) -> PartitionResponse {
        PartitionResponse { high_watermark: Offset(high_watermark), ..PartitionResponse::default() }
    }

    #[test]
    fn an_incremental_request_lists_only_changes() {
        let mut session =
            FetchSession::begin(9, VERSION, &request(&[("a", 0, 5), ("a", 1, 6), ("b", 0, 7)], &[]));
        let change = request(&[("a", 1, 60), ("c", 3, 8)], &[("a", 0), ("x", 0)]);
        session.advance(9, 1, VERSION, &change).unwrap();
        let expected = [("a", 1, 60), ("b", 0, 7), ("c", 3, 8)];
        assert_eq!(
            wanted(&session),
            expected.map(|(name, number, offset)| (name.to_owned(), number, offset))
        );
        assert_eq!(session.bytes(), FetchSession::begin(9, VERSION, &request(&expected, &[])).bytes());
    }

    #[test]
    fn a_long_topic_name_is_stored_once_for_all_its_partitions() {
        let name = "n".repeat(30_000);
        let wanted: Vec<_> = (0..100).map(|number| (name.as_str(), number, 0)).collect();
        assert!(FetchSession::begin(9, VERSION, &request(&wanted, &[])).bytes() < 2 * name.len());
    }

    #[test]
    fn a_request_with_the_wrong_id_or_epoch_is_rejected_and_changes_nothing() {
        let mut session = FetchSession::begin(9, VERSION, &request(&[("a", 0, 5)], &[]));
        let other = request(&[("a", 0, 6)], &[]);
        assert_eq!(session.advance(8, 1, VERSION, &other), Err(codes::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(session.advance(9, 1, VERSION + 1, &other), Err(codes::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(session.advance(9, 2, VERSION, &other), Err(codes::INVALID_FETCH_SESSION_EPOCH));
        assert_eq!(wanted(&session)[0].2, 5);
        session.epoch = i32::MAX;
        session.advance(9, i32::MAX, VERSION, &other).unwrap();
        assert_eq!(session.epoch, 1, "epochs 0 and -1 are reserved");
    }

    #[test]
    fn a_response_lists_only_changed_partitions() {
        let mut session = FetchSession::begin(9, VERSION, &request(&[("a", 0, 0), ("a", 1, 0)], &[]));
        assert_eq!(sent(&mut session, |_| at(5)), [0, 1], "the first response lists all");
        assert_eq!(sent(&mut session, |_| at(5)), [0; 0]);
        assert_eq!(sent(&mut session, |number| at(5 + number as u64)), [1]);
        let moved = |_| PartitionResponse { log_start: Offset(3), ..at(5) };
        assert_eq!(sent(&mut session, moved), [0, 1]);
        let fails = |_| PartitionResponse { error: 3, ..moved(0) };
        assert_eq!(
            [sent(&mut session, fails), sent(&mut session, fails)],
            [[0, 1]; 2],
            "an error is repeated"
        );
        assert_eq!(sent(&mut session, moved), [0, 1], "so is the recovery from it");
    }

    /// The partition numbers in fetch order.
    fn fetch_order(session: &FetchSession) -> Vec<i32> {
        let (topics, ranks) = session.partitions_to_fetch();
        let numbers = topics.iter().flat_map(|requested| &requested.partitions).map(|part| part.number);
        let mut fetch_order: Vec<_> = ranks.into_iter().zip(numbers).collect();
        fetch_order.sort_unstable();
        fetch_order.into_iter().map(|(_, number)| number).collect()
    }

    #[test]
    fn only_partitions_that_returned_records_move_to_the_back() {
        let parts = [("b", 2, 0), ("a", 0, 0), ("a", 1, 0), ("a", 3, 0)];
        let mut session = FetchSession::begin(9, VERSION, &request(&parts, &[]));
        assert_eq!(fetch_order(&session), [2, 0, 1, 3], "in request order");
        let records = |of: &'static [i32]| {
            move |number: i32| match of.contains(&number) {
                true => PartitionResponse { records: vec![Bytes::from_static(b"batch")], ..at(5) },
                false => at(5),
            }
        };
        sent(&mut session, |_| at(5));
        assert_eq!(sent(&mut session, records(&[0, 3])), [0, 3], "records always count as a change");
        assert_eq!(fetch_order(&session), [2, 1, 0, 3]);
        sent(&mut session, records(&[1]));
        assert_eq!(fetch_order(&session), [2, 0, 3, 1]);
        // A client that has buffered enough of a partition removes it, and adds it again later.
        session.advance(9, 1, VERSION, &request(&[], &[("b", 2)])).unwrap();
        session.advance(9, 2, VERSION, &request(&[("b", 2, 7), ("a", 0, 8)], &[])).unwrap();
        assert_eq!(fetch_order(&session), [0, 3, 1, 2]);
    }

    #[test]
    fn three_partitions_share_capacity_for_two_fairly() {
        let mut session =
            FetchSession::begin(9, VERSION, &request(&[("a", 0, 0), ("a", 1, 0), ("a", 2, 0)], &[]));
        for next in [[2, 0, 1], [1, 2, 0], [0, 1, 2]] {
            let served = fetch_order(&session)[..2].to_vec();
            sent(&mut session, |number| match served.contains(&number) {
                true => PartitionResponse { records: vec![Bytes::from_static(b"batch")], ..at(5) },
                false => at(5),
            });
            assert_eq!(fetch_order(&session), next);
        }
    }
}
