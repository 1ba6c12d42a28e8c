//! The fetch loop for one broker of a source. It requests the next records while the last ones are being
//! written.

use super::copy::PartitionCopy;
use super::progress::{EpochEnd, RequestTime, Route, TombstoneRetention};
use super::reader::SourceReader;
use crate::source::{Connection, check_code, only, within};
use bytes::{Buf, BytesMut};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::source::{
    self, DescribeConfigs, FETCH_BY_ID, Fetch, FetchPosition, Fetched, LogStart, ResourceKind,
};
use flumen_model::{Code, Error, Mono, Offset, Result};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const FETCH_BYTES: usize = 4 << 20;
const THROTTLE_MS_MAX: i32 = 30_000;
/// The shortest time from one fetch to the next, unless the first was large. It saves both clusters tiny
/// requests.
const FETCH_INTERVAL: Duration = Duration::from_millis(5);
/// How long a partition whose followers do not respond may delay the others.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long after such a timeout, fetches are small, because more partitions may be unable to commit.
const SMALL_FETCH_PERIOD: Duration = Duration::from_secs(10);
const SMALL_FETCH_BYTES: usize = 64 << 10;
/// How long a large response waits for the cache, which local producers may keep full.
const FLUSH_WAIT_MAX: Duration = Duration::from_millis(500);
/// The epoch of a fetch without a session.
const FINAL_EPOCH: i32 = -1;

/// A partition in a fetch.
struct Member<B: IoBackend> {
    copy: Rc<PartitionCopy<B>>,
    route: Route,
    /// The offset that the broker has for it.
    offset: Option<Offset>,
}

/// A fetch session (KIP-227). Any change of its partitions starts a new one.
#[derive(Default)]
struct Session {
    id: i32,
    epoch: i32,
    version: i16,
    /// Each member's index, by the topic's name or id and the partition number.
    index: BTreeMap<(String, Uuid), BTreeMap<i32, usize>>,
}

pub(super) struct BrokerFetcher<'a, B: IoBackend> {
    reader: &'a SourceReader<B>,
    broker: i32,
    members: Vec<Member<B>>,
    session: Session,
    /// The member that goes first in a full fetch, so that none starves.
    first: usize,
    /// The partitions that the last response has appended to, with their new ends.
    uncommitted: Vec<(Rc<PartitionCopy<B>>, Offset)>,
    small_fetches_until: Mono,
}

impl<'a, B: IoBackend> BrokerFetcher<'a, B> {
    pub(super) fn new(reader: &'a SourceReader<B>, broker: i32) -> Self {
        let (members, session, first, uncommitted, small_fetches_until) = Default::default();
        BrokerFetcher { reader, broker, members, session, first, uncommitted, small_fetches_until }
    }

    /// Ends when the broker leads none of the reader's partitions.
    pub(super) async fn run(mut self) {
        while let Err(error) = self.fetch_all().await {
            self.session = Session::default();
            let members = std::mem::take(&mut self.members);
            let all = self.reader.copies_at(self.broker);
            if error.code != Code::Corrupt || members.is_empty() {
                return all.iter().for_each(|(copy, _)| copy.fail(error.clone()));
            }
            // One partition may have caused the bad response, so each is now fetched alone.
            all.iter().for_each(|(copy, _)| copy.progress.borrow_mut().is_verified = false);
            members.iter().for_each(|member| member.copy.progress.borrow_mut().is_isolated = true);
            if let [Member { copy, offset, .. }] = &members[..] {
                copy.fail(within(
                    format_args!("failed to fetch offset {}", offset.unwrap_or_default()),
                    error,
                ));
            }
            self.reader.context.backend().sleep(crate::TICK).await;
        }
    }

    async fn fetch_all(&mut self) -> Result<()> {
        let context = &self.reader.context;
        let mut connection = self.reader.source.connect_to(self.broker).await?;
        while !context.is_closed.get() && self.update_members(&connection)? {
            let requested = RequestTime {
                mono: context.now(),
                wall: context.wall(),
                wait: context.fetch_wait(&self.reader.source),
            };
            let bytes_max =
                if requested.mono < self.small_fetches_until { SMALL_FETCH_BYTES } else { FETCH_BYTES };
            self.send(&mut connection, bytes_max, requested.wait).await?;
            let (response, mut frame) = connection.receive::<Fetch<'_>>(self.session.version).await?;
            let interval = if frame.bytes.len() < bytes_max / 8 { FETCH_INTERVAL } else { Duration::ZERO };
            let throttle = Duration::from_millis(response.throttle_ms.clamp(0, THROTTLE_MS_MAX) as u64);
            let next = requested.mono.plus(interval).max(context.now().plus(throttle));
            self.wait_for_commits().await;
            if interval.is_zero() {
                let _ = timeout(
                    context.backend(),
                    FLUSH_WAIT_MAX,
                    context.shard.jobs().mirrors.wait_for_flushes(),
                )
                .await;
            }
            let out_of_range = self.apply(response, &mut frame.bytes, requested).await?;
            drop(frame);
            for at in out_of_range {
                let Member { copy, offset, .. } = &self.members[at];
                let (error, start) = connection.call(&LogStart(&copy.topic, copy.number())).await?;
                let found = check_code(error, "Describe on the topic");
                found
                    .and_then(|()| copy.out_of_range(offset.unwrap_or_default(), start))
                    .unwrap_or_else(|error| copy.fail(error));
            }
            self.read_tombstone_retention(&mut connection).await?;
            self.read_epoch_ends(&mut connection).await?;
            if next > context.now() {
                context.backend().sleep(next.since(context.now())).await;
            }
        }
        Ok(())
    }

    async fn read_tombstone_retention(&self, connection: &mut Connection<B>) -> Result<()> {
        const KEY: &str = "delete.retention.ms";
        for Member { copy, route, .. } in &self.members {
            if copy.progress.borrow().tombstone_retention != TombstoneRetention::Needed {
                continue;
            }
            let (error, settings) = only(
                connection.call(&DescribeConfigs(ResourceKind::Topic, &[&copy.topic], Some(KEY))).await?,
            );
            let ms = settings
                .iter()
                .find(|setting| setting.key == KEY)
                .and_then(|setting| setting.value.parse().ok());
            if let Err(error) = check_code(error, "DescribeConfigs on the topic") {
                copy.fail(error);
            } else if copy.has_route(*route) {
                copy.progress.borrow_mut().tombstone_retention =
                    TombstoneRetention::Known(ms.unwrap_or(u64::MAX));
            }
        }
        Ok(())
    }

    async fn read_epoch_ends(&self, connection: &mut Connection<B>) -> Result<()> {
        for Member { copy, route, .. } in &self.members {
            let EpochEnd::Needed(epoch) = copy.progress.borrow().epoch_end else { continue };
            let Route { topic_id, leader_epoch, .. } = *route;
            let position = FetchPosition {
                topic: &copy.topic,
                topic_id,
                partition: copy.number(),
                leader_epoch,
                offset: 0,
            };
            let (error, _, end) = match connection.has_api(flumen_kafka::Api::OffsetForLeaderEpoch) {
                true => connection.call(&source::EpochEnd { position, epoch }).await?,
                false => (0, -1, -1),
            };
            if let Err(error) = check_code(error, "Describe on the topic") {
                copy.fail(error);
            } else if copy.has_route(*route) {
                copy.progress.borrow_mut().epoch_end = EpochEnd::Known(u64::try_from(end).ok().map(Offset));
            }
        }
        Ok(())
    }

    /// Returns false if there is nothing to fetch.
    fn update_members(&mut self, connection: &Connection<B>) -> Result<bool> {
        let mut wanted = self.reader.copies_at(self.broker);
        if let Some(isolated) = wanted.iter().position(|(copy, _)| copy.progress.borrow().is_isolated) {
            wanted = vec![wanted.swap_remove(isolated)];
            self.session.epoch = FINAL_EPOCH;
        }
        let old = self.members.iter().map(|member| (Rc::as_ptr(&member.copy), member.route));
        if !old.eq(wanted.iter().map(|(copy, route)| (Rc::as_ptr(copy), *route))) {
            let has_ids = wanted.iter().all(|(_, route)| !route.topic_id.is_nil());
            let version =
                connection.version::<Fetch<'_>>(if has_ids { i16::MAX } else { FETCH_BY_ID - 1 })?;
            self.session = Session {
                id: self.session.id,
                epoch: self.session.epoch.min(0),
                version,
                index: BTreeMap::new(),
            };
            for (at, (copy, route)) in wanted.iter().enumerate() {
                let key = if version >= FETCH_BY_ID {
                    (String::new(), route.topic_id)
                } else {
                    (copy.topic.clone(), Uuid::nil())
                };
                self.session.index.entry(key).or_default().insert(copy.number(), at);
            }
            self.members =
                wanted.into_iter().map(|(copy, route)| Member { copy, route, offset: None }).collect();
        }
        Ok(!self.members.is_empty())
    }

    async fn send(&mut self, connection: &mut Connection<B>, bytes_max: usize, wait: Duration) -> Result<()> {
        let Session { id, epoch, version, .. } = self.session;
        let mut positions = Vec::new();
        for Member { copy, route, offset } in &mut self.members {
            match copy.fetch_offset() {
                Ok(next) if offset.replace(next) != Some(next) || epoch <= 0 => {
                    positions.push(FetchPosition {
                        topic: &copy.topic,
                        topic_id: route.topic_id,
                        partition: copy.number(),
                        leader_epoch: route.leader_epoch,
                        offset: next.0 as i64,
                    })
                }
                Ok(_) => {}
                Err(error) => copy.fail(error),
            }
        }
        if epoch <= 0 && self.first < positions.len() {
            positions.rotate_left(self.first);
        }
        let wait_ms = if epoch == FINAL_EPOCH { 0 } else { wait.as_millis() as i32 };
        connection
            .send(
                &Fetch { wait_ms, bytes_max: bytes_max as i32, session: (id, epoch), positions: &positions },
                version,
            )
            .await
    }

    /// Bounds the memory of uncommitted batches to two responses.
    async fn wait_for_commits(&mut self) {
        let context = &self.reader.context;
        let deadline = context.now().plus(COMMIT_TIMEOUT);
        for (copy, end) in
            self.uncommitted.drain(..).filter(|(copy, end)| copy.partition.high_watermark() < *end)
        {
            let commit = context.shard.jobs().mirrors.wait_for_commit(&copy.partition, end);
            if timeout(context.backend(), deadline.since(context.now()), commit).await.is_err() {
                copy.fail(not_committed());
                self.small_fetches_until = context.now().plus(SMALL_FETCH_PERIOD);
            }
        }
    }

    /// Returns the members whose offset is out of range.
    async fn apply(
        &mut self,
        response: Fetched,
        frame: &mut BytesMut,
        requested: RequestTime,
    ) -> Result<Vec<usize>> {
        assert!(self.uncommitted.is_empty(), "a response waits for the commits of the one before it");
        if response.error != 0 && self.session.epoch > 0 {
            // The broker has evicted the session.
            self.session.epoch = 0;
            return Ok(Vec::new());
        }
        check_code(response.error, "Read on the topics")?;
        // An incremental response omits what has not changed. One that a quota throttles omits everything.
        let mut is_unchanged = vec![self.session.epoch > 0 && response.throttle_ms == 0; self.members.len()];
        self.session.id = response.session;
        self.session.epoch =
            if response.session == 0 { 0 } else { self.session.epoch.checked_add(1).unwrap_or(1) };
        let mut consumed = 0;
        let mut out_of_range = Vec::new();
        for (name, id, partitions) in response.topics {
            let Some(index) = self.session.index.get(&(name, id)) else { continue };
            for (at, part) in
                partitions.into_iter().filter_map(|part| Some((*index.get(&part.partition)?, part)))
            {
                frame.advance(part.records.start - std::mem::replace(&mut consumed, part.records.end));
                let records = frame.split_to(part.records.len());
                let Member { copy, route, .. } = &self.members[at];
                let has_records = !records.is_empty();
                let is_out_of_range = part.error == Code::OffsetOutOfRange.kafka();
                is_unchanged[at] = false;
                if is_out_of_range && copy.has_route(*route) {
                    out_of_range.push(at);
                } else if let Err(error) = copy.apply(*route, part, records, requested).await {
                    copy.fail(error);
                }
                if has_records {
                    self.uncommitted.push((copy.clone(), copy.partition.log_end()));
                    self.first = at + 1;
                }
            }
        }
        for (Member { copy, route, .. }, _) in
            self.members.iter().zip(is_unchanged).filter(|(_, is_unchanged)| *is_unchanged)
        {
            if copy.has_route(*route) {
                copy.confirm(requested).unwrap_or_else(|error| copy.fail(error));
            }
        }
        self.reader.context.shard.flush();
        Ok(out_of_range)
    }
}

pub(super) fn not_committed() -> Error {
    Error::new(
        Code::NotEnoughReplicas,
        "too few local replicas store the copied records; see `flumen cluster status`",
    )
}
