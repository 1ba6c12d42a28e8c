//! The source's groups that read a mirrored topic but match no pattern. After a promotion they start by their
//! `auto.offset.reset`, so a typo in `--groups` can make them skip records.

use super::Round;
use super::selection::is_own_queue;
use crate::advice;
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffsets, SourceGroup};
use flumen_model::node::topic::REDRIVE_GROUP_PREFIX;

/// The most groups whose offsets are read, because a promotion waits for that.
const READ_MAX: usize = 1000;
const NAMED_MAX: usize = 5;

/// Describes those among each broker's `listed` groups; `None` if there are none.
pub(super) async fn find<B: IoBackend>(
    round: &Round<'_, B>,
    listed: &[(i32, Vec<SourceGroup>)],
) -> Option<String> {
    let is_unmatched = |group: &&SourceGroup| {
        !round.client.matches_group(&group.name) && !group.name.starts_with(REDRIVE_GROUP_PREFIX)
    };
    let mut readers = Vec::new();
    let (mut all, mut read) = (0, 0);
    for (broker, groups) in listed {
        let unmatched = groups.iter().filter(is_unmatched);
        let requested = Vec::from_iter(unmatched.clone().take(READ_MAX.saturating_sub(all)).cloned());
        all += unmatched.count();
        let handle = async |group: &SourceGroup, found: GroupOffsets| {
            read += usize::from(found.error == 0);
            if reads_mirrored_topic(round, &group.name, &found) {
                readers.push(format!("{:.255}", group.name));
            }
        };
        // The groups of a failed request count as unread.
        let _ = Box::pin(round.client.offsets(*broker, &requested, false, handle)).await;
    }
    readers.sort();
    let more = readers.len().saturating_sub(NAMED_MAX);
    readers.truncate(NAMED_MAX);
    readers.extend((more > 0).then(|| format!("{more} more")));
    readers.extend((read < all).then(|| format!("perhaps {} whose offsets were not read", all - read)));
    (!readers.is_empty()).then(|| {
        format!(
            "groups that read a mirrored topic but match no pattern, so their offsets are not copied: {}; \
             {} replaces the patterns, so repeat the flag for each one that should stay",
            readers.join(", "),
            advice::command("mirror alter", &[&round.client.mirror.name], "--groups PATTERN")
        )
    })
}

fn reads_mirrored_topic<B: IoBackend>(round: &Round<'_, B>, group: &str, found: &GroupOffsets) -> bool {
    found.topics.iter().any(|(name, offsets)| {
        round.topics.get(name.as_str()).is_some_and(|topic| !is_own_queue(topic, group))
            && offsets.iter().any(|one| one.offset >= 0)
    })
}
