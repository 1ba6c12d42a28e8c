//! Fetch sessions (KIP-227). A client lists its partitions once and afterwards only changes, and responses
//! omit unchanged partitions. A connection has at most one session, which migrates with it; on another
//! connection the client creates a new one. A client without sessions gets one without an id, which finds the
//! changes between its full requests. No I/O.

use bytes::Bytes;
use flumen_kafka::fetch::{FetchPartition, FetchRequest, heads_bytes};
use flumen_kafka::{CurrentLeader, TopicRef, codes};
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Offset, RaftGroupId};
use slab::Slab;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory per topic of a session, apart from its name and partitions. Most of it is one B-tree node.
const TOPIC_BYTES: usize = 320;
/// The memory per partition, with its entries in the index and the lists.
const PARTITION_BYTES: usize = size_of::<SessionPartition>() + 40;

/// One partition of a fetch response.
#[derive(Clone, Default)]
pub(crate) struct PartitionResponse {
    /// The partition in its session.
    pub(crate) key: usize,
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

    pub(crate) fn error(key: usize, error: i16) -> PartitionResponse {
        PartitionResponse { key, error, ..PartitionResponse::default() }
    }
}

/// The partitions that a client fetches, and the state last sent for each. A partition is named by its key.
#[derive(Debug, Default)]
pub(crate) struct FetchSession {
    /// 0 if the client does not know of the session.
    id: i32,
    /// The version of the session's requests. Another version may identify topics differently.
    version: i16,
    /// The epoch expected in the next request.
    epoch: i32,
    /// By topic first, so that a name is stored and compared once, however many partitions it has.
    topics: BTreeMap<Arc<TopicRef>, SessionTopic>,
    name_bytes: usize,
    partitions: Slab<SessionPartition>,
    /// The most partitions that it has had. Their memory stays allocated.
    partitions_max: usize,
    /// The partitions of the last full request, in its order.
    listed: Vec<usize>,
    /// The partitions that are new or changed, or have failed.
    changed: Vec<usize>,
    /// The routes of the partitions that have left.
    abandoned: Vec<RaftGroupId>,
    /// The highest rank in the fetch order. New partitions, and those that returned records, go after it.
    last_rank: u64,
}

#[derive(Debug)]
struct SessionTopic {
    /// A copy of the topic's key in the map, which saves a second lookup for each request.
    name: Arc<TopicRef>,
    /// The key of each partition, by its number.
    keys: BTreeMap<i32, usize>,
}

#[derive(Debug)]
pub(crate) struct SessionPartition {
    pub(crate) topic: Arc<TopicRef>,
    pub(crate) requested: FetchPartition,
    /// The Raft group that is fetched for it, unless it was refused.
    pub(crate) route: Option<RaftGroupId>,
    /// The high watermark, last stable offset and log start offset last sent to the client.
    pub(crate) sent: Option<[Offset; 3]>,
    /// The rank in the fetch order. The partition that has waited longest is served first.
    pub(crate) rank: u64,
}

impl FetchSession {
    pub(crate) fn id(&self) -> i32 {
        self.id
    }

    /// Gives the session an id for incremental requests, or with 0 takes it away.
    pub(crate) fn set_id(&mut self, id: i32) {
        self.id = id;
        self.epoch = 1;
    }

    /// The approximate memory usage.
    pub(crate) fn bytes(&self) -> usize {
        self.topics.len() * TOPIC_BYTES + self.name_bytes + self.partitions_max * PARTITION_BYTES
    }

    /// An upper bound on the size of a response for all partitions, without records.
    pub(crate) fn heads_bytes(&self) -> usize {
        heads_bytes(self.topics.len(), self.name_bytes, self.partitions.len())
    }

    /// The sum of the partitions' size limits.
    pub(crate) fn requested_bytes(&self) -> usize {
        self.partitions.iter().map(|(_, one)| usize::try_from(one.requested.bytes_max).unwrap_or(0)).sum()
    }

    #[inline]
    pub(crate) fn partition(&self, key: usize) -> &SessionPartition {
        &self.partitions[key]
    }

    pub(crate) fn listed(&self) -> &[usize] {
        &self.listed
    }

    /// Applies a full request. Of a partition that it names more than once, the last entry counts, as in
    /// Kafka.
    pub(crate) fn replace(&mut self, version: i16, request: &FetchRequest) {
        let before = self.last_rank;
        self.version = version;
        self.listed.clear();
        self.add(request, true);
        let mut ranks = before + 1..;
        self.listed.retain(|key| ranks.next() == Some(self.partitions[*key].rank));
        self.listed.shrink_to(2 * self.partitions_max + 4);
        if self.listed.len() < self.partitions.len() {
            let unlisted = self.partitions.iter().filter(|(_, one)| one.rank <= before);
            for (topic, number) in
                Vec::from_iter(unlisted.map(|(_, one)| (one.topic.clone(), one.requested.number)))
            {
                self.forget(&topic, &[number]);
            }
        }
    }

    /// Applies an incremental request. The error is a Kafka error code.
    pub(crate) fn advance(
        &mut self,
        id: i32,
        epoch: i32,
        version: i16,
        request: &FetchRequest,
    ) -> Result<(), i16> {
        if id == 0 || (id, version) != (self.id, self.version) {
            return Err(codes::FETCH_SESSION_ID_NOT_FOUND);
        }
        if epoch != self.epoch {
            return Err(codes::INVALID_FETCH_SESSION_EPOCH);
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.add(request, false);
        request.forgotten.iter().for_each(|(topic, numbers)| self.forget(topic, numbers));
        Ok(())
    }

    fn add(&mut self, request: &FetchRequest, is_full: bool) {
        for named in request.topics.iter().filter(|named| !named.partitions.is_empty()) {
            let SessionTopic { name: topic, keys } = match self.topics.get_mut(&named.topic) {
                Some(known) => known,
                None => {
                    self.name_bytes += name_bytes(&named.topic);
                    let name = Arc::new(named.topic.clone());
                    self.topics.entry(name.clone()).or_insert(SessionTopic { name, keys: BTreeMap::new() })
                }
            };
            for &requested in &named.partitions {
                self.last_rank += 1;
                let rank = self.last_rank;
                let new =
                    || SessionPartition { topic: topic.clone(), requested, route: None, sent: None, rank };
                let key = *keys.entry(requested.number).or_insert_with(|| self.partitions.insert(new()));
                let known = &mut self.partitions[key];
                if std::mem::replace(&mut known.requested, requested) != requested || known.rank == rank {
                    self.changed.push(key);
                }
                if is_full {
                    known.rank = rank;
                    self.listed.push(key);
                }
            }
        }
        self.partitions_max = self.partitions_max.max(self.partitions.len());
        if self.changed.len() > 1 {
            self.changed.sort_unstable();
            self.changed.dedup();
            self.changed.shrink_to(2 * self.partitions_max + 4);
        }
    }

    fn forget(&mut self, topic: &TopicRef, numbers: &[i32]) {
        let Some(SessionTopic { keys, .. }) = self.topics.get_mut(topic) else { return };
        let removed = numbers.iter().filter_map(|number| keys.remove(number));
        self.abandoned.extend(removed.filter_map(|key| self.partitions.remove(key).route));
        if keys.is_empty() {
            self.name_bytes -= name_bytes(topic);
            self.topics.remove(topic);
        }
    }

    /// Takes the routes that no partition has any more.
    pub(crate) fn take_abandoned(&mut self) -> impl Iterator<Item = RaftGroupId> {
        self.abandoned.drain(..)
    }

    /// Visits the partitions that have changed since the last call, or all.
    pub(crate) fn take_changed(&mut self, all: bool, mut visit: impl FnMut(usize, &mut SessionPartition)) {
        if all {
            self.changed.clear();
            self.changed.extend(self.topics.values().flat_map(|topic| topic.keys.values()));
        }
        for key in self.changed.drain(..) {
            self.partitions.get_mut(key).into_iter().for_each(|partition| visit(key, partition));
        }
    }

    /// Records results that are in fetch order, and marks those that are unchanged.
    pub(crate) fn record_response(&mut self, fetched: &mut [PartitionResponse]) {
        for found in fetched {
            let known = &mut self.partitions[found.key];
            let now = (found.error == codes::NONE && found.read_replica.is_none()).then_some([
                found.high_watermark,
                found.last_stable,
                found.log_start,
            ]);
            found.is_unchanged = found.records.is_empty() && now.is_some() && now == known.sent;
            known.sent = now;
            if now.is_none() {
                self.changed.push(found.key);
            } else if !found.records.is_empty() {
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
    use flumen_kafka::fetch::{FetchTopic, SessionMode};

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

    fn begin(request: &FetchRequest) -> FetchSession {
        let mut session = FetchSession::default();
        session.replace(VERSION, request);
        session.set_id(9);
        session
    }

    /// The partitions and offsets that the next fetch would read.
    fn wanted(session: &FetchSession) -> Vec<(String, i32, i64)> {
        let all = session.topics.values().flat_map(|topic| topic.keys.values()).map(|key| {
            let SessionPartition { topic, requested, .. } = session.partition(*key);
            let TopicRef::Name(name) = &**topic else { panic!("by name") };
            (name.clone(), requested.number, requested.offset)
        });
        all.collect()
    }

    /// Records a result for every partition, and returns those that the response would list.
    fn sent(session: &mut FetchSession, response: impl Fn(i32) -> PartitionResponse) -> Vec<i32> {
        let all = session
            .partitions
            .iter()
            .map(|(key, one)| PartitionResponse { key, ..response(one.requested.number) });
        let mut fetched = Vec::from_iter(all);
        fetched.sort_by_key(|part| session.partition(part.key).rank);
        session.record_response(&mut fetched);
        fetched
            .iter()
            .filter(|part| !part.is_unchanged)
            .map(|part| session.partition(part.key).requested.number)
            .collect()
    }

    #[test]
    fn a_full_request_changes_only_what_differs_from_the_last_one() {
        let mut session = begin(&request(&[("a", 0, 5), ("a", 1, 6), ("b", 2, 7)], &[]));
        session.take_changed(false, |key, one| one.route = Some(RaftGroupId(key as u64)));
        session.replace(VERSION, &request(&[("a", 1, 7), ("a", 0, 5), ("a", 1, 8)], &[]));
        let mut changed = Vec::new();
        session.take_changed(false, |_, one| changed.push(one.requested.offset));
        assert_eq!((changed, session.listed()), (vec![8], &[0, 1][..]));
        assert_eq!(Vec::from_iter(session.take_abandoned()), [RaftGroupId(2)]);
    }

    fn at(high_watermark: u64) -> PartitionResponse {
        PartitionResponse { high_watermark: Offset(high_watermark), ..PartitionResponse::default() }
    }

    #[test]
    fn an_incremental_request_lists_only_changes() {
        let mut session = begin(&request(&[("a", 0, 5), ("a", 1, 6), ("b", 0, 7)], &[]));
        let change = request(&[("a", 1, 60), ("c", 3, 8)], &[("a", 0), ("x", 0)]);
        session.advance(9, 1, VERSION, &change).unwrap();
        let expected = [("a", 1, 60), ("b", 0, 7), ("c", 3, 8)];
        assert_eq!(
            wanted(&session),
            expected.map(|(name, number, offset)| (name.to_owned(), number, offset))
        );
        assert_eq!(session.heads_bytes(), begin(&request(&expected, &[])).heads_bytes());
    }

    #[test]
    fn a_long_topic_name_is_stored_once_for_all_its_partitions() {
        let name = "n".repeat(30_000);
        let wanted: Vec<_> = (0..100).map(|number| (name.as_str(), number, 0)).collect();
        assert!(begin(&request(&wanted, &[])).bytes() < 2 * name.len());
    }

    #[test]
    fn a_request_with_the_wrong_id_or_epoch_is_rejected_and_changes_nothing() {
        let mut session = begin(&request(&[("a", 0, 5)], &[]));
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
        let mut session = begin(&request(&[("a", 0, 0), ("a", 1, 0)], &[]));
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
        let mut fetch_order =
            Vec::from_iter(session.partitions.iter().map(|(_, one)| (one.rank, one.requested.number)));
        fetch_order.sort_unstable();
        fetch_order.into_iter().map(|(_, number)| number).collect()
    }

    #[test]
    fn only_partitions_that_returned_records_move_to_the_back() {
        let parts = [("b", 2, 0), ("a", 0, 0), ("a", 1, 0), ("a", 3, 0)];
        let mut session = begin(&request(&parts, &[]));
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
        let mut session = begin(&request(&[("a", 0, 0), ("a", 1, 0), ("a", 2, 0)], &[]));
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
