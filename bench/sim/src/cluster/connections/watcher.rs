//! The continuous check that a deposed leader does not serve. It reads end offsets from every node, which
//! wakes no partition, and writes only to a node that has just begun to serve one.

use super::{NODES, PARTITIONS, TOPIC};
use crate::cluster::context::Observations;
use crate::cluster::impatient::site::Site;
use crate::oracle::Invariant;
use crate::transport::KafkaClient;
use flumen_io::IoBackend;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use flumen_kafka::{Api, codes};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const READ_INTERVAL: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const LATEST: i64 = -1;

/// The last acknowledged record of a partition.
#[derive(Clone, Copy, Default)]
struct LastAck {
    end: u64,
    node: usize,
}

pub(super) struct Watcher {
    /// One for each node.
    sites: Vec<Site>,
    observed: Rc<Observations>,
    acks: RefCell<Vec<LastAck>>,
    /// Whether each node has served each partition in its last response.
    served: RefCell<[[bool; PARTITIONS as usize]; NODES]>,
}

impl Watcher {
    pub(super) fn start(site: &Site, observed: &Rc<Observations>) -> Rc<Watcher> {
        let only = |node: usize| Site::new(&site.backend, vec![site.machines[node].clone()], node, NODES);
        let watcher = Rc::new(Watcher {
            sites: (0..NODES).map(only).collect(),
            observed: observed.clone(),
            acks: RefCell::new(vec![LastAck::default(); PARTITIONS as usize]),
            served: RefCell::default(),
        });
        for node in 0..NODES {
            drop(site.backend.spawn(watcher.clone().watch(node)));
        }
        watcher
    }

    /// Writes a record to every partition, or returns the first that takes none in time.
    pub(super) async fn write_to_all(self: &Rc<Self>, within: Duration) -> Result<(), u32> {
        let backend = &self.sites[0].backend;
        let until = backend.now().plus(within);
        for partition in 0..PARTITIONS {
            let mut node = 0;
            while !self.clone().write(node, partition).await {
                if backend.now() > until {
                    return Err(partition);
                }
                node = (node + 1) % NODES;
                backend.sleep(READ_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns whether the node has acknowledged the record.
    async fn write(self: Rc<Self>, node: usize, partition: u32) -> bool {
        let Some(offset) = self.sites[node].produce(TOPIC, partition, 0).await else { return false };
        let last = &mut self.acks.borrow_mut()[partition as usize];
        if offset >= last.end {
            *last = LastAck { end: offset + 1, node };
        }
        true
    }

    async fn watch(self: Rc<Self>, node: usize) {
        let backend = &self.sites[node].backend;
        let mut client = self.sites[node].kafka(node);
        loop {
            let before = self.acks.borrow().clone();
            let mut served = [false; PARTITIONS as usize];
            for (partition, end) in ends(&mut client).await {
                served[partition] = true;
                self.check(node, partition, end, before[partition]);
                if !self.served.borrow()[node][partition] && before[partition].node != node {
                    self.observed.stats.borrow_mut().count("connections: a new leader serves", 1);
                    drop(backend.spawn(self.clone().write(node, partition as u32)));
                }
            }
            if std::mem::replace(&mut self.served.borrow_mut()[node], served) != served {
                let partitions = Vec::from_iter((0..served.len()).filter(|partition| served[*partition]));
                let line = || format!("node {} serves the partitions {partitions:?}", node + 1);
                self.observed.event_log.borrow_mut().log(backend.now().0, line);
            }
            backend.sleep(READ_INTERVAL).await;
        }
    }

    fn check(&self, node: usize, partition: usize, end: u64, acked: LastAck) {
        if end < acked.end {
            let what = format!(
                "node {} serves {TOPIC}/{partition} with the end {end}, after node {} has acknowledged offset {}",
                node + 1,
                acked.node + 1,
                acked.end - 1
            );
            self.observed.oracle.borrow_mut().report(Invariant::OneServingLeader, what);
        }
    }
}

/// The partitions that a node serves, with their end offsets.
async fn ends(client: &mut KafkaClient) -> Vec<(usize, u64)> {
    let latest = |number| ListOffsetsPartition::default().with_partition_index(number).with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(TOPIC.into()))
        .with_partitions((0..PARTITIONS as i32).map(latest).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let response: Option<ListOffsetsResponse> =
        client.request(Api::ListOffsets, &request, READ_TIMEOUT).await;
    let partitions = response.into_iter().flat_map(|response| response.topics).flat_map(|one| one.partitions);
    partitions
        .filter(|one| one.error_code == codes::NONE)
        .map(|one| (one.partition_index as usize, one.offset as u64))
        .collect()
}
