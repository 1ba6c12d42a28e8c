//! Replication throttles, the only dynamic broker settings. Kafka's tools set them around a reassignment.
//! They apply to all partitions being reassigned, regardless of the topics' lists of throttled replicas.

use super::{ConfigChange, ConfigEntry};
use crate::connection::Connection;
use flumen_engine::metadata::{Node, ThrottleSide, TopologyChange};
use flumen_io::IoBackend;
use flumen_model::node::topic::{Change, SettingType, Source};
use flumen_model::{Code, Error, NodeId, Result};
use flumen_rpc::ChangeMetadata;

const RATES: [(&str, ThrottleSide); 2] = [
    ("leader.replication.throttled.rate", ThrottleSide::Leader),
    ("follower.replication.throttled.rate", ThrottleSide::Follower),
];
/// The tools delete this setting together with the others. It has no effect, since a node has one log
/// directory.
const BETWEEN_DIRECTORIES: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The throttles that are set on a node.
pub(super) fn settings(node: &Node) -> impl Iterator<Item = ConfigEntry> {
    let rates = RATES.map(|(name, side)| (name, node.throttles[side as usize]));
    rates.into_iter().filter(|(_, rate)| *rate > 0).map(|(name, rate)| ConfigEntry {
        name: name.to_owned(),
        setting_type: SettingType::Long,
        values: vec![(name.to_owned(), Source::Topic, rate.to_string())],
        about: "The rate limit for partition reassignments, in bytes per second.",
        read_only: false,
    })
}

impl<B: IoBackend> Connection<B> {
    pub(super) async fn alter_broker(&self, requested: ConfigChange) -> Result<()> {
        let read_only = || {
            Error::new(
                Code::InvalidRequest,
                "broker settings are read-only; change the node's configuration and restart it",
            )
        };
        self.router().catch_up(self.shard()).await;
        let view = self.view();
        let node = requested.name.parse().ok().and_then(|id| view.node(NodeId(id))).ok_or_else(read_only)?;
        let mut rates = if requested.replace { [0; 2] } else { node.throttles };
        for (key, change) in &requested.changes {
            let wrong = || {
                Error::new(
                    Code::InvalidSetting,
                    format!("{key} must be a positive number of bytes per second"),
                )
            };
            match (RATES.iter().find(|(name, _)| name == key), change) {
                (Some((_, side)), Change::Unset) => rates[*side as usize] = 0,
                (Some((_, side)), Change::Set(rate)) if view.is_cluster() => {
                    rates[*side as usize] =
                        rate.trim().parse().ok().filter(|rate| *rate > 0).ok_or_else(wrong)?;
                }
                (None, Change::Unset) if key == BETWEEN_DIRECTORIES => {}
                _ => return Err(read_only()),
            }
        }
        for (_, side) in RATES.into_iter().filter(|(_, side)| {
            !requested.validate_only && rates[*side as usize] != node.throttles[*side as usize]
        }) {
            let throttle = TopologyChange::Throttle(node.id, side, rates[side as usize]);
            self.router().call_controller(ChangeMetadata(Box::new(throttle.into()))).await?;
            self.access.audit("alter replication throttle", &format!("node {}", node.id.0));
        }
        self.router().catch_up(self.shard()).await;
        Ok(())
    }
}
