//! Tests of due times.

use super::order::{Jobs, ORDERED, batch_of, with_jobs};
use super::*;
use flumen_model::batch::Sequence;
use flumen_model::node::limits::SCHEDULED_JOBS_MAX;

const SCHEDULED: (&str, &str) = ("queue.schedule.enable", "true");
const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

impl Jobs {
    fn after(&self, ms: i64) -> Option<String> {
        Some((self.backend.wall_ms() + ms).to_string())
    }
}

#[test]
fn a_job_is_on_time_and_holds_up_only_its_key() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ORDERED], async |jobs| {
        let began = jobs.backend.wall_ms();
        jobs.send(
            Compression::Lz4,
            &[("a", jobs.after(5000)), ("a", None), ("b", jobs.after(2000)), ("c", jobs.after(-1))],
        )
        .await
        .unwrap();
        assert_eq!(jobs.counts().await, [1, 1, 2]);
        for (offset, due) in [(3, 0), (2, 2000), (0, 5000), (1, 5000)] {
            assert_eq!(jobs.take(9000).await, [(offset, 1)]);
            assert!((due..due + 50).contains(&(jobs.backend.wall_ms() - began)), "{offset}");
            jobs.settle(offset, AcknowledgeType::Accept).await;
        }
    });
}

#[test]
fn after_a_restart_jobs_cannot_be_taken_or_accepted_early_and_equal_due_times_keep_the_offset_order() {
    let world = MemWorld::new();
    with_jobs(&world, &[SCHEDULED], async |jobs| {
        let due = jobs.after(60_000);
        for _ in 0..5 {
            jobs.send(Compression::None, &vec![("-", due.clone()); 1000]).await.unwrap();
        }
    });
    with_jobs(&world, &[], async |jobs| {
        assert_eq!(jobs.take(2000).await, []);
        assert_eq!(
            jobs.worker.acknowledge(0, 1, AcknowledgeType::Accept).await.unwrap_err().code,
            Code::NotAcquired
        );
        jobs.sleep(60).await;
        let mut taken = Vec::new();
        for _ in 0..20 {
            taken.extend(jobs.take(0).await);
        }
        assert!(taken == Vec::from_iter((0..5000).map(|offset| (offset, 1))));
    });
}

#[test]
fn a_scheduled_job_is_no_backlog_even_behind_one_and_ages_from_its_due_time() {
    with_jobs(&MemWorld::new(), &[SCHEDULED], async |jobs| {
        let due = jobs.after(3000);
        jobs.send(Compression::None, &[("-", due.clone())]).await.unwrap();
        assert_eq!(stats(&jobs.backend, jobs.place.0).await.since, None);
        jobs.sleep(4).await;
        assert_eq!(stats(&jobs.backend, jobs.place.0).await.since.map(|since| since.0.to_string()), due);
        for _ in 0..40 {
            jobs.send(Compression::None, &vec![("-", None); 500]).await.unwrap();
        }
        jobs.send(Compression::None, &[("-", jobs.after(60_000))]).await.unwrap();
        assert_eq!(jobs.counts().await, [20_001, 0, 1]);
        jobs.trim(20_002).await;
        assert_eq!(jobs.counts().await, [0; 3]);
    });
}

#[test]
fn the_time_to_live_starts_at_the_due_time_and_other_jobs_still_expire() {
    let world = MemWorld::new();
    with_jobs(&world, &[SCHEDULED, ("retention.ms", "20000")], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(60_000)), ("-", None), ("-", jobs.after(5000))])
            .await
            .unwrap();
    });
    with_jobs(&world, &[], async |jobs| {
        for (seconds, counts) in [(45, [0, 0, 1]), (25, [1, 0, 0]), (25, [0; 3])] {
            jobs.sleep(seconds).await;
            assert_eq!(jobs.counts().await, counts);
        }
        assert_eq!(left(&jobs.backend, jobs.place).await, [0; 0]);
    });
}

#[test]
fn due_times_cannot_be_turned_off_while_retention_would_delete_scheduled_jobs() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ("retention.ms", "5000")], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(600_000))]).await.unwrap();
        for change in [(SCHEDULED.0, "false"), (SCHEDULED.0, ""), ("queue", "false")] {
            let request = AlterTopicRequest { name: "jobs".into(), settings: pairs(&[change]) };
            let error = NativeClient::connect(&jobs.backend, 0).await.call(&request).await.unwrap_err();
            assert!(error.message.contains("retention.ms=-1"), "{error}");
        }
        jobs.set(("retention.ms", "-1")).await;
        jobs.set((SCHEDULED.0, "false")).await;
        jobs.sleep(30).await;
        assert_eq!(jobs.take(0).await, [(0, 1)]);
    });
}

#[test]
fn a_queue_with_due_times_cannot_become_a_topic_that_deletes_by_size() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ("retention.bytes", "1000000")], async |jobs| {
        let request = AlterTopicRequest { name: "jobs".into(), settings: pairs(&[("queue", "false")]) };
        let error = NativeClient::connect(&jobs.backend, 0).await.call(&request).await.unwrap_err();
        assert!(error.message.contains("also set retention.bytes=-1"), "{error}");
        jobs.set(("retention.bytes", "-1")).await;
        jobs.set(("queue", "false")).await;
    });
}

#[test]
fn the_time_to_live_of_a_blocked_job_starts_when_its_predecessor_is_due() {
    let world = MemWorld::new();
    with_jobs(&world, &[SCHEDULED, ORDERED, ("retention.ms", "20000")], async |jobs| {
        jobs.send(Compression::None, &[("a", jobs.after(60_000)), ("a", None), ("b", None)]).await.unwrap();
        jobs.sleep(61).await;
        assert_eq!(jobs.take(0).await, [(0, 1)]);
        jobs.settle(0, AcknowledgeType::Accept).await;
    });
    with_jobs(&world, &[], async |jobs| {
        for (seconds, counts) in [(15, [1, 0, 0]), (30, [0; 3])] {
            jobs.sleep(seconds).await;
            assert_eq!(jobs.counts().await, counts);
        }
    });
}

#[test]
fn a_job_beyond_the_index_also_lives_from_the_due_time_of_its_predecessor() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ORDERED, ("retention.ms", "100000")], async |jobs| {
        jobs.send(Compression::None, &[("a", jobs.after(90_000))]).await.unwrap();
        jobs.send(Compression::None, &vec![("-", None); 3000]).await.unwrap();
        jobs.sleep(2).await;
        jobs.send(Compression::None, &[("a", None)]).await.unwrap();
        jobs.sleep(89).await;
        jobs.settle(0, AcknowledgeType::Accept).await;
        for (seconds, counts) in [(70, [1, 0, 0]), (70, [0; 3])] {
            jobs.sleep(seconds).await;
            assert_eq!(jobs.counts().await, counts);
        }
    });
}

#[test]
fn a_reminder_that_becomes_due_does_not_hide_an_older_backlog() {
    with_jobs(&MemWorld::new(), &[SCHEDULED], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(40_000)), ("-", None)]).await.unwrap();
        let before = stats(&jobs.backend, jobs.place.0).await.since;
        jobs.sleep(45).await;
        assert_eq!(stats(&jobs.backend, jobs.place.0).await.since, Some(before.unwrap()));
    });
}

#[test]
fn thousands_of_due_reminders_do_not_hide_an_older_backlog_before_or_after_a_restart() {
    async fn age_ms(jobs: &Jobs) -> i64 {
        jobs.backend.wall_ms() - stats(&jobs.backend, jobs.place.0).await.since.unwrap().0
    }
    for delay_ms in [None, Some(1000)] {
        let world = MemWorld::new();
        with_jobs(&world, &[SCHEDULED], async move |jobs| {
            for _ in 0..40 {
                jobs.send(Compression::None, &vec![("-", jobs.after(40_000)); 500]).await.unwrap();
            }
            jobs.send(Compression::None, &[("-", delay_ms.and_then(|ms| jobs.after(ms)))]).await.unwrap();
            jobs.sleep(45).await;
            assert!(age_ms(&jobs).await > 40_000);
        });
        with_jobs(&world, &[], async |jobs| {
            jobs.counts().await;
            jobs.sleep(2).await;
            assert!(age_ms(&jobs).await > 40_000);
        });
    }
}

#[test]
fn a_new_job_with_a_past_due_time_does_not_hide_an_older_backlog() {
    with_jobs(&MemWorld::new(), &[SCHEDULED], async |jobs| {
        let due = jobs.after(1000);
        jobs.send(Compression::None, &[("-", due.clone())]).await.unwrap();
        jobs.sleep(30).await;
        jobs.send(Compression::None, &[("-", jobs.after(-3_600_000))]).await.unwrap();
        assert_eq!(stats(&jobs.backend, jobs.place.0).await.since.map(|since| since.0.to_string()), due);
    });
}

/// A backlog of 3,000 jobs keeps the index from a reminder and its successor, until `remove` takes the
/// reminder away.
fn check_time_to_live_behind_unread_reminder(remove: impl AsyncFnOnce(&Jobs) + Send + 'static) {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ORDERED, ("retention.ms", "100000")], async |jobs| {
        jobs.send(Compression::None, &vec![("-", None); 3000]).await.unwrap();
        jobs.sleep(2).await;
        jobs.send(Compression::None, &[("a", jobs.after(600_000)), ("a", None)]).await.unwrap();
        jobs.sleep(89).await;
        remove(&jobs).await;
        for (seconds, counts) in [(70, [1, 0, 0]), (70, [0; 3])] {
            jobs.sleep(seconds).await;
            assert_eq!(jobs.counts().await, counts);
        }
    });
}

#[test]
fn a_job_lives_from_the_trim_of_its_unread_predecessor() {
    check_time_to_live_behind_unread_reminder(async |jobs| jobs.trim(3001).await);
}

#[test]
fn a_job_lives_from_the_cancellation_of_its_unread_predecessor() {
    check_time_to_live_behind_unread_reminder(async |jobs| {
        let all = flumen_wire::node::ScanJobsRequest::of(jobs.place.0, None);
        let one = flumen_wire::node::ScanJobsRequest {
            from: Offset(3000),
            end: Offset(3001),
            cancels: true,
            ..all
        };
        jobs.worker.connection.call(&one).await.unwrap();
    });
}

#[test]
fn turning_the_order_off_restarts_the_time_to_live_of_a_blocked_job() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ORDERED, ("retention.ms", "20000")], async |jobs| {
        jobs.send(Compression::None, &[("a", jobs.after(600_000)), ("a", None)]).await.unwrap();
        jobs.sleep(60).await;
        jobs.set((ORDERED.0, "none")).await;
        for (seconds, counts) in [(15, [1, 0, 1]), (30, [0, 0, 1])] {
            jobs.sleep(seconds).await;
            assert_eq!(jobs.counts().await, counts);
        }
    });
}

#[test]
fn a_job_that_the_end_of_the_order_has_unblocked_does_not_expire_with_the_next_leader() {
    for value in ["none", ""] {
        let world = MemWorld::new();
        with_jobs(&world, &[SCHEDULED, ORDERED, ("retention.ms", "600000")], async move |jobs| {
            jobs.send(Compression::None, &[("a", jobs.after(6_000_000)), ("a", None)]).await.unwrap();
            jobs.sleep(700).await;
            jobs.set((ORDERED.0, value)).await;
            jobs.set((ORDERED.0, value)).await;
        });
        with_jobs(&world, &[], async |jobs| {
            for (seconds, counts) in [(500, [1, 0, 1]), (200, [0, 0, 1])] {
                jobs.sleep(seconds).await;
                assert_eq!(jobs.counts().await, counts);
            }
        });
    }
}

#[test]
fn an_invalid_due_time_is_refused_with_every_codec() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ("compression.validation.enable", "false")], async |jobs| {
        let far = jobs.after(32 * 86_400_000).unwrap();
        let long = "1".repeat(40_000);
        for codec in CODECS {
            for due in [
                "",
                "60000",
                "1735689600",
                "-735689600000",
                "1735689600000.0",
                "2025-01-01T00:00:00Z",
                &long,
                &far,
            ] {
                let error =
                    jobs.send(codec, &[("-", jobs.after(1)), ("-", Some(due.to_owned()))]).await.unwrap_err();
                let cause =
                    if due == far { "record 1 is more than 31 days" } else { "record 1 is malformed" };
                assert!(error.code == Code::InvalidBatch && error.message.contains(cause), "{error}");
            }
        }
        jobs.set(("queue.schedule.enable", "false")).await;
        jobs.send(Compression::Lz4, &[("-", Some("soon".into()))]).await.unwrap();
        jobs.set(SCHEDULED).await;
        assert_eq!(jobs.take(0).await, [(0, 1)]);
    });
}

#[test]
fn the_limit_refuses_only_new_scheduled_jobs_also_after_a_restart() {
    let world = MemWorld::new();
    let is_full = async |jobs: &Jobs| {
        for codec in CODECS {
            assert_eq!(
                jobs.send(codec, &[("-", jobs.after(1000))]).await.unwrap_err().code,
                Code::LimitReached
            );
            jobs.send(codec, &[("-", None)]).await.unwrap();
            let [(offset, 1)] = jobs.take(5000).await[..] else { panic!("a due job is held up") };
            jobs.settle(offset, AcknowledgeType::Accept).await;
        }
    };
    with_jobs(&world, &[SCHEDULED], async move |jobs| {
        for (codec, base_sequence) in
            CODECS.into_iter().cycle().zip((0..SCHEDULED_JOBS_MAX as i32).step_by(1000))
        {
            let mut batch = batch_of(jobs.backend.wall_ms(), codec, &vec![("-", jobs.after(60_000)); 1000]);
            batch.set_sequence(Sequence {
                producer_id: flumen_model::ProducerId(7),
                producer_epoch: 0,
                base_sequence,
            });
            let batch = batch.finish();
            jobs.append(batch.clone()).await.unwrap();
            jobs.append(batch).await.expect("a retry does not count");
        }
        is_full(&jobs).await;
    });
    with_jobs(&world, &[], async move |jobs| {
        jobs.sleep(8).await;
        is_full(&jobs).await;
        jobs.sleep(70).await;
        jobs.send(Compression::None, &[("-", jobs.after(9000))]).await.unwrap();
        assert_eq!(jobs.counts().await, [SCHEDULED_JOBS_MAX as u64, 0, 1]);
    });
}

#[test]
fn reminders_do_not_fill_a_bounded_queue_and_outlast_the_finished_jobs_around_them() {
    const BOUND: usize = 200_000;
    let world = MemWorld::new();
    for settings in [&[SCHEDULED, ("retention.bytes", "200000")][..], &[]] {
        with_jobs(&world, settings, async |jobs| {
            for codec in CODECS.into_iter().cycle().take(20) {
                jobs.send(codec, &[("-", None), ("-", jobs.after(300_000)), ("-", None)]).await.unwrap();
                let large = [&[7; 10_000][..]; 5];
                produce_at(&jobs.backend, jobs.place, jobs.backend.wall_ms(), Compression::None, &large)
                    .await
                    .unwrap();
                jobs.sleep(1).await;
                let taken = [jobs.take(0).await, jobs.take(0).await].concat();
                assert_eq!(taken.len(), 7);
                for (offset, _) in taken {
                    jobs.settle(offset, AcknowledgeType::Accept).await;
                }
            }
            let mut offset = Offset(0);
            let mut stored = 0;
            loop {
                let fetch = FetchRequest {
                    group: jobs.place.0,
                    offset,
                    bytes_max: 1 << 20,
                    bytes_min: 0,
                    wait_ms: 0,
                };
                let batches = jobs.worker.connection.call(&fetch).await.unwrap().batches;
                let Some(last) = Batches::new(&batches).last() else { break };
                offset = last.next_offset();
                stored += batches.len();
            }
            assert!((1..BOUND).contains(&stored), "{stored}");
        });
    }
    with_jobs(&world, &[], async |jobs| {
        jobs.sleep(300).await;
        let taken = [jobs.take(0).await, jobs.take(0).await].concat();
        assert_eq!(taken, Vec::from_iter((0..40).map(|round| (8 * round + 1, 1))));
    });
}

#[test]
fn unfinished_jobs_still_fill_a_queue_that_removes_its_finished_ones() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ("retention.bytes", "200000")], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(300_000)), ("-", None)]).await.unwrap();
        assert_eq!(jobs.take(1000).await, [(1, 1)]);
        jobs.settle(1, AcknowledgeType::Accept).await;
        let mut accepted = 0;
        for _ in 0..40 {
            let produced = produce_at(
                &jobs.backend,
                jobs.place,
                jobs.backend.wall_ms(),
                Compression::None,
                &[&[7; 10_000]],
            );
            accepted += usize::from(produced.await.is_ok());
            jobs.sleep(1).await;
        }
        assert!((20..=22).contains(&accepted), "{accepted}");
        assert_eq!(jobs.send(Compression::None, &[("-", None)]).await.unwrap_err().code, Code::DiskFull);
    });
}

#[test]
fn a_producer_gets_a_retriable_error_until_the_finished_jobs_are_removed() {
    with_jobs(&MemWorld::new(), &[SCHEDULED], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(300_000))]).await.unwrap();
        for offset in 1..=20 {
            produce_at(&jobs.backend, jobs.place, jobs.backend.wall_ms(), Compression::None, &[&[7; 10_000]])
                .await
                .unwrap();
            assert_eq!(jobs.take(1000).await, [(offset, 1)]);
            jobs.settle(offset, AcknowledgeType::Accept).await;
        }
        jobs.set(("retention.bytes", "50000")).await;
        assert_eq!(jobs.send(Compression::None, &[("-", None)]).await.unwrap_err().code, Code::Busy);
        jobs.sleep(2).await;
        jobs.send(Compression::None, &[("-", None)]).await.unwrap();
    });
}

#[test]
fn a_finished_last_job_does_not_keep_its_queue_full() {
    with_jobs(&MemWorld::new(), &[SCHEDULED, ("retention.bytes", "10000")], async |jobs| {
        jobs.send(Compression::None, &[("-", jobs.after(300_000))]).await.unwrap();
        for offset in 1..=3 {
            produce_at(
                &jobs.backend,
                jobs.place,
                jobs.backend.wall_ms(),
                Compression::None,
                &[&vec![7; 30_000]],
            )
            .await
            .unwrap();
            assert_eq!(jobs.take(1000).await, [(offset, 1)]);
            jobs.settle(offset, AcknowledgeType::Accept).await;
            jobs.sleep(3).await;
        }
    });
}
