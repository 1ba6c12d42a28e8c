//! Promotion. The controller checks that nothing would be lost and marks the topics. Each leader then ends
//! its copy with a command in its log, and the controller records where. Any later controller completes what
//! one has begun.

use super::offsets::{Depth, Outcome, QUIET_WITH_MEMBERS};
use super::settings::while_mirrored;
use super::status::{self, QUIET};
use super::{LAST_LOOK_TIMEOUT, Manager, refusal};
use crate::advice;
use crate::api::Response;
use flumen_engine::metadata::{LinkPhase, MirrorChange, MirrorLink, MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::{Mono, Result};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const OFFSETS_INTERVAL: Duration = Duration::from_millis(500);
/// How long a check waits for partitions, in addition to their quiet time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a source gets to show that there is no loss, with `--accept-loss` and without.
const FORCED_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

/// Why topics cannot be promoted, by name.
type Blockers = BTreeMap<String, String>;

/// The result of the checks before a promotion.
#[derive(Default)]
struct Readiness {
    blockers: Blockers,
    /// What applications will notice.
    warnings: Vec<String>,
    losses: Vec<String>,
}

/// The outer error is a mistake in the request. The inner one blocks all topics.
async fn readiness<B: IoBackend>(
    manager: &Manager<B>,
    names: &[String],
    accept_loss: bool,
) -> Result<Result<Readiness>> {
    let mirror = manager.mirror()?;
    manager.check_has_topics(names)?;
    Ok(match mirror.phase {
        phase
            if (!names.is_empty() || phase == MirrorPhase::Promoted)
                && selected(manager, names)?.is_empty() =>
        {
            Ok(Readiness::default())
        }
        MirrorPhase::Promoted => Err(refusal("a topic was created during the promotion, and is not copied")),
        MirrorPhase::Paused => Err(refusal(status::paused(&mirror.name))),
        MirrorPhase::Running => {
            let limit = match accept_loss {
                true => FORCED_CHECK_TIMEOUT + 2 * extra_wait(manager),
                false => CHECK_TIMEOUT,
            };
            let checked =
                timeout(manager.context.backend(), limit, Box::pin(check(manager, names, accept_loss))).await;
            // A change of the controller needs a retry, and says nothing about the source.
            manager.context.view()?;
            checked.unwrap_or_else(|_| Err(refusal("the source does not respond")))
        }
    })
}

fn causes(checked: &Result<Readiness>) -> Vec<String> {
    let all = checked
        .as_ref()
        .map_or_else(|error| vec![error.message.clone()], |ready| ready.blockers.values().cloned().collect());
    status::shortened(all)
}

/// Runs the checks of a promotion. Like any round, they copy the latest offsets and settings.
pub(super) async fn dry_run<B: IoBackend>(manager: &Manager<B>, names: &[String]) -> Result<Response> {
    let _turn = manager.take_turn().await?;
    let checked = readiness(manager, names, false).await?;
    let blockers = causes(&checked);
    let topics = if checked.is_ok() { selected(manager, names)? } else { Vec::new() };
    let Readiness { mut warnings, losses, .. } = checked.unwrap_or_default();
    if !topics.is_empty() {
        match Box::pin(super::verify::without_records(manager, &topics)).await {
            Ok(differences) => warnings.extend(differences),
            Err(error) => warnings.push(format!("failed to compare settings and rights: {}", error.message)),
        }
    }
    // The topics that are promoted already have no other check. The blockers report a source that is down.
    let _ = timeout(manager.context.backend(), LAST_LOOK_TIMEOUT, Box::pin(manager.late_writes.run(manager)))
        .await;
    warnings.extend(status::shortened(manager.late_writes.warnings()));
    Ok(Response { blockers, warnings, losses, ..Response::default() })
}

/// Only a source that does not respond gets the advice to accept a loss.
fn refuse(mirror: &str, names: &[String], checked: &Result<Readiness>) -> flumen_model::Error {
    let mut message = format!(
        "nothing was promoted, because records or offsets could be lost:\n  {}",
        causes(checked).join("\n  ")
    );
    if checked.is_err() {
        let all = Vec::from_iter([mirror].into_iter().chain(names.iter().map(String::as_str)));
        message += &format!(
            "\n\
             If the source is lost, {} permanently ends the copy of {}, without the records and offsets that \
             are not copied yet",
            advice::command("mirror promote", &all, "--accept-loss"),
            if names.is_empty() { "all topics of this mirror" } else { "these topics" }
        );
    }
    refusal(message)
}

/// Promotes these topics, or the whole mirror.
pub(super) async fn promote<B: IoBackend>(
    manager: &Manager<B>,
    names: &[String],
    accept_loss: bool,
) -> Result<Response> {
    let context = &manager.context;
    let _turn = manager.take_turn().await?;
    let mirror = manager.mirror()?;
    let checked = readiness(manager, names, accept_loss).await?;
    if !causes(&checked).is_empty() && !accept_loss {
        return Err(refuse(&mirror.name, names, &checked));
    }
    let topics = selected(manager, names)?;
    let mut with_loss = Vec::new();
    for (topic, link) in topics.iter().filter_map(|topic| Some((topic, topic.active_link()?))) {
        let is_complete =
            checked.as_ref().is_ok_and(|ready| !ready.blockers.contains_key(topic.name.as_str()));
        if !is_complete {
            with_loss.push(topic.name.to_string());
        }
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
                "the promotion has begun, but a partition of {} is unavailable, and follows when it returns; \
                 see `flumen cluster status`",
                topic.name
            )));
        }
        context.backend().sleep(POLL_INTERVAL).await;
    }
    let mut warnings = left_behind(manager, names)?;
    warnings.extend(checked.unwrap_or_default().warnings);
    Ok(Response { promoted_with_loss: with_loss, warnings, ..Response::default() })
}

/// The warnings about topics that applications need, and that a promotion has not made writable copies.
fn left_behind<B: IoBackend>(manager: &Manager<B>, names: &[String]) -> Result<Vec<String>> {
    let view = manager.context.view()?;
    let mirror = manager.mirror()?.name;
    let uncopied = manager.topics.uncopied(manager).into_iter().filter(|_| names.is_empty());
    let uncopied = uncopied.map(|name| format!("{name}: this mirror has copied none of its records"));
    let dead_letters = names.iter().map(|queue| format!("{DEAD_LETTER_PREFIX}{queue}"));
    let read_only = dead_letters
        .filter(|name| manager.has_topic(name) && view.topic(name).is_some_and(|topic| is_mirroring(topic)))
        .map(|name| {
            let command = advice::command("mirror promote", &[&mirror, &name], "");
            format!("{name}: it is still read-only, so rejected jobs stay in their queue; run {command}")
        });
    Ok(status::shortened(uncopied.chain(read_only).collect()))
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

/// By how much the fetches of a large cluster wait longer than those of a small one.
fn extra_wait<B: IoBackend>(manager: &Manager<B>) -> Duration {
    status::FETCH_WAITS_MAX * (manager.context.fetch_wait(&manager.client().source) - crate::FETCH_WAIT.0)
}

/// Copies the offsets until they have stopped moving in the `ready` topics, or should have.
async fn copy_offsets<B: IoBackend>(
    manager: &Manager<B>,
    topics: &[Arc<Topic>],
    ready: &[Arc<Topic>],
    depth: Depth,
) -> Result<Rc<Outcome>> {
    let context = &manager.context;
    let mut deadline = None;
    loop {
        let outcome =
            manager.offsets.run(manager, &manager.client().metadata().await?, topics, depth).await?;
        let deadline = *deadline.get_or_insert(context.now().plus(QUIET_WITH_MEMBERS + OFFSETS_INTERVAL));
        if context.now() >= deadline || !ready.iter().any(|topic| outcome.is_unsettled(topic.name.as_str())) {
            return Ok(outcome);
        }
        context.backend().sleep(OFFSETS_INTERVAL).await;
    }
}

/// Copies the topics' last changes and offsets. An error blocks all of them.
async fn check<B: IoBackend>(manager: &Manager<B>, names: &[String], accept_loss: bool) -> Result<Readiness> {
    let context = &manager.context;
    let extra_wait = extra_wait(manager);
    manager.topics.run(manager, true).await?;
    if !accept_loss {
        Box::pin(manager.security.run(manager)).await;
    }
    let topics = selected(manager, names)?;
    let of_security = Box::pin(manager.security.notices(manager, &topics)).await?;
    let mut blockers =
        settle(manager, &topics, context.now().plus(QUIET + SETTLE_TIMEOUT + extra_wait), None).await?;
    let copied_at = context.now();
    let mut ready =
        Vec::from_iter(topics.iter().filter(|topic| !blockers.contains_key(topic.name.as_str())).cloned());
    // Consumers that still commit lose no record, so they cause no gap in a forced promotion.
    let (awaited, depth) = if accept_loss { (&[][..], Depth::Forced) } else { (&ready[..], Depth::Final) };
    let mut offsets = Box::pin(copy_offsets(manager, &topics, awaited, depth)).await?;
    blockers.extend(of_offsets(&offsets, &ready, depth));
    ready.retain(|topic| !blockers.contains_key(topic.name.as_str()));
    // A partition that has moved since the offsets were copied is not quiet for long enough.
    blockers.extend(
        settle(manager, &ready, context.now().plus(QUIET / 3 * 2 + extra_wait), Some(copied_at)).await?,
    );
    if !accept_loss && blockers.is_empty() {
        // That wait can take seconds, in which a group may have committed.
        offsets = Box::pin(copy_offsets(manager, &topics, &[], depth)).await?;
        blockers = of_offsets(&offsets, &ready, depth);
    }
    for (topic, cause) in last_changes(manager, &ready).await? {
        blockers.entry(topic).or_insert(cause);
    }
    let problems = manager.topics.problems.borrow();
    blockers.extend(
        problems
            .iter()
            .filter(|(topic, _)| is_named(names, topic))
            .map(|(topic, cause)| (topic.clone(), format!("{topic}: {cause}"))),
    );
    let mut warnings = [offsets.notices(), of_security].map(status::shortened).concat();
    if accept_loss && let Some(groups) = offsets.unmatched.cause(|topic| is_named(names, topic)) {
        warnings.push(format!("{groups}; set their offsets with `flumen group reset` before they start"));
    }
    warnings.extend(of_native_workers(&topics));
    Ok(Readiness { blockers, warnings, losses: status::shortened(offsets.losses().collect()) })
}

fn of_native_workers(topics: &[Arc<Topic>]) -> Option<String> {
    let is_queue =
        |topic: &&Arc<Topic>| topic.active_link().is_some_and(|link| link.source_settings.is_queue());
    topics.iter().find(is_queue).map(|queue| {
        format!(
            "the mirror cannot see the native workers of queue {} or of other queues at the source; stop them, \
             or their jobs run on both sides. `flumen queue stats` there must show no running job",
            queue.name
        )
    })
}

fn of_offsets(offsets: &Outcome, topics: &[Arc<Topic>], depth: Depth) -> Blockers {
    let blocker = |topic: &Arc<Topic>| {
        let cause = offsets.blocker(topic.name.as_str(), depth == Depth::Final)?;
        Some((topic.name.to_string(), format!("{}: {cause}", topic.name)))
    };
    topics.iter().filter_map(blocker).collect()
}

/// Finds the topics that have changed at the source during the checks. The log of a replaced leader only
/// seems to be quiet.
async fn last_changes<B: IoBackend>(manager: &Manager<B>, topics: &[Arc<Topic>]) -> Result<Blockers> {
    let all = manager.client().metadata().await?;
    let reports = status::reports(&manager.context, topics, false).await?;
    let find = |topic: &Arc<Topic>| {
        // Its offsets were not copied either.
        let Some(source) = all.source_of(topic) else {
            return Some(format!("{}: a broker of the source does not have it; retry", topic.name));
        };
        if source.partitions.len() > topic.partitions.len() {
            return Some(format!("{}: it has gained a partition at the source; retry", topic.name));
        }
        let stale = topic.partitions.iter().zip(&source.partitions).find(|(own, theirs)| {
            reports[&own.raft_group].as_ref().is_ok_and(|report| report.source_epoch < theirs.leader_epoch)
        });
        match stale {
            Some((own, _)) => Some(format!(
                "{}/{}: its leader at the source has changed; retry in a minute",
                topic.name, own.number
            )),
            None => status::blocker(topic, &reports, Duration::MAX, QUIET),
        }
    };
    Ok(topics.iter().filter_map(|topic| Some((topic.name.to_string(), find(topic)?))).collect())
}

/// Waits until fetches that were sent after this call show that all partitions are complete and quiet.
async fn settle<B: IoBackend>(
    manager: &Manager<B>,
    topics: &[Arc<Topic>],
    deadline: Mono,
    quiet_since: Option<Mono>,
) -> Result<Blockers> {
    let context = &manager.context;
    let began = manager.context.now();
    loop {
        let age_max = context.now().since(began);
        let reports = status::reports(context, topics, false).await?;
        let quiet_min = quiet_since.map_or(QUIET, |since| QUIET.max(context.now().since(since)));
        let blockers = Blockers::from_iter(topics.iter().filter_map(|topic| {
            Some((topic.name.to_string(), status::blocker(topic, &reports, age_max, quiet_min)?))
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
    let reports = status::reports(&manager.context, &topics, false).await?;
    let mut waiting = None;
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
