//! The source's groups that read a mirrored topic, but are neither copied nor excluded. They block its
//! promotion, because they would start by their `auto.offset.reset` and could skip records.

use crate::advice;
use crate::manager::client::{SourceClient, SourceView};
use crate::source::check_code;
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffsets, SourceGroup};
use flumen_model::{Code, Result};
use std::collections::{BTreeMap, BTreeSet};

const NAMED_MAX: usize = 5;

#[derive(Clone, Default)]
pub(in crate::manager) struct UnmatchedGroups {
    mirror: String,
    /// The mirrored topics of each group; `None` if the source refuses to show its offsets.
    topics: BTreeMap<String, Option<BTreeSet<String>>>,
    /// Why there may be further groups.
    failure: Option<String>,
}

impl UnmatchedGroups {
    /// `is_relevant` says whether the offsets of a group (its second argument) in a topic have to be copied.
    pub(in crate::manager) async fn find<B: IoBackend>(
        client: &SourceClient<B>,
        source: &SourceView,
        is_relevant: impl Fn(&str, &str) -> bool,
    ) -> UnmatchedGroups {
        let mut found = UnmatchedGroups { mirror: client.mirror.name.clone(), ..UnmatchedGroups::default() };
        if client.groups.may_leave_undecided() {
            found.failure = found.read(client, source, is_relevant).await.err().map(|error| error.message);
        }
        found
    }

    async fn read<B: IoBackend>(
        &mut self,
        client: &SourceClient<B>,
        source: &SourceView,
        is_relevant: impl Fn(&str, &str) -> bool,
    ) -> Result<()> {
        source.coordinators.clone()?;
        for broker in client.source.brokers() {
            let mut groups = client.groups(broker).await?;
            groups.retain(|group| client.is_group_undecided(&group.name));
            let add = async |group: &SourceGroup, found: GroupOffsets| {
                // An unknown group was deleted after the listing.
                let is_readable =
                    found.error == Code::UnknownGroup.kafka() || check_code(found.error, "").is_ok();
                let read = found.topics.into_iter().filter(|(topic, offsets)| {
                    is_relevant(topic, &group.name)
                        && offsets.iter().any(|one| one.offset >= 0 || one.error != 0)
                });
                let topics = is_readable.then(|| BTreeSet::from_iter(read.map(|(topic, _)| topic)));
                if topics.as_ref().is_none_or(|topics| !topics.is_empty()) {
                    self.topics.insert(group.name.clone(), topics);
                }
            };
            Box::pin(client.offsets(broker, &groups, false, add)).await?;
        }
        Ok(())
    }

    /// What remains of an earlier result under the mirror's present patterns.
    pub(super) fn still_undecided<B: IoBackend>(&self, client: &SourceClient<B>) -> UnmatchedGroups {
        let mut remaining = self.clone();
        remaining.topics.retain(|group, _| client.is_group_undecided(group));
        remaining.failure.take_if(|_| !client.groups.may_leave_undecided());
        remaining
    }

    /// Why they block the promotion of the topics for which `is_promoted` holds, and the remedy.
    pub(in crate::manager) fn blocker(&self, is_promoted: impl Fn(&str) -> bool) -> Option<String> {
        let alter = |flags| advice::command("mirror alter", &[&self.mirror], flags);
        Some(format!(
            "{}; copy all groups with {}, or name those that may lose their offsets with {}",
            self.cause(is_promoted)?,
            alter("--groups '.*'"),
            alter("--exclude-groups PATTERN")
        ))
    }

    /// Names those that read a topic for which `is_promoted` holds.
    pub(in crate::manager) fn cause(&self, is_promoted: impl Fn(&str) -> bool) -> Option<String> {
        let mut names = self.topics.iter().filter_map(|(group, topics)| match topics {
            Some(topics) => topics.iter().any(|topic| is_promoted(topic)).then(|| format!("{group:.255}")),
            None => Some(format!("perhaps {group:.255}, whose offsets are unreadable")),
        });
        let mut named = Vec::from_iter(names.by_ref().take(NAMED_MAX));
        if let more @ 1.. = names.count() {
            named.push(format!("{more} more"));
        }
        if named.is_empty() {
            let failure = self.failure.as_ref()?;
            return Some(format!(
                "failed to look for groups that are neither copied nor excluded: {failure}"
            ));
        }
        Some(format!(
            "groups that read a mirrored topic are neither copied nor excluded: {}",
            named.join(", ")
        ))
    }
}
