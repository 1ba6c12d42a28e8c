//! Fixed seeds through every scenario of three machines, and the same seed twice.
#![forbid(unsafe_code)]

use flumen_sim::cluster::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX};
use flumen_sim::cluster::run::{ClusterVerdict, run};
use flumen_sim::report::EventLog;

const SEEDS_EACH: u64 = if cfg!(debug_assertions) { 1 } else { 2 };

fn verdict(seed: u64, scenario: &str) -> ClusterVerdict {
    let scenario: &'static ClusterScenario = scenario.parse().expect("a scenario of that name");
    run(&ClusterPlan::of(seed, scenario, OUTAGE_MAX), EventLog::kept())
}

fn holds(scenario: &str) {
    for seed in 1..=SEEDS_EACH {
        let verdict = verdict(seed, scenario);
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{}\n{}", verdict.plan, verdict.event_log.join("\n"));
        assert!(verdict.stats.of("records acked") > 0, "{}: nothing was acked", verdict.plan);
        assert!(verdict.stats.of("bytes that two nodes have alike") > 0, "{}", verdict.plan);
    }
}

#[test]
fn three_nodes_keep_every_promise_when_nothing_breaks() {
    holds("calm");
}

#[test]
fn three_nodes_keep_every_promise_when_processes_are_killed() {
    holds("kills");
}

#[test]
fn three_nodes_keep_every_promise_when_the_power_fails() {
    holds("power");
}

#[test]
fn three_nodes_keep_every_promise_when_links_are_cut() {
    holds("links");
}

#[test]
fn three_nodes_keep_every_promise_when_disks_are_slow_or_full() {
    holds("disks");
}

#[test]
fn three_nodes_keep_every_promise_when_everything_breaks() {
    holds("everything");
}

#[test]
fn three_nodes_keep_every_promise_when_clocks_are_wrong() {
    holds("clocks");
}

#[test]
fn what_a_deposed_leader_took_is_acked_by_nobody() {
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
fn a_quiet_partition_does_not_keep_the_journal() {
    holds("quiet-partition");
}

#[test]
fn old_metadata_delete_nothing() {
    holds("old-metadata");
}

#[test]
fn a_node_that_was_away_under_load_is_whole_again() {
    holds("away");
}

#[test]
fn batches_in_flight_are_taken_once_when_the_leader_dies_before_it_acks() {
    holds("between-write-and-ack");
}

#[test]
fn one_slow_or_full_disk_stops_nobody() {
    holds("one-slow-disk");
}

#[test]
fn one_lost_node_stops_nobody() {
    holds("one-node");
}

#[test]
fn readers_at_the_end_are_sent_nowhere_when_leaders_go() {
    holds("at-the-end");
}

#[test]
fn a_deposed_coordinator_tells_and_acks_nothing() {
    holds("deposed-coordinator");
}

#[test]
fn who_takes_over_far_from_the_others_knows_what_they_knew() {
    holds("far-apart");
}

#[test]
fn a_node_that_begins_anew_may_die_meanwhile_and_lead_soon_after() {
    holds("new-beginning");
}

#[test]
fn nothing_is_acked_by_too_few_replicas() {
    holds("too-few");
}

#[test]
fn an_empty_disk_in_the_place_of_a_lost_one_loses_nothing() {
    holds("new-disk");
}

#[test]
fn five_nodes_keep_every_promise_while_two_are_in_trouble() {
    holds("five-nodes");
}

#[test]
fn rot_on_one_disk_is_served_to_nobody() {
    holds("rot");
}

#[test]
fn what_has_rotted_on_a_leader_others_serve() {
    holds("rotten-leader");
}

#[test]
fn a_leader_that_has_votes_and_nothing_else_serves_nothing_old() {
    holds("just-elected");
}

#[test]
fn a_leader_that_is_back_has_forgotten_the_batches_that_were_cut_off() {
    holds("back-again");
}

#[test]
fn a_queue_keeps_its_promises_while_its_leaders_come_and_go() {
    holds("queue");
    assert!(verdict(1, "queue").stats.of("queue: dead letters") > 0);
}

#[test]
fn the_same_seed_of_a_cluster_leaves_the_same_trace() {
    let (one, two) = (verdict(5, "everything"), verdict(5, "everything"));
    assert_eq!((one.trace, one.events, one.stats), (two.trace, two.events, two.stats), "{}", one.plan);
}

#[test]
fn one_node_becomes_a_cluster_whatever_breaks_meanwhile() {
    holds("growing");
}

#[test]
fn moves_that_change_their_aim_lose_nothing_and_leave_nothing_behind() {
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
