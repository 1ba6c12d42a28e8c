//! Promotion. The controller checks that nothing would be lost and marks the topics. Each leader then ends its copy
//! with a command in its log, and the controller records where. Any later controller completes what one has begun.

use super::settings::while_mirrored;
use super::status::{self, PAUSED, QUIET};
use super::{Manager, refusal};
use flumen_engine::metadata::{LinkPhase, MirrorChange, MirrorLink, MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Mono, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a check waits for partitions, in addition to their quiet time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a source gets to show that there is no loss, with `--accept-loss` and without.
const FORCED_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

/// Why topics cannot be promoted, by name.
type Blockers = BTreeMap<String, String>;

/// Promotes these topics, or the whole mirror. Returns those that may have lost records.
pub(super) async fn promote<B: IoBackend>(
    manager: &Manager<B>,
    names: &[String],
    accept_loss: bool,
) -> Result<Vec<String>> {
    let (context, _turn) = (&manager.context, manager.take_turn().await?);
    let (mirror, view) = (manager.mirror()?, context.view()?);
    if let Some(name) = names
        .iter()
        .find(|name| view.topic(name).and_then(|topic| Some(topic.link.as_ref()?.mirror)) != Some(mirror.id))
    {
        return Err(refusal(format!(
            "mirror {0} has no topic {name:.249}; `flumen mirror status {0}` shows its topics",
            mirror.name
        )));
    }
    let checked = match mirror.phase {
        phase
            if (!names.is_empty() || phase == MirrorPhase::Promoted)
                && selected(manager, names)?.is_empty() =>
        {
            Ok(Blockers::new())
        }
        MirrorPhase::Promoted => Err(refusal("a topic was created during the promotion, and is not copied")),
        MirrorPhase::Paused => Err(refusal(PAUSED)),
        MirrorPhase::Running => {
            let limit = if accept_loss { FORCED_CHECK_TIMEOUT } else { CHECK_TIMEOUT };
            timeout(context.backend(), limit, Box::pin(check(manager, names)))
                .await
                .unwrap_or_else(|_| Err(refusal("the source does not respond")))
        }
    };
    let causes =
        checked.clone().map_or_else(|error| vec![error.message], |blockers| blockers.into_values().collect());
    let (topics, mut with_loss) = (selected(manager, names)?, Vec::new());
    if !causes.is_empty() && !accept_loss {
        return Err(refusal(format!(
            "nothing was promoted, because records or offsets could be lost:\n  {}\nIf the source is lost, pass --accept-loss",
            status::shortened(causes).join("\n  ")
        )));
    }
    for (topic, link) in topics.iter().filter_map(|topic| Some((topic, topic.active_link()?))) {
        let is_complete = checked.as_ref().is_ok_and(|blockers| !blockers.contains_key(topic.name.as_str()));
        with_loss.extend((!is_complete).then(|| topic.name.to_string()));
        let phase = if is_complete { LinkPhase::Promoting } else { LinkPhase::PromotingWithLoss };
        context
            .change(MirrorChange::Link(
                topic.id,
                MirrorLink { phase, since: context.wall(), ..link.clone() },
                Default::default(),
            ))
            .await?;
        tracing::info!(mirror = mirror.name, topic = %topic.name, is_complete, "promoting a mirrored topic");
    }
    if names.is_empty() {
        context.change(MirrorChange::SetPhase(mirror.id, MirrorPhase::Promoted)).await?;
    }
    let deadline = context.now().plus(COMPLETION_TIMEOUT);
    while let Some(topic) = complete(manager).await? {
        if context.now() > deadline {
            return Err(refusal(format!(
                "the promotion has begun, but a partition of {} is unavailable, and follows when it returns; see `flumen cluster status`",
                topic.name
            )));
        }
        context.backend().sleep(POLL_INTERVAL).await;
    }
    Ok(with_loss)
}

fn is_mirroring(topic: &Topic) -> bool {
    topic.active_link().is_some_and(|link| link.phase == LinkPhase::Mirroring)
}

fn is_named(names: &[String], topic: &str) -> bool {
    names.is_empty() || names.iter().any(|name| name == topic)
}

fn selected<B: IoBackend>(manager: &Manager<B>, names: &[String]) -> Result<Vec<Arc<Topic>>> {
    Ok(manager
        .unpromoted()?
        .into_iter()
        .filter(|topic| is_mirroring(topic) && is_named(names, topic.name.as_str()))
        .collect())
}

/// Copies the topics' last changes and offsets. An error blocks all of them.
async fn check<B: IoBackend>(manager: &Manager<B>, names: &[String]) -> Result<Blockers> {
    let context = &manager.context;
    manager.topics.run(manager, true).await?;
    let topics = selected(manager, names)?;
    let mut blockers = settle(manager, &topics, context.now().plus(QUIET + SETTLE_TIMEOUT)).await?;
    let copied = manager.offsets.run(manager, &topics, true).await;
    let ready =
        Vec::from_iter(topics.into_iter().filter(|topic| !blockers.contains_key(topic.name.as_str())));
    match copied {
        // Too short for a partition that has moved in the meantime to become quiet again.
        Ok(()) => blockers.extend(settle(manager, &ready, context.now().plus(QUIET / 3 * 2)).await?),
        Err(error) => blockers.extend(
            ready.iter().map(|topic| (topic.name.to_string(), format!("{}: {}", topic.name, error.message))),
        ),
    }
    for (topic, cause) in former_leaders(manager, &ready).await? {
        blockers.entry(topic).or_insert(cause);
    }
    let problems = manager.topics.problems.borrow();
    blockers.extend(
        problems
            .iter()
            .filter(|(topic, _)| is_named(names, topic))
            .map(|(topic, cause)| (topic.clone(), format!("{topic}: {cause}"))),
    );
    Ok(blockers)
}

/// Finds the topics that are fetched from a replaced leader, whose log only seems to be quiet.
async fn former_leaders<B: IoBackend>(manager: &Manager<B>, topics: &[Arc<Topic>]) -> Result<Blockers> {
    let (all, reports) =
        (manager.client.metadata().await?.topics, status::reports(&manager.context, topics, false).await?);
    let find = |topic: &Arc<Topic>| {
        let source = &all[all.binary_search_by_key(&topic.name.as_str(), |source| &source.name).ok()?];
        let (stale, _) = topic.partitions.iter().zip(&source.partitions).find(|(own, theirs)| {
            reports[&own.raft_group].as_ref().is_ok_and(|report| report.source_epoch < theirs.leader_epoch)
        })?;
        Some((
            topic.name.to_string(),
            format!(
                "{}/{}: its leader at the source has changed; retry in a minute",
                topic.name, stale.number
            ),
        ))
    };
    Ok(topics.iter().filter_map(find).collect())
}

/// Waits until fetches that were sent after this call show that all partitions are complete and quiet.
async fn settle<B: IoBackend>(
    manager: &Manager<B>,
    topics: &[Arc<Topic>],
    deadline: Mono,
) -> Result<Blockers> {
    let (context, began) = (&manager.context, manager.context.now());
    loop {
        let (age_max, reports) = (context.now().since(began), status::reports(context, topics, false).await?);
        let blockers =
            Blockers::from_iter(topics.iter().filter_map(|topic| {
                Some((topic.name.to_string(), status::blocker(topic, &reports, age_max)?))
            }));
        if blockers.is_empty() || context.now() >= deadline {
            return Ok(blockers);
        }
        context.backend().sleep(POLL_INTERVAL).await;
    }
}

/// Records the promotions that all leaders have carried out. Returns a topic that is still waiting.
pub(super) async fn complete<B: IoBackend>(manager: &Manager<B>) -> Result<Option<Arc<Topic>>> {
    let topics = Vec::from_iter(manager.unpromoted()?.into_iter().filter(|topic| !is_mirroring(topic)));
    let (reports, mut waiting) = (status::reports(&manager.context, &topics, false).await?, None);
    for (topic, link) in topics.iter().filter_map(|topic| Some((topic, topic.active_link()?))) {
        let promoted =
            topic.partitions.iter().map(|partition| reports[&partition.raft_group].as_ref().ok()?.promoted);
        match promoted
            .map(|one| one.filter(|(generation, _)| *generation >= link.generation).map(|(_, end)| end))
            .collect()
        {
            Some(ends) => {
                let (deferred, _) = link.source_settings.since(&while_mirrored(&link.source_settings)?);
                manager
                    .context
                    .change(MirrorChange::Link(
                        topic.id,
                        MirrorLink { phase: LinkPhase::Promoted, ends, ..link.clone() },
                        deferred,
                    ))
                    .await?;
            }
            None => waiting = Some(topic.clone()),
        }
    }
    Ok(waiting)
}
