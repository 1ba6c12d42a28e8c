//! The warning of a source that has records beyond a promotion. A mirror cannot fence a forgotten producer
//! there.

use super::Manager;
use super::topics::origin;
use flumen_engine::metadata::{LinkPhase, MirrorLink, MirrorPhase};
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_io::IoBackend;
use flumen_kafka::source::Bound;
use flumen_model::{PartitionNumber, Result};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The source is watched for this long after a topic's promotion, and while the mirror copies others.
const WATCH_MS: i64 = 86_400_000;

#[derive(Default)]
pub(super) struct LateWrites {
    /// By topic, the offsets that the source has beyond the copy.
    records: RefCell<BTreeMap<String, u64>>,
    /// The matching topics that this cluster lacks after the promotion of the whole mirror, and recreated
    /// ones.
    new_topics: RefCell<Vec<String>>,
}

impl LateWrites {
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |(topic, records): (&String, &u64)| {
            format!(
                "{topic}: the source has {records} records beyond the promotion, which are not in this \
                 cluster; stop its producers there, and save those records"
            )
        };
        let missing = |topic| {
            format!(
                "{topic}: the source has this topic, but the mirror no longer copies it after the promotion"
            )
        };
        self.records
            .borrow()
            .iter()
            .map(warning)
            .chain(self.new_topics.borrow().iter().map(missing))
            .collect()
    }

    /// An error is expected once the source is shut down. The findings then stay.
    pub(super) async fn run<B: IoBackend>(&self, manager: &Manager<B>) -> Result<()> {
        let view = manager.context.view()?;
        let client = manager.client();
        let now = manager.context.wall();
        let is_over = manager.mirror()?.phase == MirrorPhase::Promoted;
        let is_watched = |link: &MirrorLink| {
            link.phase == LinkPhase::Promoted && (!is_over || now.0.saturating_sub(link.since.0) < WATCH_MS)
        };
        let watched = Vec::from_iter(view.topics_of_mirror(manager.id).filter(|(_, link)| is_watched(link)));
        if watched.is_empty() {
            return Ok(());
        }
        let metadata = client.metadata().await?;
        let new = metadata.topics.iter().filter(|source| is_over && view.topic(&source.name).is_none());
        let recreated = watched.iter().filter(|(topic, _)| metadata.source_of(topic).is_none());
        let recreated = recreated.filter_map(|(topic, _)| metadata.topic(topic.name.as_str()));
        self.new_topics.replace(new.chain(recreated).map(|source| source.name.clone()).collect());
        let ends = client
            .bounds(
                Bound::End,
                &Vec::from_iter(watched.iter().filter_map(|(topic, _)| metadata.source_of(topic))),
            )
            .await;
        for (topic, link) in watched {
            // The source may have gained partitions since.
            let partitions = metadata.source_of(topic).map_or(0, |source| source.partitions.len() as u32);
            let beyond = (0..partitions).map(PartitionNumber).filter_map(|number| {
                Some(
                    OffsetGaps::default()
                        .count(link.end_of(number)..ends.of(topic.name.as_str(), number).ok()?),
                )
            });
            let name = topic.name.to_string();
            let records = beyond.sum();
            if records == 0 || self.records.borrow().get(&name) == Some(&records) {
                continue;
            }
            // On the way back, the source copies this cluster's own records.
            if origin(&client, topic).await?.is_some_and(|(since, _)| since >= link.since) {
                self.records.borrow_mut().remove(&name);
            } else if self.records.borrow_mut().insert(name, records).is_none() {
                tracing::warn!(
                    mirror = client.mirror.name,
                    topic = %topic.name,
                    "the source has records beyond the promotion; stop its producers there"
                );
            }
        }
        Ok(())
    }
}
