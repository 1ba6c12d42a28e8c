//! The audit log: one `info` event for each change to a topic, naming the client that requested it.

use flumen_model::limits::CLIENT_ID_BYTES_MAX;
use flumen_model::node::topic::Change;
use std::net::SocketAddr;

/// A change that the controller has committed.
#[derive(Clone, Copy, Debug)]
pub enum TopicChange<'a> {
    /// The client created the topic.
    Created {
        /// The number of partitions.
        partitions: u32,
        /// The requested settings.
        settings: &'a [(String, String)],
    },
    /// The client's Metadata request created the topic.
    AutoCreated {
        /// The number of partitions.
        partitions: u32,
    },
    /// The client changed the topic's settings.
    Altered {
        /// The requested changes.
        changes: &'a [(String, Change)],
        /// Whether all other settings were reset to their defaults.
        resets_others: bool,
    },
    /// The client added partitions.
    PartitionsAdded {
        /// The new total.
        partitions: u32,
    },
    /// The client deleted the topic.
    Deleted,
}

/// Logs a committed change. Do not call this for a request that failed or was only validated. `principal` is
/// `None` on a node without security.
///
/// Client-supplied text goes into fields, which the log formatter escapes, and never into the message.
pub fn log_topic_change(
    topic: &str,
    change: TopicChange<'_>,
    principal: Option<&str>,
    client_id: &str,
    peer: SocketAddr,
) {
    // Kafka allows client ids of 32 KiB.
    let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
    match change {
        TopicChange::Created { partitions, settings } => {
            let settings: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let settings = (!settings.is_empty()).then(|| settings.join(", "));
            tracing::info!(%topic, partitions, settings, principal, client_id, %peer, "created topic");
        }
        TopicChange::AutoCreated { partitions } => {
            tracing::info!(%topic, partitions, principal, client_id, %peer, "auto-created topic");
        }
        // `flumen topic alter --partitions` sends an empty list, which changes nothing.
        TopicChange::Altered { changes: [], resets_others: false } => {}
        TopicChange::Altered { changes, resets_others } => {
            let settings = changes.iter().map(describe).collect::<Vec<_>>().join(", ");
            let resets_others = resets_others.then_some(true);
            tracing::info!(
                %topic,
                settings,
                resets_others,
                principal,
                client_id,
                %peer,
                "altered topic settings"
            );
        }
        TopicChange::PartitionsAdded { partitions } => {
            tracing::info!(%topic, partitions, principal, client_id, %peer, "added partitions to topic");
        }
        TopicChange::Deleted => tracing::info!(%topic, principal, client_id, %peer, "deleted topic"),
    }
}

fn describe((key, change): &(String, Change)) -> String {
    match change {
        Change::Set(value) => format!("{key}={value}"),
        Change::Unset => format!("{key}=(default)"),
        Change::Append(value) => format!("{key}+={value}"),
        Change::Subtract(value) => format!("{key}-={value}"),
    }
}
