//! Failures that others of this trade have had, each as a scenario of its own: what must come together for them is there in
//! every seed, and the rest is drawn.

use super::NODES;
use super::plan::{ClusterPlan, ClusterScenario, Slowness};
use super::trouble::{Kind, Trouble, Whom};
use crate::chance::Chance;
use std::time::Duration;

/// While one node is in trouble for so long, it shows whether the others go on.
const LONG: Duration = Duration::from_secs(10);

/// What a story wants other than a seed would draw it.
pub(super) type Story = fn(&mut Chance, &mut ClusterPlan);

pub(super) const fn story(
    name: &'static str,
    about: &'static str,
    kinds: &'static [Kind],
    story: Story,
) -> ClusterScenario {
    ClusterScenario { name, about, kinds, story: Some(story) }
}

/// All of them.
pub(super) const STORIES: [ClusterScenario; 22] = [
    story(
        "deposed",
        "A leader that others do not hear goes on taking batches; what it took is cut off later, and it may lead again.",
        &[Kind::Mute, Kind::Deaf, Kind::Alone, Kind::Isolate, Kind::Stop],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores) = (1, 2, 1);
            (plan.are_restless, plan.has_operator, plan.members) = (true, false, 0);
            in_turn(rng, plan, Whom::Leader);
        },
    ),
    story(
        "deposed-coordinator",
        "The same, and the leader is the one that coordinates the consumer groups.",
        &[Kind::Mute, Kind::Alone, Kind::Pause, Kind::Stop],
        |rng, plan| {
            plan.committers = if rng.one_in(1, 2) { 1 } else { 5 };
            (plan.partitions, plan.producers, plan.cores) = (1, 1, 1);
            (plan.are_restless, plan.has_operator, plan.members) = (true, false, 0);
            in_turn(rng, plan, Whom::Coordinator);
        },
    ),
    story(
        "starved",
        "A deposed leader gets so little CPU that its timers run slow, and clients still read from it.",
        &[Kind::Starve],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.replicas_min) = (1, 2, 1, 1);
            (plan.are_restless, plan.has_operator, plan.members) = (true, false, 0);
            plan.troubles.truncate(1);
            whoever_leads(rng, plan, (4_000, 5_000));
        },
    ),
    story(
        "deaf-leader",
        "A leader's batches reach its followers and their acks do not come back: its successor commits what it gave up on.",
        &[Kind::Deaf],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.replicas_min) = (1, 2, 1, 1);
            (plan.are_restless, plan.has_operator, plan.members) = (true, false, 0);
            plan.troubles.truncate(1);
            whoever_leads(rng, plan, (4_000, 5_000));
        },
    ),
    story(
        "far-apart",
        "Nodes are far from each other: whoever takes over needs long to learn what the others knew.",
        &[Kind::Kill, Kind::Stop, Kind::Power, Kind::Alone],
        |rng, plan| {
            plan.apart = Duration::from_millis(rng.between(10, 60));
            (plan.are_restless, plan.are_slow, plan.cores) = (true, rng.one_in(1, 2), 1);
            (plan.members, plan.committers, plan.has_operator) = (3, 2, true);
            whoever_leads(rng, plan, (300, 2_500));
            plan.troubles.truncate(3);
            if rng.one_in(1, 2) {
                plan.with_the_members = true;
                plan.troubles.iter_mut().for_each(|trouble| trouble.whom = Whom::Coordinator);
            }
        },
    ),
    story(
        "just-elected",
        "A leader has votes and nothing else yet: whoever gave them has a disk that hangs, or dies, and the leader is cut off.",
        &[Kind::Kill, Kind::HangingDisk, Kind::Alone],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.replicas_min) = (1, 2, 1, 1);
            (plan.are_restless, plan.has_operator) = (rng.one_in(1, 2), false);
            plan.apart = Duration::from_millis(rng.between(5, 40));
            let first = plan.troubles[0].clone();
            let mut next = |kind, whom, least, most| Trouble {
                after: Duration::ZERO,
                kind,
                whom,
                lasts: Duration::from_millis(rng.between(least, most)),
                ..first.clone()
            };
            let hangs = vec![
                next(Kind::Kill, Whom::Leader, 2_500, 4_000),
                next(Kind::HangingDisk, Whom::Voter, 1_200, 1_900),
            ];
            let dies = vec![
                next(Kind::Kill, Whom::Leader, 50, 300),
                next(Kind::Alone, Whom::Next, 1_500, 3_000),
                next(Kind::Kill, Whom::Voter, 20, 50),
            ];
            plan.troubles = if rng.one_in(1, 2) { hangs } else { dies };
            plan.troubles[0].after = first.after;
        },
    ),
    story(
        "quick-leaders",
        "Leaders come and go so quickly that nodes have entries that nobody else knows of.",
        &[Kind::KillAtChange, Kind::PowerAtChange, Kind::Alone],
        |rng, plan| {
            whoever_leads(rng, plan, (100, 1_800));
            plan.troubles
                .iter_mut()
                .for_each(|trouble| trouble.after = trouble.after.min(Duration::from_millis(700)));
        },
    ),
    story(
        "quiet-partition",
        "One partition is hardly written to while others fill the journals that they share with it.",
        &[Kind::Cut, Kind::Kill, Kind::SlowDisk],
        |_, plan| {
            (plan.is_heavy, plan.partitions, plan.producers, plan.cores) = (true, 3, 1, 1);
            plan.troubles.truncate(3);
        },
    ),
    story(
        "old-metadata",
        "Nodes die while topics come and go, and begin again with older metadata.",
        &[Kind::KillAtChange, Kind::PowerAtChange, Kind::Power, Kind::Blackout],
        |rng, plan| {
            (plan.has_operator, plan.with_the_operator) = (true, true);
            // What one shard has written the metadata's may not know yet: theirs is slow.
            (plan.cores, plan.partitions, plan.producers) = (2, 1, 1);
            plan.are_slow = rng.one_in(3, 4);
            plan.slowness =
                Slowness { files: "/shard-00/journal/", per_million: 500_000, most: Duration::from_secs(1) };
            for trouble in &mut plan.troubles {
                trouble.aim.path =
                    if rng.one_in(1, 2) { "/shard-01/journal/" } else { "/journal/" }.to_string();
                trouble.aim.changes = rng.skewed(1, 20);
                trouble.aim.polls = trouble.aim.polls.min(40);
            }
            if rng.one_in(1, 2) {
                (plan.with_first_records, plan.are_slow, plan.members) = (true, true, 0);
                plan.troubles.truncate(2);
                for trouble in &mut plan.troubles {
                    (trouble.kind, trouble.after) = (Kind::Blackout, Duration::ZERO);
                }
            }
        },
    ),
    story(
        "away",
        "A node is away under full load, for longer than others remember what it lacks.",
        &[Kind::Kill, Kind::Isolate, Kind::Power],
        |_, plan| {
            (plan.is_heavy, plan.partitions, plan.producers) = (true, 2, 1);
            plan.troubles.truncate(2);
            plan.troubles[0].lasts = LONG;
        },
    ),
    story(
        "new-beginning",
        "A node that was away begins anew with the state of another one; it dies meanwhile, or leads soon after.",
        &[Kind::Power, Kind::PowerAtChange, Kind::Stop],
        |rng, plan| {
            (plan.is_heavy, plan.are_idle, plan.has_operator) = (true, true, false);
            (plan.partitions, plan.producers, plan.cores) = (1, 2, 1);
            let node = Whom::Node(rng.below(NODES as u64) as usize);
            let first = plan.troubles[0].clone();
            let away = Duration::from_millis(rng.between(1_500, 3_000));
            let next = |kind, whom, after, lasts| Trouble { kind, whom, after, lasts, ..first.clone() };
            let again = Duration::from_millis(rng.between(50, 600));
            let mut aim = first.aim.clone();
            (aim.path, aim.changes) = ("/journal/".to_string(), aim.changes.min(40));
            plan.troubles = vec![next(Kind::Power, node, first.after, away)];
            if rng.one_in(1, 3) {
                plan.are_slow = true;
                let dies = next(Kind::PowerAtChange, node, away + Duration::from_millis(60), again);
                return plan.troubles.push(Trouble { aim, ..dies });
            }
            // When it has all of its records again it leads soon.
            let soon = Duration::from_millis(rng.between(600, 1_600));
            plan.troubles.push(next(Kind::Stop, Whom::Leader, away + soon, again));
            for _ in 0..2 {
                plan.troubles.push(next(Kind::Stop, Whom::Leader, again + soon / 4, again));
            }
        },
    ),
    story(
        "between-write-and-ack",
        "The leader dies between writing batches and acking them, five in flight.",
        &[Kind::KillAtChange, Kind::PowerAtChange],
        |rng, plan| {
            plan.producers = 2;
            whoever_leads(rng, plan, (50, 2_500));
            for trouble in &mut plan.troubles {
                trouble.aim.path = "/journal/".to_string();
                trouble.aim.polls = trouble.aim.polls.min(20);
            }
        },
    ),
    story(
        "too-few",
        "A topic wants all replicas, and one is away: nothing is acked meanwhile.",
        &[Kind::Kill, Kind::Power, Kind::Pause],
        |rng, plan| {
            (plan.replicas_min, plan.cores) = (3, 1);
            plan.troubles.truncate(2);
            for trouble in &mut plan.troubles {
                trouble.lasts = Duration::from_millis(rng.between(4_000, 6_000));
            }
        },
    ),
    story(
        "one-slow-disk",
        "One disk hangs, is full or is slow: the others go on without it.",
        &[Kind::HangingDisk, Kind::FullDisk, Kind::SlowDisk],
        |_, plan| one_by_one(plan),
    ),
    story(
        "one-node",
        "One node is cut off, dead or paused for long: the others go on without it.",
        &[Kind::Kill, Kind::Pause, Kind::Isolate, Kind::Alone, Kind::Deaf, Kind::Mute, Kind::Cut],
        |_, plan| one_by_one(plan),
    ),
    story(
        "at-the-end",
        "Readers wait at the very end of partitions while leaders die, end and stand still.",
        &[Kind::Kill, Kind::Stop, Kind::Pause],
        |rng, plan| whoever_leads(rng, plan, (50, 2_500)),
    ),
    story(
        "rot",
        "Bits of one disk flip while it is read and written.",
        &[Kind::BitRot, Kind::Kill, Kind::Stop],
        |_, plan| plan.troubles[0].kind = Kind::BitRot,
    ),
    story(
        "rotten-leader",
        "Bits of one disk flip, and everything on it is read again and again while its node leads.",
        &[Kind::BitRot, Kind::Stop],
        |_, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.large) = (3, 1, 1, 100);
            (plan.has_rereader, plan.has_operator) = (true, false);
            plan.troubles.truncate(3);
            // What others have is asked for meanwhile.
            plan.troubles.iter_mut().for_each(|one| one.lasts = one.lasts.min(Duration::from_secs(1)));
            (plan.troubles[0].kind, plan.troubles[0].aim.path) = (Kind::BitRot, "/t/".to_string());
            // By then there is more than a cache holds.
            (plan.troubles[0].after, plan.troubles[0].lasts) =
                (Duration::from_secs(1), Duration::from_secs(2));
        },
    ),
    story(
        "new-disk",
        "A disk is lost, and its node begins again with an empty one while others die and are cut off.",
        &[Kind::NewDisk, Kind::Kill, Kind::Alone, Kind::Power],
        |_, plan| {
            plan.cores = plan.cores.min(2);
            plan.troubles.truncate(4);
            // Another one may be lost when everything is there three times again.
            plan.troubles
                .iter_mut()
                .filter(|one| one.kind == Kind::NewDisk)
                .for_each(|one| one.kind = Kind::Kill);
            plan.troubles[0].kind = Kind::NewDisk;
        },
    ),
    story(
        "five-nodes",
        "Two of five nodes are in trouble at once.",
        &[Kind::Kill, Kind::Power, Kind::Isolate, Kind::Alone, Kind::Pause, Kind::Stop],
        |rng, plan| {
            (plan.nodes, plan.cores) = (5, 1);
            for trouble in &mut plan.troubles {
                if matches!(trouble.whom, Whom::Node(_)) {
                    trouble.whom = Whom::Node(rng.below(5) as usize);
                }
            }
        },
    ),
    story(
        "back-again",
        "A leader whose last batches were cut off leads again, and only then their producers send them again.",
        &[Kind::Alone],
        |rng, plan| {
            (plan.partitions, plan.cores, plan.are_loyal) = (1, 1, true);
            (plan.has_operator, plan.members, plan.replicas_min) = (false, 0, 1);
            plan.troubles.truncate(1);
            whoever_leads(rng, plan, (2_000, 3_000));
        },
    ),
    story(
        "queue",
        "Workers accept, release, reject, renew, fall silent and die, while the leaders of their queue come and go.",
        &[
            Kind::Kill,
            Kind::KillAtChange,
            Kind::Stop,
            Kind::Pause,
            Kind::Power,
            Kind::PowerAtChange,
            Kind::Blackout,
            Kind::Alone,
            Kind::Mute,
            Kind::Isolate,
            Kind::SlowDisk,
            Kind::HangingDisk,
        ],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.large) = (1, 1, plan.cores.min(2), 0);
            (plan.has_operator, plan.members, plan.workers) = (false, 0, rng.between(2, 5) as u32);
            plan.apart = Duration::from_millis(rng.below(3) * rng.below(10));
            for trouble in &mut plan.troubles {
                trouble.after += Duration::from_millis(rng.between(200, 1_500));
                trouble.whom = if trouble.whom == Whom::Leader { Whom::QueueLeader } else { trouble.whom };
            }
        },
    ),
];

/// By turns a leader is cut off and one ends, so that the first one may lead again.
fn in_turn(rng: &mut Chance, plan: &mut ClusterPlan, whom: Whom) {
    plan.troubles.truncate(2);
    let mut before = Duration::ZERO;
    for (turn, trouble) in plan.troubles.iter_mut().enumerate() {
        let (least, most) = if turn % 2 == 0 { (1_200, 3_000) } else { (100, 600) };
        trouble.whom = whom;
        trouble.lasts = Duration::from_millis(rng.between(least, most));
        match turn % 2 {
            // Clients reach it, and no other node does: it knows of nobody who has taken over.
            0 if trouble.kind == Kind::Stop || rng.one_in(1, 2) => trouble.kind = Kind::Alone,
            0 => {}
            _ => trouble.kind = Kind::Stop,
        }
        trouble.after = before + Duration::from_millis(rng.between(100, 900));
        before = trouble.lasts;
    }
}

/// Each trouble meets whoever leads then, for a time between two bounds in milliseconds.
fn whoever_leads(rng: &mut Chance, plan: &mut ClusterPlan, (least, most): (u64, u64)) {
    for trouble in &mut plan.troubles {
        trouble.whom = Whom::Leader;
        trouble.lasts = Duration::from_millis(rng.between(least, most));
    }
}

fn one_by_one(plan: &mut ClusterPlan) {
    (plan.is_one_by_one, plan.cores) = (true, plan.cores.min(2));
    plan.troubles.truncate(1);
    plan.troubles.iter_mut().for_each(|trouble| trouble.lasts = LONG);
}
