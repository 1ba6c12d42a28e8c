//! The admin requests for the compacted topic: its settings, and deletions of records.

use super::scenarios::{CompactionPlan, Policy};
use super::{CompactedTopic, TOPIC};
use crate::cluster::partition_client::PartitionClient;
use flumen_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use flumen_kafka::{Api, StrBytes, codes};

/// Kafka's resource type for topics.
const OF_TOPIC: i8 = 2;

pub(super) fn settings(plan: &CompactionPlan) -> Vec<(&'static str, String)> {
    let (policy, retention) = match plan.policy {
        Policy::Compact => ("compact", "1"),
        Policy::CompactAndDelete => ("compact,delete", "-1"),
        Policy::EnabledLater => ("delete", "-1"),
        Policy::Alternating => ("compact", "-1"),
    };
    let mut settings = vec![
        ("cleanup.policy", policy.to_owned()),
        ("retention.ms", retention.to_owned()),
        ("retention.bytes", retention.to_owned()),
        ("segment.ms", plan.segment_ms.to_string()),
        ("min.cleanable.dirty.ratio", plan.dirty_ratio.to_owned()),
        ("min.compaction.lag.ms", plan.retention.min_lag.as_millis().to_string()),
        ("delete.retention.ms", plan.retention.tombstones.as_millis().to_string()),
    ];
    settings.extend(plan.max_lag_ms.map(|lag| ("max.compaction.lag.ms", lag.to_string())));
    settings
}

impl CompactedTopic {
    /// Tries once to change a setting, and returns whether it succeeded.
    pub(super) async fn alter(&self, client: &mut PartitionClient, key: &'static str, value: &str) -> bool {
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(value.to_owned().into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(OF_TOPIC)
            .with_resource_name(StrBytes::from_static_str(TOPIC))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response: Option<IncrementalAlterConfigsResponse> =
            client.request(Api::IncrementalAlterConfigs, &request).await;
        let code = response.and_then(|response| Some(response.responses.first()?.error_code));
        self.context.log(|| format!("{TOPIC}: setting {key}={value} returns {code:?}"));
        self.count("settings changed", u64::from(code == Some(codes::NONE)));
        code == Some(codes::NONE)
    }

    /// Tries once to delete the records below an offset.
    pub(super) async fn trim(&self, client: &mut PartitionClient, to: u64) {
        self.history.borrow_mut().trim_requested = to;
        let partition = DeleteRecordsPartition::default().with_offset(to as i64);
        let topic = DeleteRecordsTopic::default().with_name(client.topic()).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
        let response: Option<DeleteRecordsResponse> = client.request(Api::DeleteRecords, &request).await;
        let code =
            response.and_then(|mut response| Some(response.topics.pop()?.partitions.pop()?.error_code));
        self.context.log(|| format!("{TOPIC}: deleting the records below {to} returns {code:?}"));
        self.count("deletions of records", u64::from(code == Some(codes::NONE)));
    }
}
