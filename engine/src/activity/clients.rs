//! The traffic of one client connection.

use super::{ClientActivity, ClientIdentity, Traffic};
use crate::Shard;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{CLIENT_ID_BYTES_MAX, CLIENT_TOPICS_SHOWN_MAX};
use flumen_model::{RaftGroupId, TopicId};
use std::cell::{RefCell, RefMut};
use std::net::SocketAddr;

/// A connection of either protocol.
pub trait Client {
    /// `None` once it is closed.
    fn activity(&self) -> Option<ClientActivity>;
}

/// The counters of a connection. They migrate with it.
#[derive(Clone)]
pub struct ClientTraffic {
    opened: Mono,
    /// Allocated on first use, to keep idle connections small.
    counters: RefCell<Option<Box<Counters>>>,
}

#[derive(Clone, Default)]
struct Counters {
    total: Traffic,
    produces: Vec<TopicId>,
    consumes: Vec<TopicId>,
}

impl ClientTraffic {
    /// The counters of a new connection.
    pub fn new(opened: Mono) -> ClientTraffic {
        ClientTraffic { opened, counters: RefCell::default() }
    }

    #[inline]
    fn counters(&self) -> RefMut<'_, Counters> {
        RefMut::map(self.counters.borrow_mut(), |counters| &mut **counters.get_or_insert_default())
    }

    /// Counts a batch from the client. The leader counts it for its topic, if it appends it.
    pub fn received<B: IoBackend>(&self, shard: &Shard<B>, partition: RaftGroupId, batch: &[u8]) {
        let mut own = self.counters();
        own.total += Traffic::produced(batch);
        remember(&mut own.produces, shard.with_counters(partition, |counters| counters.topic));
    }

    /// Counts records or an error in a response, for the client and for the topic.
    pub fn sent<B: IoBackend>(&self, shard: &Shard<B>, partition: RaftGroupId, traffic: Traffic) {
        let mut own = self.counters();
        own.total += traffic;
        remember(
            &mut own.consumes,
            shard.count_traffic(partition, traffic).filter(|_| traffic.bytes_out > 0),
        );
    }

    /// The connection's report.
    pub fn report<B: IoBackend>(
        &self,
        shard: &Shard<B>,
        mut identity: ClientIdentity,
        address: SocketAddr,
    ) -> ClientActivity {
        identity.client_id.truncate(identity.client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX));
        let own = self.counters.borrow().clone().unwrap_or_default();
        let [produces, consumes] = [&own.produces, &own.consumes].map(|topics| {
            shard.with_view(|view| {
                topics.iter().filter_map(|id| Some(view.topic_by_id(*id)?.name.to_string())).collect()
            })
        });
        let age_us = shard.backend().now().since(self.opened).as_micros() as u64;
        ClientActivity { identity, address, age_us, traffic: own.total, produces, consumes }
    }
}

fn remember(topics: &mut Vec<TopicId>, topic: Option<TopicId>) {
    if let Some(topic) = topic.filter(|topic| !topics.contains(topic)) {
        topics.truncate(CLIENT_TOPICS_SHOWN_MAX - 1);
        topics.insert(0, topic);
    }
}
