//! The settings that all clients share: client id, timeouts, backoff and the RNG seed.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use uuid::Uuid;

/// The settings of both the async and the blocking client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The client id in the node's logs and metrics; at most 255 bytes.
    pub client_id: String,
    /// The timeout for connecting, including the handshake.
    pub connect_timeout: Duration,
    /// A connection is closed and reopened if it receives nothing for this long while a response is pending.
    pub request_timeout: Duration,
    /// The total time for a record or an admin request, including all retries. Like Kafka's
    /// `delivery.timeout.ms`.
    pub delivery_timeout: Duration,
    /// The initial retry backoff. It doubles with each retry.
    pub backoff_min: Duration,
    /// The maximum retry backoff.
    pub backoff_max: Duration,
    /// The RNG seed for backoff jitter and for partitioning records without a key. Clients with different
    /// seeds do not retry in step. Random by default.
    pub seed: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            client_id: "flumen-client".to_string(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            seed: random(),
        }
    }
}

pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Independent of the seed, so that members with the same settings get different ids.
pub(crate) fn member_id() -> Uuid {
    Uuid::from_u64_pair(random(), random())
}
