//! The replicas and settings that differ between the two sides because the mirror does not copy them. They are the
//! operator's choice, so `verify` lists them and passes. No I/O.

use flumen_engine::metadata::Topic;
use flumen_kafka::source::{SourceSetting, SourceTopic};
use flumen_model::node::topic::TopicSettings;
use std::collections::BTreeMap;

/// The most findings that are kept. A report shows far fewer.
const FINDINGS_MAX: usize = 1000;

/// Each finding with its first topic and the number of further ones, since a broker's setting applies to all.
#[derive(Default)]
pub(super) struct Uncopied(BTreeMap<String, (String, usize)>);

impl Uncopied {
    /// Adds the remarks of the translation of a topic's settings.
    pub(super) fn add_source_settings(&mut self, topic: &Topic, remarks: Vec<String>) {
        // A queue gets that setting at its promotion, and the operator may have set others here.
        let is_equal = |remark: &str| {
            remark.starts_with("queue=true")
                || topic.settings.pairs().any(|(key, value)| remark.starts_with(&format!("{key}={value}:")))
        };
        for remark in remarks.iter().filter(|remark| !is_equal(remark)) {
            self.add(topic.name.as_str(), format!("the source's setting {remark}"));
        }
    }

    /// Adds a topic's own settings that are not among the `copied` ones, and have another value at the `source`.
    pub(super) fn add_own_settings(
        &mut self,
        topic: &Topic,
        copied: &TopicSettings,
        source: &[SourceSetting],
    ) {
        for (key, value) in topic.settings.pairs() {
            let is_equal = source.iter().any(|theirs| theirs.key == key && theirs.value == value);
            if !is_equal && copied.pairs().all(|(other, _)| other != key) {
                self.add(
                    topic.name.as_str(),
                    format!("the setting {key}={value}, because it is set only here"),
                );
            }
        }
    }

    pub(super) fn add_replicas(&mut self, topic: &Topic, source: &SourceTopic) {
        let here = topic.partitions.iter().map(|partition| partition.target_replicas().len()).min();
        let theirs = source.partitions.iter().map(|partition| partition.replicas).min();
        if let Some((here, theirs)) = here.zip(theirs).filter(|(here, theirs)| here < theirs) {
            let text = format!(
                "{theirs} replicas at the source and {here} here, because replication is this cluster's own"
            );
            self.add(topic.name.as_str(), text);
        }
    }

    pub(super) fn add(&mut self, topic: &str, finding: String) {
        if let Some((_, more)) = self.0.get_mut(&finding) {
            *more += 1;
        } else if self.0.len() < FINDINGS_MAX {
            self.0.insert(finding, (topic.to_owned(), 0));
        }
    }

    pub(super) fn into_lines(self) -> Vec<String> {
        let line = |(finding, (topic, more))| match more {
            0 => format!("{topic}: {finding}"),
            _ => format!("{topic} and {more} more: {finding}"),
        };
        self.0.into_iter().map(line).collect()
    }
}
