//! The guard against `--set KEY=$UNSET`. The protocol takes an empty value for a reset, and scripts may rely
//! on that, so it is refused only where it endangers records. That includes an empty topic, because
//! provisioning scripts run before the first record arrives.

use super::deletion::Deletion;
use super::snapshot::{Snapshot, node_defaults, predict};
use crate::args::topic::AlterTopic;
use flumen_admin::node_client::NodeClient;
use flumen_model::node::topic::{CLEANUP_POLICY, REMOTE_STORAGE_ENABLE};
use flumen_model::{Code, Error, Result};

/// The settings whose reset can cause a [`Deletion`].
const GUARDED_KEYS: [&str; 8] = [
    "retention.ms",
    "retention.bytes",
    CLEANUP_POLICY,
    "min.compaction.lag.ms",
    "delete.retention.ms",
    "queue",
    "queue.order",
    REMOTE_STORAGE_ENABLE,
];

pub(super) fn check(node_client: &mut NodeClient, args: &AlterTopic, before: &Snapshot) -> Result<()> {
    let is_empty = |key: &&str| {
        let last = args.set.iter().rfind(|pair| pair.key == *key);
        last.is_some_and(|pair| pair.value.is_empty()) && args.unset.iter().all(|unset| unset != key)
    };
    let keys = Vec::from_iter(GUARDED_KEYS.into_iter().filter(is_empty));
    if keys.is_empty() || !may_delete(node_client, args, before, &keys)? {
        return Ok(());
    }
    let message = format!(
        "nothing was changed: an empty value resets {}, which could delete records of {}; give a value, or \
         use --unset {} to restore the default",
        keys.join(" and "),
        args.name,
        keys.join(" --unset ")
    );
    Err(Error::new(Code::InvalidSetting, message))
}

/// Whether the reset of `keys` shortens the life of records, or the user sees too little to rule that
/// out.
fn may_delete(
    node_client: &mut NodeClient,
    args: &AlterTopic,
    before: &Snapshot,
    keys: &[&str],
) -> Result<bool> {
    before.check_exists(node_client, &args.name)?;
    let Some(old) = &before.settings else { return Ok(true) };
    let defaults = node_defaults(node_client);
    let mut changes = args.changes();
    let with_resets = predict(old, &changes, defaults.as_ref());
    // The rest of the command may delete records on purpose.
    changes.retain(|(key, _)| !keys.contains(&key.as_str()));
    let without_resets = predict(old, &changes, defaults.as_ref());
    Ok(!Deletion::between(&without_resets, &with_resets).is_empty())
}
