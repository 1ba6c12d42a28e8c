//! The API versions that each simulated Kafka client uses, taken from the real clients. The handlers' own
//! tests cover the other versions that the node supports.

use flumen_kafka::Api;
use flumen_kafka::messages::ApiVersionsResponse;

/// The real client whose API versions are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// librdkafka 2.0, as in Debian 12: topics by name, and offsets of one group per request.
    Librdkafka,
    /// The Java client 4.4: topics by id.
    Java,
}

/// The APIs in use, with the versions of librdkafka and of the Java client.
const VERSIONS: [(Api, i16, i16); 24] = [
    (Api::Produce, 7, 13),
    (Api::Fetch, 11, 18),
    (Api::ListOffsets, 7, 10),
    (Api::Metadata, 12, 13),
    (Api::OffsetCommit, 7, 9),
    (Api::OffsetFetch, 7, 9),
    (Api::FindCoordinator, 2, 6),
    (Api::JoinGroup, 5, 9),
    (Api::Heartbeat, 3, 4),
    (Api::LeaveGroup, 1, 5),
    (Api::SyncGroup, 3, 5),
    (Api::InitProducerId, 4, 5),
    (Api::AddPartitionsToTxn, 0, 3),
    (Api::AddOffsetsToTxn, 0, 4),
    (Api::EndTxn, 1, 5),
    (Api::TxnOffsetCommit, 3, 5),
    (Api::DescribeProducers, 0, 0),
    (Api::CreateTopics, 4, 7),
    (Api::DeleteTopics, 1, 6),
    (Api::DeleteRecords, 1, 2),
    (Api::IncrementalAlterConfigs, 1, 1),
    // The first version that each client supported.
    (Api::ShareGroupHeartbeat, 1, 1),
    (Api::ShareFetch, 1, 1),
    (Api::ShareAcknowledge, 1, 1),
];

impl Dialect {
    /// The version that this client uses for an API.
    ///
    /// # Panics
    /// If the simulated clients never use that API.
    pub fn version(self, api: Api) -> i16 {
        let row = VERSIONS.iter().find(|(one, ..)| *one == api);
        let (_, librdkafka, java) = row.unwrap_or_else(|| panic!("no simulated client uses {api:?}"));
        match self {
            Dialect::Librdkafka => *librdkafka,
            Dialect::Java => *java,
        }
    }

    /// The version of the first `ApiVersions` request.
    pub(super) fn opening(self) -> i16 {
        match self {
            Dialect::Librdkafka => 3,
            Dialect::Java => 5,
        }
    }

    pub(super) fn software(self) -> &'static str {
        match self {
            Dialect::Librdkafka => "librdkafka",
            Dialect::Java => "apache-kafka-java",
        }
    }

    /// Asserts that the node advertises every version that this client needs.
    pub(super) fn assert_supported_by(self, node: &ApiVersionsResponse) {
        for (api, ..) in VERSIONS {
            let key = api.row().key;
            let version = self.version(api);
            let spoken = node
                .api_keys
                .iter()
                .any(|row| row.api_key == key && (row.min_version..=row.max_version).contains(&version));
            assert!(spoken, "the node does not advertise {api:?} version {version}");
        }
    }
}
