//! A comparison of the index with a plain list of jobs, and tests of its size.

use super::*;
use proptest::prelude::*;

const BOTH: JobOrder = JobOrder { by_key: true, by_due_time: true };
const NEW: Deliveries = Some((0, UnixMillis(0)));

#[derive(Clone, Debug)]
enum Step {
    /// The gap before each job, its key, and its delay.
    Add(Vec<(u64, u64, i64)>),
    Finish(usize),
    Cancel(u64, u64),
    Trim(u64),
    Wait(i64),
    Spare(bool),
}

fn step() -> impl Strategy<Value = Step> {
    let job = (0..2_u64, prop_oneof![0..6_u64, 6..60_u64], prop_oneof![3 => Just(0), 1 => 1..300_i64]);
    prop_oneof![
        4 => prop::collection::vec(job, 1..60).prop_map(Step::Add),
        8 => (1..20_usize).prop_map(Step::Finish),
        2 => (0..300_u64, 1..30_u64).prop_map(|(first, count)| Step::Cancel(first, count)),
        1 => (0..100_u64).prop_map(Step::Trim),
        3 => (1..100_i64).prop_map(Step::Wait),
        1 => any::<bool>().prop_map(Step::Spare),
    ]
}

fn check(index: &JobIndex, model: &[JobInfo], now: UnixMillis) {
    let mut keys = BTreeSet::new();
    let mut counts = [0; 3];
    for job in model {
        let phase = match job.key.is_some_and(|key| !keys.insert(key)) {
            _ if job.due > now => Phase::Scheduled,
            true => Phase::Blocked,
            false => Phase::Ready,
        };
        assert_eq!(
            index.get(job.offset).map(|known| (known.phase, known.key, known.due)),
            Some((phase, job.key, job.due))
        );
        counts[phase as usize] += 1;
    }
    assert_eq!([Phase::Scheduled, Phase::Blocked, Phase::Ready].map(|phase| index.count(phase)), counts);
    assert!(index.ready().len() >= counts[Phase::Ready as usize].min(index.ready_wanted()));
    assert_eq!(index.next_timer(), model.iter().map(|job| job.due).filter(|due| *due > now).min());
    assert_eq!(index.bytes() == 0, model.is_empty());
}

proptest! {
    #[test]
    fn every_job_has_the_phase_that_its_key_and_due_time_give_it(
        steps in prop::collection::vec(step(), 1..40)
    ) {
        let (mut index, mut model) = (JobIndex::new(BOTH), Vec::<JobInfo>::new());
        let (mut now, mut start) = (UnixMillis(0), Offset(0));
        for step in steps {
            let mut finished = Vec::new();
            match step {
                Step::Add(jobs) => {
                    let (known, mut next) = (model.len(), index.indexed_to);
                    for (gap, key, delay) in jobs {
                        let due = UnixMillis(if delay == 0 { 0 } else { now.0 + delay });
                        model.push(JobInfo { offset: next.plus(gap), key: NonZeroU64::new(key), due });
                        next = next.plus(gap + 1);
                    }
                    index.add(model[known..].iter().map(|job| (*job, NEW)), next);
                }
                Step::Finish(count) => finished.extend(index.ready().iter().take(count).copied().map(only)),
                Step::Cancel(first, count) => finished.push(start.plus(first)..start.plus(first + count)),
                Step::Trim(count) => start = start.plus(count),
                Step::Wait(ms) => now.0 += ms,
                Step::Spare(has_spare) => index.allowance.has_spare = has_spare,
            }
            finished.iter().for_each(|range| index.mark_in_flight(range.clone()));
            finished.iter().for_each(|range| index.remove(range));
            model.retain(|job| {
                job.offset >= start && !finished.iter().any(|range| range.contains(&job.offset))
            });
            index.trim(start, std::iter::empty(), now);
            (0..3).for_each(|_| index.advance(now));
            check(&index, &model, now);
        }
    }
}

#[test]
fn jobs_that_become_due_together_stay_packed_until_workers_need_them() {
    let mut index = JobIndex::new(BOTH);
    let jobs =
        (0..10_000).map(|offset| (JobInfo { offset: Offset(offset), key: None, due: UnixMillis(5) }, NEW));
    index.add(jobs, Offset(10_000));
    let bytes = index.bytes();
    (0..100).for_each(|_| index.advance(UnixMillis(5)));
    assert_eq!((index.count(Phase::Ready), index.ready().len()), (10_000, READY_WANTED_WITH_SPARE));
    assert!(index.bytes() < bytes * 11 / 10);
}

#[test]
fn a_reminder_blocks_its_key_on_both_sides_of_a_large_gap() {
    let mut index = JobIndex::new(BOTH);
    let jobs = [(0, 1, 5), (1, 2, 5), (1 << 40, 3, 5), (2 << 40, 2, 0), (3 << 40, 3, 0)].map(
        |(offset, key, due)| JobInfo {
            offset: Offset(offset),
            key: NonZeroU64::new(key),
            due: UnixMillis(due),
        },
    );
    for job in jobs {
        index.add([(job, NEW)].into_iter(), job.offset.plus(1));
    }
    check(&index, &jobs, UnixMillis(0));
    index.remove(&(Offset(0)..Offset(2 << 40)));
    index.advance(UnixMillis(0));
    check(&index, &jobs[3..], UnixMillis(0));
}

proptest! {
    #[test]
    fn the_backlog_beyond_the_index_is_never_younger_than_its_oldest_ready_job(
        jobs in prop::collection::vec((0..4_u64, prop_oneof![Just(0), 1..150_i64]), 1..20),
        cancelled in prop::collection::vec((1..20_u64, 1..3_u64), 0..6),
        passed in 0..5_u64,
    ) {
        const GAP: u64 = 100;
        let now = UnixMillis(100);
        let mut index = JobIndex::new(BOTH);
        index.advance(now);
        let reminder = JobInfo { offset: Offset(0), key: NonZeroU64::new(1), due: UnixMillis(1000) };
        index.add([(reminder, NEW)].into_iter(), Offset(1));
        let mut model = Vec::new();
        for (number, (key, due)) in (1..).zip(jobs) {
            let offset = Offset(number * GAP);
            model.push(JobInfo { offset, key: NonZeroU64::new(key), due: UnixMillis(due) });
        }
        index.count_ahead(model.iter().copied(), Offset(30 * GAP));
        for (first, count) in cancelled {
            let range = Offset(first * GAP)..Offset((first + count) * GAP);
            index.remove(&range);
            model.retain(|job| !range.contains(&job.offset));
        }
        index.add(std::iter::empty(), Offset(passed * GAP + 1));
        model.retain(|job| job.offset >= index.indexed_to && job.key != reminder.key && job.due <= now);

        let candidates = index.oldest(Offset(0));
        if let Some(job) = model.iter().min_by_key(|job| job.due) {
            let covers = |&(offset, due): &(Offset, UnixMillis)| (due, offset) <= (job.due, job.offset);
            assert!(candidates.iter().any(covers), "{candidates:?} hide {job:?}");
        }
    }
}

#[test]
fn cancelled_blocked_and_scheduled_jobs_beyond_the_index_have_no_age() {
    let job = |offset, key, due| JobInfo {
        offset: Offset(offset),
        key: NonZeroU64::new(key),
        due: UnixMillis(due),
    };
    let mut index = JobIndex::new(BOTH);
    index.advance(UnixMillis(100));
    index.add([(job(0, 1, 500), NEW)].into_iter(), Offset(1));
    let unread = [job(1, 2, 0), job(2, 1, 0), job(3, 1, 0), job(4, 3, 500), job(5, 4, 50)];
    index.count_ahead(unread.into_iter(), Offset(6));
    index.remove(&only(Offset(1)));
    assert_eq!(index.oldest(Offset(0)), [(Offset(5), UnixMillis(50))]);
    index.remove(&only(Offset(5)));
    assert_eq!(index.oldest(Offset(0)), []);
}
