//! A shard's reader of one source. It finds the source's leader of each partition, and runs a fetch loop per
//! broker.

use super::broker::BrokerFetcher;
use super::copy::PartitionCopy;
use super::progress::Route;
use crate::Context;
use crate::source::{Source, check_code};
use flumen_engine::metadata::{Mirror, MirrorSource};
use flumen_io::IoBackend;
use flumen_kafka::codes;
use flumen_kafka::source::SourceTopic;
use flumen_model::{Code, Error, Mono, Result};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The pause between two requests for metadata.
const LOOKUP_PAUSE: Duration = Duration::from_millis(250);

/// A former leader that is cut off from its cluster keeps responding, so all partitions are looked up again
/// this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct SourceReader<B: IoBackend> {
    pub(super) context: Rc<Context<B>>,
    pub(super) definition: MirrorSource,
    pub(super) source: Source<B>,
    copies: RefCell<Vec<Rc<PartitionCopy<B>>>>,
    /// The brokers that have a fetch loop.
    fetching: RefCell<BTreeSet<i32>>,
    is_looking_up: Cell<bool>,
    refreshed_at: Cell<Mono>,
}

impl<B: IoBackend> SourceReader<B> {
    pub(super) fn new(context: &Rc<Context<B>>, mirror: &Mirror) -> Rc<Self> {
        let (copies, fetching, is_looking_up) = Default::default();
        Rc::new(SourceReader {
            context: context.clone(),
            definition: mirror.source.clone(),
            source: Source::of(context, mirror),
            copies,
            fetching,
            is_looking_up,
            refreshed_at: Cell::new(context.now()),
        })
    }

    /// Sets the partitions to copy, sorted by Raft group. The tasks end when they have none.
    pub(super) fn assign(self: &Rc<Self>, copies: Vec<Rc<PartitionCopy<B>>>) {
        for old in self.copies.replace(copies).iter().filter(|old| !self.has(old)) {
            old.progress.borrow_mut().disconnect();
        }
        let now = self.context.now();
        let is_refresh = now.since(self.refreshed_at.get()) >= REFRESH_INTERVAL;
        let waiting = Vec::from_iter(
            self.copies
                .borrow()
                .iter()
                .filter(|copy| is_refresh || copy.progress.borrow().needs_route(now))
                .cloned(),
        );
        if !waiting.is_empty() && !self.is_looking_up.replace(true) {
            if is_refresh {
                self.refreshed_at.set(now);
            }
            drop(self.context.backend().spawn(self.clone().look_up(waiting)));
        }
    }

    pub(super) fn has(&self, copy: &Rc<PartitionCopy<B>>) -> bool {
        let copies = self.copies.borrow();
        let found =
            copies.binary_search_by_key(&copy.partition.raft_group(), |copy| copy.partition.raft_group());
        found.is_ok_and(|at| Rc::ptr_eq(&copies[at], copy))
    }

    /// The partitions that a broker leads.
    pub(super) fn copies_at(&self, broker: i32) -> Vec<(Rc<PartitionCopy<B>>, Route)> {
        let route =
            |copy: &PartitionCopy<B>| copy.progress.borrow().route.filter(|route| route.broker == broker);
        self.copies
            .borrow()
            .iter()
            .filter_map(|copy| route(copy).map(|route| (copy.clone(), route)))
            .collect()
    }

    async fn look_up(self: Rc<Self>, waiting: Vec<Rc<PartitionCopy<B>>>) {
        let names = Vec::from_iter(BTreeSet::from_iter(waiting.iter().map(|copy| copy.topic.as_str())));
        let metadata =
            async { self.source.metadata(&mut self.source.connect_to_any().await?, Some(&names)).await }
                .await;
        let topics = metadata
            .as_ref()
            .map(|all| BTreeMap::from_iter(all.topics.iter().map(|topic| (&topic.name, topic))));
        for copy in waiting.iter().filter(|copy| self.has(copy)) {
            let topic = topics
                .as_ref()
                .map(|topics| topics.get(&copy.topic).copied())
                .map_err(|error| Error::clone(error));
            let current = copy.progress.borrow().route;
            match topic.and_then(|topic| self.route_of(copy, topic)) {
                Ok(route) if current.is_some_and(|current| current.leader_epoch >= route.leader_epoch) => {}
                Err(error) if current.is_some() && error.code != Code::UnknownTopic => {}
                Ok(route) => {
                    copy.progress.borrow_mut().disconnect();
                    copy.progress.borrow_mut().route = Some(route);
                    self.start_fetching(route.broker);
                }
                Err(error) => copy.fail(error),
            }
        }
        self.context.backend().sleep(LOOKUP_PAUSE).await;
        self.is_looking_up.set(false);
    }

    fn route_of(&self, copy: &PartitionCopy<B>, topic: Option<&SourceTopic>) -> Result<Route> {
        let gone = |event| match copy.progress.borrow_mut().has_doubt_lasted(self.context.now()) {
            true => copy.ended(Code::UnknownTopic, &format!("the topic was {event} at the source")),
            false => {
                Error::new(Code::UnknownTopic, format!("a broker of the source reports the topic as {event}"))
            }
        };
        let topic = topic
            .filter(|topic| topic.error != codes::UNKNOWN_TOPIC_OR_PARTITION)
            .ok_or_else(|| gone("deleted"))?;
        check_code(topic.error, "Read on the topic")?;
        let expected = copy.link.borrow().source_topic;
        if !expected.is_nil() && topic.id != expected {
            return Err(gone("recreated"));
        }
        let partition =
            topic.partitions.get(copy.number() as usize).filter(|one| self.source.has_broker(one.leader));
        let partition = partition
            .ok_or_else(|| Error::new(Code::NotReady, "the partition has no leader at the source"))?;
        Ok(Route {
            broker: partition.leader,
            leader_epoch: partition.leader_epoch,
            topic_id: topic.id,
            found_at: self.context.now(),
        })
    }

    fn start_fetching(self: &Rc<Self>, broker: i32) {
        if self.fetching.borrow_mut().insert(broker) {
            let this = self.clone();
            drop(self.context.backend().spawn(async move {
                BrokerFetcher::new(&this, broker).run().await;
                this.fetching.borrow_mut().remove(&broker);
            }));
        }
    }
}
