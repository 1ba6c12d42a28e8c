//! The traffic of one client connection.

use super::{ClientActivity, ClientIdentity, Traffic};
use crate::Shard;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{CLIENT_ID_BYTES_MAX, CLIENT_TOPICS_SHOWN_MAX};
use flumen_model::{RaftGroupId, TopicId};
use std::cell::RefCell;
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
    total: RefCell<Traffic>,
    produces: RefCell<Vec<TopicId>>,
    consumes: RefCell<Vec<TopicId>>,
}

impl ClientTraffic {
    /// The counters of a new connection.
    pub fn new(opened: Mono) -> ClientTraffic {
        ClientTraffic {
            opened,
            total: RefCell::default(),
            produces: RefCell::default(),
            consumes: RefCell::default(),
        }
    }

    /// Counts a batch from the client. The leader counts it for its topic, if it appends it.
    pub fn received<B: IoBackend>(&self, shard: &Shard<B>, partition: RaftGroupId, batch: &[u8]) {
        *self.total.borrow_mut() += Traffic::produced(batch);
        remember(&self.produces, shard.with_counters(partition, |counters| counters.topic));
    }

    /// Counts records or an error in a response, for the client and for the topic.
    pub fn sent<B: IoBackend>(&self, shard: &Shard<B>, partition: RaftGroupId, traffic: Traffic) {
        *self.total.borrow_mut() += traffic;
        remember(&self.consumes, shard.count_traffic(partition, traffic).filter(|_| traffic.bytes_out > 0));
    }

    /// The connection's report.
    pub fn report<B: IoBackend>(
        &self,
        shard: &Shard<B>,
        mut identity: ClientIdentity,
        address: SocketAddr,
    ) -> ClientActivity {
        identity.client_id.truncate(identity.client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX));
        let [produces, consumes] = [&self.produces, &self.consumes].map(|topics| {
            shard.with_view(|view| {
                topics
                    .borrow()
                    .iter()
                    .filter_map(|id| Some(view.topic_by_id(*id)?.name.to_string()))
                    .collect()
            })
        });
        let age_us = shard.backend().now().since(self.opened).as_micros() as u64;
        ClientActivity { identity, address, age_us, traffic: *self.total.borrow(), produces, consumes }
    }
}

fn remember(topics: &RefCell<Vec<TopicId>>, topic: Option<TopicId>) {
    let mut topics = topics.borrow_mut();
    if let Some(topic) = topic.filter(|topic| !topics.contains(topic)) {
        topics.truncate(CLIENT_TOPICS_SHOWN_MAX - 1);
        topics.insert(0, topic);
    }
}
