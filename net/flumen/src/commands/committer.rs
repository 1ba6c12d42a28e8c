//! Offset commits for a named subscription. Only changed offsets are sent, with retries across lost
//! connections and node restarts. The caller must pass only offsets of records that it has written out.

use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result};
use flumen_wire::{CommitOffsetsRequest, OffsetCommit, TopicMetadata};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for a restarting node. It is short once a signal has requested a stop.
pub(crate) fn retry_timeout(stop: &AtomicBool) -> Duration {
    Duration::from_secs(if stop.load(Ordering::Relaxed) { 1 } else { 30 })
}

/// The next offset to consume, by the partition's Raft group.
pub(crate) type Offsets = BTreeMap<RaftGroupId, Offset>;

/// Commits the offsets of one subscription.
pub(crate) struct OffsetCommitter {
    servers: Servers,
    name: String,
    epochs: BTreeMap<RaftGroupId, u32>,
    node_client: Option<NodeClient>,
    committed: Offsets,
}

impl OffsetCommitter {
    /// A committer for a subscription with these committed offsets.
    pub(crate) fn new(
        node_client: NodeClient,
        servers: &Servers,
        name: &str,
        topics: &[TopicMetadata],
        committed: Offsets,
    ) -> OffsetCommitter {
        let epochs = topics.iter().flat_map(leader_epochs).collect();
        OffsetCommitter {
            servers: servers.clone(),
            name: name.to_owned(),
            epochs,
            node_client: Some(node_client),
            committed,
        }
    }

    /// A topic's metadata, once it includes an added partition. Offsets can be committed for all of its
    /// partitions afterwards.
    pub(crate) fn topic_with(
        &mut self,
        name: &str,
        added: PartitionNumber,
        stop: &AtomicBool,
    ) -> Result<TopicMetadata> {
        let topic = self.with_retries(stop, |node_client| {
            let topic = node_client.topic(name)?;
            // This node's metadata may lag behind that of the node that the subscriber uses.
            NodeClient::partition(&topic, added)
                .map_err(|error| Error::new(Code::NotReady, error.message))?;
            Ok(topic)
        })?;
        self.epochs.extend(leader_epochs(&topic));
        Ok(topic)
    }

    /// The committed offsets.
    pub(crate) fn committed(&self) -> &Offsets {
        &self.committed
    }

    /// Commits the offsets that have changed.
    pub(crate) fn commit(&mut self, positions: &Offsets, stop: &AtomicBool) -> Result<()> {
        let mut changed = positions.clone();
        changed.retain(|raft_group, offset| self.committed.get(raft_group) != Some(offset));
        if changed.is_empty() {
            return Ok(());
        }
        let position = |(&raft_group, &offset)| OffsetCommit {
            group: raft_group,
            offset,
            leader_epoch: self.epochs[&raft_group],
            metadata: String::new(),
        };
        let positions = changed.iter().map(position).collect();
        let request = CommitOffsetsRequest { subscription: self.name.clone(), positions };
        // Commits are idempotent, so a retry is safe.
        self.with_retries(stop, |node_client| node_client.call(&request))?;
        self.committed.extend(changed);
        Ok(())
    }

    fn with_retries<T>(
        &mut self,
        stop: &AtomicBool,
        call: impl Fn(&mut NodeClient) -> Result<T>,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            let was_connected = self.node_client.is_some();
            let result = match &mut self.node_client {
                Some(node_client) => call(node_client),
                None => NodeClient::connect(&self.servers)
                    .and_then(|node_client| call(self.node_client.insert(node_client))),
            };
            match result {
                // The login of an idle connection may have expired.
                Err(error) if error.code == Code::AuthenticationFailed && was_connected => {
                    self.node_client = None
                }
                Err(error)
                    if matches!(error.kind(), Kind::Closed | Kind::Retry)
                        && began.elapsed() < retry_timeout(stop) =>
                {
                    self.node_client = None;
                    std::thread::sleep(RETRY_INTERVAL);
                }
                response => return response,
            }
        }
    }
}

fn leader_epochs(topic: &TopicMetadata) -> impl Iterator<Item = (RaftGroupId, u32)> {
    topic.partitions.iter().map(|partition| (partition.group, partition.leader_epoch))
}
