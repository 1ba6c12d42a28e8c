//! Fixed seeds of every cluster scenario, and a determinism check.

use crate::cluster_seeds::{holds_in, holds_until, passes, verdict};
use flumen_sim::report::Stats;

const SEEDS_EACH: u64 = 2;

fn holds(scenario: &str) {
    for seed in 1..=SEEDS_EACH {
        let stats = passes(seed, scenario);
        assert!(stats.of("records acked") > 0, "seed {seed} of {scenario}: nothing was acked");
        assert!(stats.of("bytes compared between replicas") > 0, "seed {seed} of {scenario}");
    }
}

#[test]
fn invariants_hold_without_faults() {
    holds("calm");
}

#[test]
fn invariants_hold_when_processes_are_killed() {
    holds("kills");
}

#[test]
fn invariants_hold_when_the_power_fails() {
    holds("power");
}

#[test]
fn invariants_hold_when_links_are_cut() {
    holds("links");
}

#[test]
fn invariants_hold_when_disks_are_slow_or_full() {
    holds("disks");
}

#[test]
fn invariants_hold_under_all_faults() {
    holds("everything");
}

#[test]
fn invariants_hold_when_clocks_are_wrong() {
    holds("clocks");
}

#[test]
fn batches_that_only_a_deposed_leader_has_are_never_acked() {
    holds("deposed");
}

#[test]
fn a_deposed_leader_that_gets_little_cpu_serves_nothing_stale() {
    holds("starved");
}

#[test]
fn a_batch_that_is_refused_as_not_written_is_not_stored() {
    holds("deaf-leader");
}

#[test]
fn leaders_that_come_and_go_quickly_leave_one_history() {
    holds("quick-leaders");
}

#[test]
fn an_idle_partition_does_not_pin_the_journal() {
    holds("quiet-partition");
}

#[test]
fn stale_metadata_deletes_nothing() {
    holds("old-metadata");
}

#[test]
fn a_node_that_was_offline_under_load_catches_up() {
    holds("away");
}

#[test]
fn batches_in_flight_are_stored_once_when_the_leader_dies_before_it_acks() {
    holds("between-write-and-ack");
}

#[test]
fn one_slow_or_full_disk_does_not_stop_the_cluster() {
    holds("one-slow-disk");
}

#[test]
fn writes_resume_in_order_after_a_majority_was_full() {
    holds("full-majority");
}

#[test]
fn one_lost_node_does_not_stop_the_cluster() {
    holds("one-node");
}

#[test]
fn readers_at_the_end_keep_their_offsets_across_leader_changes() {
    holds("at-the-end");
}

#[test]
fn a_deposed_coordinator_serves_no_offsets_and_acks_no_commits() {
    holds("deposed-coordinator");
}

#[test]
fn a_new_leader_behind_slow_links_knows_all_committed_data() {
    holds("far-apart");
}

#[test]
fn a_node_may_crash_during_a_snapshot_install_or_lead_soon_after() {
    holds("new-beginning");
}

#[test]
fn nothing_is_acked_by_too_few_replicas() {
    holds("too-few");
}

#[test]
fn replacing_a_lost_disk_with_an_empty_one_loses_nothing() {
    holds("new-disk");
}

#[test]
fn invariants_hold_while_two_of_five_nodes_are_faulty() {
    holds("five-nodes");
}

#[test]
fn bit_rot_on_one_disk_is_never_served() {
    holds("rot");
}

#[test]
fn other_replicas_serve_what_is_corrupt_on_the_leader() {
    holds("rotten-leader");
}

#[test]
fn a_newly_elected_leader_serves_nothing_stale() {
    holds("just-elected");
}

#[test]
fn a_reelected_leader_has_forgotten_its_truncated_batches() {
    holds("back-again");
}

#[test]
fn queue_invariants_hold_across_leader_changes() {
    holds("queue");
    assert!(verdict(1, "queue").stats.of("queue: dead letters") > 0);
}

#[test]
fn a_user_gets_nothing_once_a_node_has_applied_its_revocation() {
    let mut stats = Stats::default();
    for seed in 1..=3 {
        stats.add(&passes(seed, "security"));
    }
    for activity in ["KafkaProduce", "KafkaFetch", "NativeProduce", "NativeFetch", "NativeSubscribe"] {
        for outcome in ["served", "denied after a revocation"] {
            assert!(stats.of(&format!("security: {activity} {outcome}")) > 0, "{activity} {outcome}");
        }
    }
    assert!(stats.of("security: responses with a throttle time") > 0);
}

#[test]
fn the_same_seed_with_logins_leaves_the_same_trace() {
    let (one, two) = (verdict(4, "security"), verdict(4, "security"));
    assert_eq!((one.trace, one.events, one.violation), (two.trace, two.events, None), "{}", one.plan);
}

#[test]
fn the_same_seed_of_a_cluster_leaves_the_same_trace() {
    let (one, two) = (verdict(5, "everything"), verdict(5, "everything"));
    assert_eq!((one.trace, one.events, one.stats), (two.trace, two.events, two.stats), "{}", one.plan);
}

#[test]
fn one_node_grows_into_a_cluster_under_faults() {
    holds("growing");
}

#[test]
fn redirected_reassignments_lose_nothing_and_leave_no_files() {
    holds("moving");
}

#[test]
fn machines_are_replaced_one_by_one_whether_they_leave_or_die() {
    holds("replacing");
}

#[test]
fn three_nodes_become_fewer_and_three_again() {
    holds("shrinking");
}

#[test]
fn native_workers_keep_the_locks_of_long_jobs() {
    holds_until(
        "native-workers",
        vec![
            "native workers: long jobs delivered once",
            "healthy workers: jobs in order",
            "crashing workers: jobs in order",
        ],
    );
}

#[test]
fn acks_ahead_of_the_leaders_disk_are_durable_and_readable() {
    holds("slow-leader");
}

#[test]
fn a_failed_drive_loses_nothing() {
    holds_until(
        "failed-drive",
        vec!["hardware: nodes that ran without a drive", "hardware: drives replaced"],
    );
}

#[test]
fn followers_serve_only_committed_records_and_reset_no_consumer() {
    holds_until("racks", vec!["hardware: follower_fetch set", "hardware: records read in a rack"]);
}

#[test]
fn five_replicas_keep_serving_without_two_nodes() {
    holds("five-replicas");
}

#[test]
fn hardware_faults_meet_the_other_features() {
    holds_until("hardware", vec!["hardware: drives replaced", "transactions: "]);
}

#[test]
fn a_standby_matches_its_source() {
    holds_in(1, "standby", &["standby: records compared"]);
}

#[test]
#[ignore = "slow"]
fn a_standby_matches_its_source_and_is_promoted() {
    holds_until(
        "standby",
        vec![
            "standby: forced promotions",
            "standby: complete promotions",
            "standby: committed offsets compared",
            "standby: producer ids reused",
        ],
    );
}

#[test]
fn a_tiered_topic_survives_a_faulty_store_and_is_restored() {
    holds_until(
        "tiering",
        vec![
            "tiering: records only in the store",
            "tiering: records of payments compared",
            "tiering: records of receipts compared",
        ],
    );
}

#[test]
fn an_upload_that_is_acked_ahead_of_the_leaders_disk_does_not_stall_the_next() {
    holds_in(23, "tiering", &["debug: a tiering command is committed ahead of the leader's disk"]);
}

#[test]
fn an_impatient_operator_loses_no_acknowledged_record() {
    let commands = vec![
        "impatient: replace all drives",
        "impatient: run a clone",
        "impatient: return to the snapshot",
        "impatient: records read",
    ];
    holds_until("impatient", commands);
}

#[test]
#[ignore = "slow"]
fn an_impatient_operator_keeps_backups_and_finds_a_way_out_by_the_advice() {
    let commands =
        vec!["impatient: back up", "impatient: run a second copy of a node", "impatient: lose a file"];
    holds_until("impatient", commands);
    holds_in(17, "impatient", &["impatient: accepted losses"]);
}

#[test]
fn faults_of_single_connections_leave_one_serving_leader() {
    holds_until("connections", vec!["connections: a link is down", "connections: a new leader serves"]);
}

#[test]
fn an_idle_partition_fails_over_without_a_stale_read_or_a_loss() {
    let faults =
        vec!["idle: a follower is down", "idle: the leader is cut off", "idle: the last write is corrupt"];
    holds_until("idle", faults);
}
