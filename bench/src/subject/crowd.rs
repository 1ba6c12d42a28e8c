//! Loads with thousands of connections: a feed with many subscribers, and a fleet of producers. One thread
//! drives them all through epoll, so a request costs the client the same however many are idle.

use super::native::PartitionLocation;
use super::target::{batch_of, unexpected_frame};
use super::{Clients, Load};
use crate::drive::{SendOutcome, Target};
use crate::error::failed;
use crate::sys;
use bytes::Bytes;
use flumen_client::blocking::RawConnection;
use flumen_client::core::connection::Event;
use flumen_model::batch::Batches;
use flumen_model::error::Result;
use flumen_model::{RaftGroupId, ShardId};
use flumen_wire::{Acks, CreditRequest, SubscribeRequest};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::time::Duration;

/// A subscriber's flow-control credit, of which it returns half at a time.
const CREDIT_BYTES: u32 = 1 << 20;
/// The connections that one poll reads. The generator then sends the requests that have become due.
const EVENTS_MAX: usize = 64;

/// One producer or subscriber.
struct Client {
    connection: RawConnection,
    raft_group: RaftGroupId,
    /// A producer's unacknowledged requests, oldest first.
    unacked: VecDeque<u64>,
    /// The batches that a subscriber has received, and their bytes that it has not returned as credit.
    received: u64,
    owed_bytes: u32,
}

/// A request is complete when it is acknowledged and every subscriber has received it.
pub(super) struct CrowdTarget {
    load: Load,
    batch: Bytes,
    /// The producers, and then the subscribers.
    clients: Vec<Client>,
    producers: usize,
    /// The acks and deliveries that each incomplete request still needs.
    missing: BTreeMap<u64, usize>,
    first_id: Option<u64>,
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
}

impl CrowdTarget {
    /// Opens the load's connections. Producers take the partitions in turn, and a feed uses only the first.
    pub(super) fn open(
        load: &Load,
        places: &[PartitionLocation],
        dial: impl Fn(ShardId) -> Result<RawConnection>,
    ) -> Result<CrowdTarget> {
        let (producers, subscribers) = match load.clients {
            Clients::One => (1, 0),
            Clients::Producers(count) => (count as usize, 0),
            Clients::Subscribers(count) => (1, count as usize),
        };
        let epoll_failed = |error: rustix::io::Errno| failed("failed to watch the connections", error.into());
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(epoll_failed)?;
        let mut clients = Vec::new();
        for number in 0..producers + subscribers {
            let place = &places[if number < producers { number % places.len() } else { 0 }];
            let mut connection = dial(place.shard)?;
            if number >= producers {
                let (group, offset) = (place.raft_group, place.end);
                connection.call(&SubscribeRequest {
                    group,
                    handle: 0,
                    offset,
                    credit_bytes: CREDIT_BYTES,
                })?;
            }
            connection.set_nonblocking(true)?;
            // A reset leaves no port in TIME_WAIT, of which a few rounds would use up all.
            socket2::SockRef::from(connection.socket())
                .set_linger(Some(Duration::ZERO))
                .map_err(|error| failed("failed to configure a connection", error))?;
            let data = epoll::EventData::new_u64(number as u64);
            epoll::add(&epoll, connection.socket(), data, epoll::EventFlags::IN).map_err(epoll_failed)?;
            let raft_group = place.raft_group;
            clients.push(Client {
                connection,
                raft_group,
                unacked: VecDeque::new(),
                received: 0,
                owed_bytes: 0,
            });
        }
        Ok(CrowdTarget {
            load: *load,
            batch: batch_of(load)?,
            clients,
            producers,
            missing: BTreeMap::new(),
            first_id: None,
            epoll,
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }

    /// Handles everything that one connection has received.
    fn receive(&mut self, number: usize, done: &mut Vec<u64>) -> Result<()> {
        while let Some(event) = self.clients[number].connection.poll()? {
            let client = &mut self.clients[number];
            let ids = match event {
                Event::Appended { result, .. } => {
                    result?;
                    let id = client.unacked.pop_front().ok_or_else(unexpected_frame)?;
                    id..id + 1
                }
                Event::Push { push, .. } => {
                    // A feed has one producer, so its batches arrive in the order of their ids.
                    let first = self.first_id.ok_or_else(unexpected_frame)? + client.received;
                    let count = Batches::new(&push.batches).count() as u64;
                    client.received += count;
                    client.owed_bytes += push.batches.len() as u32;
                    if client.owed_bytes >= CREDIT_BYTES / 2 {
                        let credit_bytes = std::mem::take(&mut client.owed_bytes);
                        client.connection.send(&CreditRequest { handle: 0, credit_bytes })?;
                    }
                    first..first + count
                }
                Event::PushEnd { error, .. } => return Err(error),
                _ => return Err(unexpected_frame()),
            };
            for id in ids {
                let missing = self.missing.get_mut(&id).ok_or_else(unexpected_frame)?;
                *missing -= 1;
                if *missing == 0 {
                    self.missing.remove(&id);
                    done.push(id);
                }
            }
        }
        self.clients[number].connection.flush()
    }
}

impl Target for CrowdTarget {
    fn send(&mut self, id: u64) -> Result<SendOutcome> {
        if self.missing.len() >= self.load.in_flight as usize {
            return Ok(SendOutcome::Full);
        }
        self.first_id.get_or_insert(id);
        self.missing.insert(id, 1 + self.clients.len() - self.producers);
        let producer = &mut self.clients[(id % self.producers as u64) as usize];
        producer.unacked.push_back(id);
        producer.connection.queue_batch(producer.raft_group, Acks::Quorum, self.batch.clone());
        producer.connection.flush().map(|()| SendOutcome::Accepted)
    }

    fn poll(&mut self, wait: Duration, done: &mut Vec<u64>) -> Result<()> {
        // epoll's own timeout has only milliseconds.
        if !wait.is_zero() {
            sys::wait_any([&self.epoll].into_iter(), wait)
                .map_err(|error| failed("failed to wait for the node", error))?;
        }
        self.events.clear();
        epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&Timespec::default()))
            .map_err(|error| failed("failed to poll the connections", error.into()))?;
        for at in 0..self.events.len() {
            let data = self.events[at].data;
            self.receive(data.u64() as usize, done)?;
        }
        Ok(())
    }

    fn records_per_request(&self) -> u64 {
        u64::from(self.load.records)
    }

    fn bytes_per_request(&self) -> u64 {
        u64::from(self.load.records) * u64::from(self.load.record_bytes)
    }
}
