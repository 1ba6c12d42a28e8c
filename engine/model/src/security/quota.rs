//! The entities that byte rate quotas are set on, as in Kafka.

use super::numbered;
use rkyv::{Archive, Deserialize, Serialize};

numbered! {
    /// The traffic that a quota limits, in bytes per second on each node. The names are Kafka's keys.
    QuotaKind, "quota" {
        /// Produced bytes.
        Produce = 0, "producer_byte_rate";
        /// Fetched and pushed bytes.
        Fetch = 1, "consumer_byte_rate";
    }
}

/// One component of a quota's entity.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaName {
    /// Each user or client id that has no quota of its own, separately.
    Default,
    /// One user (without `User:`) or client id.
    Named(String),
}

/// The clients that a quota applies to. At least one component is present, and all clients that agree in the
/// present components share the rate.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity {
    /// The user.
    pub user: Option<QuotaName>,
    /// The client id.
    pub client_id: Option<QuotaName>,
}
