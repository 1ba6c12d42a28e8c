//! Replication throttles. Kafka's tools set them around a reassignment.
//! They apply to all partitions being reassigned, regardless of the topics' lists of throttled replicas.

use super::{ConfigChange, ConfigEntry, DYNAMIC_BROKER_CONFIG_SOURCE};
use flumen_engine::metadata::{Node, ThrottleSide, TopologyChange};
use flumen_model::node::topic::{Change, SettingType};
use flumen_model::{Code, Error, Result};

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
        values: vec![(name.to_owned(), DYNAMIC_BROKER_CONFIG_SOURCE, rate.to_string())],
        about: "The rate limit for partition reassignments, in bytes per second.",
        read_only: false,
    })
}

/// Takes the changes of throttles out of a request.
pub(super) fn extract(
    node: &Node,
    is_cluster: bool,
    requested: &mut ConfigChange,
) -> Result<Vec<TopologyChange>> {
    let mut rates = if requested.replace { [0; 2] } else { node.throttles };
    for (key, change) in std::mem::take(&mut requested.changes) {
        let wrong = || {
            Error::new(Code::InvalidSetting, format!("{key} must be a positive number of bytes per second"))
        };
        match (RATES.iter().find(|(name, _)| *name == key), &change) {
            (Some((_, side)), Change::Unset) => rates[*side as usize] = 0,
            (Some((_, side)), Change::Set(rate)) if is_cluster => {
                rates[*side as usize] =
                    rate.trim().parse().ok().filter(|rate| *rate > 0).ok_or_else(wrong)?;
            }
            (None, Change::Unset) if key == BETWEEN_DIRECTORIES => {}
            _ => requested.changes.push((key, change)),
        }
    }
    let changed =
        RATES.into_iter().filter(|(_, side)| rates[*side as usize] != node.throttles[*side as usize]);
    Ok(changed.map(|(_, side)| TopologyChange::Throttle(node.id, side, rates[side as usize])).collect())
}
