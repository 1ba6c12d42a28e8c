//! How records are lent: as their queue says to the group that owns it, as in Kafka to any other, and to either as its own
//! settings say where it has some.

use flumen_model::node::limits::{SHARE_GROUP_WINDOW_RECORDS, SHARE_WINDOW_RECORDS};
use flumen_model::node::topic::TopicSettings;
use rkyv::{Archive, Deserialize, Serialize};
use std::time::Duration;

/// A share group, as whoever takes in its name knows it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// Its name. It owns the queue of that name.
    pub name: Box<str>,
    /// What its settings say.
    pub terms: Terms,
}

/// What a share group's own settings say; the default says nothing.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Where it begins in a partition that is new to it. A queue's owner always begins with all that is there.
    pub start: Start,
    /// See [`Rules::lock`].
    pub lock_ms: Option<u64>,
    /// See [`Rules::deliveries_max`].
    pub deliveries_max: Option<u8>,
    /// See [`Rules::window`].
    pub window: Option<u64>,
}

/// Kafka's `share.auto.offset.reset`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// With what comes from now on.
    #[default]
    Latest,
    /// With all that is there.
    Earliest,
    /// With what is younger than so many milliseconds.
    Ago(u64),
}

/// What holds for a share group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// So often a record is delivered before it is given up.
    pub deliveries_max: u8,
    /// The wait before the first delivery, from the time of the record's batch.
    pub delay_ms: u64,
    /// The wait before the second delivery; it doubles each time.
    pub retry_ms: u64,
    /// So long a record is lent before it is free again.
    pub lock: Duration,
    /// Offsets from the first unsettled record to the last that is lent.
    pub window: u64,
    /// What is given up becomes a dead letter. Where nothing is deleted by that, it is only passed by.
    pub has_dead_letters: bool,
}

impl Rules {
    /// Kafka's defaults.
    pub const KAFKA: Rules = Rules {
        deliveries_max: 5,
        delay_ms: 0,
        retry_ms: 0,
        lock: Duration::from_secs(30),
        window: SHARE_GROUP_WINDOW_RECORDS.0,
        has_dead_letters: false,
    };

    /// Of a group with these terms; `owned` are the settings of the queue if it owns it.
    pub fn of(terms: &Terms, owned: Option<&TopicSettings>) -> Rules {
        let usual = owned.map_or(Rules::KAFKA, |queue| Rules {
            deliveries_max: queue.deliveries_max(),
            delay_ms: queue.delay_ms(),
            retry_ms: queue.retry_ms(),
            lock: queue.lock(),
            window: SHARE_WINDOW_RECORDS,
            has_dead_letters: true,
        });
        Rules {
            deliveries_max: terms.deliveries_max.unwrap_or(usual.deliveries_max),
            lock: terms.lock_ms.map_or(usual.lock, Duration::from_millis),
            window: terms.window.unwrap_or(usual.window),
            ..usual
        }
    }
}
