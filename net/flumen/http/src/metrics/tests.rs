//! Tests of the metrics: a golden exposition, and its consistency with the documentation, the dashboard and
//! the alerts.

use super::*;
use flumen_engine::activity::{DiskSpace, QueueDepth, ShardActivity, TopicActivity, Traffic};
use flumen_engine::compaction::{CompactionHoldReason, CompactionMetrics};
use flumen_engine::stalls::StallCounts;
use flumen_engine::{ReplicaLag, RetentionStatus, ShardStatus};
use flumen_log::LogStats;
use flumen_log::journal::Stats;
use flumen_mirror::api::{MirrorStatus, Progress};
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, NodeId, ShardId, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const BUILD: Build = Build { version: "1.2.3", commit: "abc1234" };
const DOCUMENT: &str = include_str!("../../../../../docs/reference/metrics.md");
const ALERTS: &str = include_str!("../../../../../systemd/prometheus-alerts.yml");
const DASHBOARD: &str = include_str!("../../../../../systemd/grafana-dashboard.json");

fn shard(number: u16) -> ShardReport {
    let metrics = flumen_engine::metrics::ConnectionMetrics::default();
    metrics.native.received(100);
    metrics.native.appended(Duration::from_micros(300));
    metrics.kafka.sent(7);
    metrics.kafka.appended(Duration::from_millis(2));
    metrics.kafka.stage_completed(Stage::Commit, Duration::from_micros(40));
    metrics.kafka.connection_refused();
    metrics.kafka.error_sent(&Error::new(Code::DiskFull, "full"));
    metrics.kafka.closed("a \"client\" 1.0", Code::InvalidRequest);
    let traffic = Traffic { bytes_in: 31, records_in: 32, bytes_out: 33, records_out: 34, errors: 35 };
    let topic = |name: &str, queue| TopicActivity {
        name: name.into(),
        bytes: 36,
        records: 37,
        disk_bytes: 38,
        traffic,
        queue,
        ..TopicActivity::default()
    };
    let disk = Some(DiskSpace { total_bytes: 41, free_bytes: 40, full_in_seconds: Some(39) });
    ShardReport {
        is_offline: false,
        shard: ShardId(number),
        activity: ShardActivity {
            cpu_us: Some(1_500_000),
            traffic,
            disk,
            elections: 42,
            directory: "/mnt/\"a\"".to_owned(),
            ..ShardActivity::default()
        },
        topics: vec![
            topic("dlq.jobs", None),
            topic(
                "jobs",
                Some(QueueDepth {
                    ready: 1,
                    acquired: 2,
                    waiting: 3,
                    dead: 4,
                    blocked: 5,
                    scheduled: 6,
                    oldest_age_ms: 5_500,
                }),
            ),
        ],
        partitions: Vec::new(),
        partitions_corrupt: number.into(),
        producer_states: 7,
        early_evictions: 3,
        status: Some(ShardStatus {
            diverged: 0,
            is_drive_slow: number == 1,
            heartbeats: 0,
            records_missing: 70,
            security_version: 0,
            leads: 2,
            available: 2,
            leaderless: 1,
            catching_up: 6,
            lacks_controller: false,
            mismatches: Vec::new(),
            clock_skew_ms: (number == 0).then_some(-1500),
            behind: BTreeMap::from([(NodeId(3), ReplicaLag { replicas: 4, out_of_sync: 3, entries_max: 5 })]),
            controls: (number == 0).then_some(true),
        }),
        journal: Stats { writes: 1, appends: 2, bytes: 8192, padding: 100, ..Stats::default() },
        journal_files_live: 3,
        journal_files_free: 5,
        records_missing: 70,
        retention: RetentionStatus {
            held_bytes: BTreeMap::from([(HoldReason::Clock, 15)]),
            future_timestamp_partitions: 16,
            ..RetentionStatus::default()
        },
        stalls: StallCounts {
            stalls: [0, 0, 2, 0, 1, 0],
            times: [5, 0, 250, 10, 120, 0].map(Duration::from_millis),
        },
        compaction: CompactionMetrics {
            partitions: 17,
            pending: 18,
            dirty_bytes: 19,
            pending_for: Duration::from_secs(20),
            held: BTreeMap::from([(CompactionHoldReason::BadBatch, 21)]),
            passes: 22,
            failures: 23,
            bytes_read: 24,
            bytes_written: 25,
            bytes_freed: 26,
            records_removed: 27,
        },
        log: LogStats {
            segment_flush_bytes: 11,
            bypass_bytes: 7,
            checkpoints: 12,
            files_freed: 13,
            cached_bytes: 14,
            ..LogStats::default()
        },
        is_full: number == 1,
        native: metrics.native.counts(),
        kafka: metrics.kafka.counts(),
    }
}

fn example() -> String {
    let core = |number| CoreReport {
        shards: vec![shard(number)],
        groups_count: 1 - usize::from(number),
        connections: 4,
        metadata: Some(Default::default()),
        coordinator_limits: Vec::from_iter((number == 0).then_some(
            flumen_engine::group_coordinator::LimitUsage {
                name: "groups",
                used: 1,
                max: 10,
                is_reached: false,
            },
        )),
        store: vec![flumen_engine::tiering::StoreHealth {
            requests: vec![flumen_engine::tiering::RequestCounts {
                operation: "read",
                requests: 3,
                failures: 1,
                bytes: 70,
            }],
            ..Default::default()
        }],
        tiers: vec![(
            "orders".into(),
            flumen_engine::tiering::api::TierTotals {
                remote_bytes: 9,
                upload_lag_ms: 1500,
                ..Default::default()
            },
        )],
        mirrors: Vec::from_iter((number == 0).then(|| MirrorStatus {
            name: "old".into(),
            seconds_left: Some(4),
            progress: Progress { lag_records: Some(7), lag_ms: 1500, ..Progress::default() },
            ..MirrorStatus::default()
        })),
        transactions: (number == 0).then_some(flumen_node::TransactionMetrics {
            ids: 3,
            open: 2,
            oldest: Duration::from_millis(2500),
        }),
        ..CoreReport::default()
    };
    let lag = Lag {
        group: "billing".to_owned(),
        records: 9,
        by_topic: [("orders".to_owned(), 9)].into(),
        time: Duration::from_millis(1500),
        unknown_partitions: 2,
    };
    let usage = Usage {
        cpu_seconds: Some(12.5),
        open_fds: Some(40),
        max_fds: Some(1024),
        virtual_bytes: Some(1 << 30),
        resident_bytes: Some(1 << 20),
        start_seconds: Some(1.75e9),
        threads: Some(7),
    };
    let counters = flumen_access::Counters::default();
    counters.login_failures.add(3);
    counters.throttle_ms.add(2500);
    let security = SecurityReport {
        mode: SecurityMode::Observe,
        certificate_expiry: UnixMillis(1_800_000_000_000),
        ca_expiry: UnixMillis(1_900_000_000_000),
        reload_failures: 2,
        is_reload_failing: true,
        crl_expiry: Some(UnixMillis(1_900_000_000_000)),
        oauth_keys: Some(Default::default()),
        counters: &counters,
    };
    text(BUILD, &usage, &[core(0), core(1)], &[lag], Some(&security))
}

fn is_metric(word: &&str) -> bool {
    word.starts_with("flumen_") || word.starts_with("process_")
}

/// The names of the families in an exposition.
fn names(text: &str) -> BTreeSet<&str> {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect()
}

#[test]
fn the_exposition_matches_the_golden_file() {
    crate::golden::assert_current("src/metrics/golden.txt", &example());
}

#[test]
fn a_starting_node_exports_only_its_build_info() {
    let text = text(BUILD, &Usage::default(), &[], &[], None);
    assert_eq!(names(&text), BTreeSet::from(["flumen_build_info"]), "{text}");
}

#[test]
fn every_metric_is_documented_and_nothing_else_is() {
    let names_in = |row: &'static str| row.strip_prefix("| `")?.split('`').next();
    let documented: BTreeSet<&str> = DOCUMENT.lines().filter_map(names_in).filter(is_metric).collect();
    let exposition = example();
    assert_eq!(documented, names(&exposition));
}

#[test]
fn the_dashboard_and_alerts_use_only_existing_metrics() {
    let is_part = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let used =
        [DASHBOARD, ALERTS].into_iter().flat_map(|text| text.split(|char| !is_part(char))).filter(is_metric);
    let exposition = example();
    let shown: BTreeSet<&str> = exposition
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    let unknown: Vec<&str> = used.filter(|name| !shown.contains(name)).collect();
    assert_eq!(unknown, [""; 0]);
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).unwrap();
    assert!(dashboard["panels"].as_array().unwrap().len() > 5);
}

#[test]
fn an_alert_covers_exactly_the_compaction_holds_that_need_an_operator() {
    let faults = CompactionHoldReason::ALL.into_iter().filter(|reason| reason.is_fault());
    let names: Vec<_> = faults.map(CompactionHoldReason::name).collect();
    assert!(
        ALERTS.contains(&format!("flumen_compaction_held_partitions{{reason=~\"{}\"}}", names.join("|")))
    );
}

#[test]
fn the_series_by_topic_are_bounded_and_the_count_shows_it() {
    let names = || (0..10_500).map(|number| format!("t{number}"));
    let topics = names().map(|name| TopicActivity { name, ..TopicActivity::default() }).collect();
    let core = CoreReport { shards: vec![ShardReport { topics, ..shard(0) }], ..CoreReport::default() };
    let lag = Lag {
        group: "g".into(),
        records: 0,
        by_topic: names().zip(0..).collect(),
        time: Duration::ZERO,
        unknown_partitions: 0,
    };
    let text = text(BUILD, &Usage::default(), &[core], &[lag], None);
    assert_eq!((text.matches("topic=").count(), text.contains("flumen_topics 10500")), (80_000, true));
}

#[test]
fn every_alert_has_a_row_in_the_runbook_and_a_rule_test() {
    let runbook = include_str!("../../../../../docs/runbook.md");
    let tests = include_str!("../../../../../systemd/prometheus-alerts.test.yml");
    for alert in ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(
            runbook.contains(&format!("`{alert}`")) && tests.contains(&format!("\"{alert}\"")),
            "{alert}"
        );
    }
}
