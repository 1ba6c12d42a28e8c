//! Tests of sizing: a golden file for example machines, and properties that hold on any machine.

use super::plan::Plan;
use super::resources::{Directory, Drive, Resources};
use crate::{Config, Cores, LoadedConfig, Override};
use flumen_model::Code;
use flumen_model::node::limits::{JOURNAL_BYTES_MIN, Limits};
use flumen_tuning::Space;
use proptest::prelude::*;
use std::fmt::Write as _;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// A machine with this many CPUs and plenty of everything else.
fn machine(cpus: usize) -> Resources {
    Resources {
        cpus: (0..cpus).collect(),
        topology: Default::default(),
        spread: 0,
        drives: vec![Drive { numa_node: None, free_bytes: GIB }],
        layout: None,
        cpu_of_disk: None,
        cpu_milli: None,
        memory_bytes: Some(64 * GIB),
        descriptors: (1 << 20, 1 << 20),
        space: Some(Space { free: 900 * GIB, total: 1000 * GIB }),
        memory_disk: None,
        needs_no_flush: false,
        durable_writes_per_second: None,
        directory: Directory::New,
    }
}

fn disk(total_mib: u64, free_mib: u64) -> Option<Space> {
    Some(Space { free: free_mib * MIB, total: total_mib * MIB })
}

fn configured(settings: &[(&str, &str)]) -> Config {
    let given = settings.iter().map(|(key, value)| Override {
        path: (*key).to_owned(),
        text: (*value).to_owned(),
        flag: "--set".to_owned(),
    });
    LoadedConfig::read(None, &given.collect::<Vec<_>>()).unwrap().config
}

type Settings = Vec<(&'static str, &'static str)>;

/// The example machines, each with its explicit settings.
fn machines() -> Vec<(&'static str, Settings, Resources)> {
    let old = |shards, journals| Directory::Formatted { shards, journals_bytes: journals };
    vec![
        ("a small server", vec![], machine(4)),
        ("a workstation with 16 threads", vec![], Resources { memory_bytes: Some(32 * GIB), ..machine(16) }),
        ("the same, with an explicit shard count", vec![("shards", "16")], machine(16)),
        (
            "the same, with explicit cores",
            vec![("cores", "4-15")],
            Resources { cpus: (4..16).collect(), ..machine(16) },
        ),
        (
            "a container with --cpus=2 and 4 GiB on a host with 64 CPUs",
            vec![],
            Resources { spread: 21, cpu_milli: Some(2000), memory_bytes: Some(4 * GIB), ..machine(64) },
        ),
        (
            "a container with --cpus 0.5 and 256 MiB",
            vec![],
            Resources { spread: 1, cpu_milli: Some(500), memory_bytes: Some(256 * MIB), ..machine(4) },
        ),
        (
            "an old directory of 64 shards in a container with two CPUs",
            vec![],
            Resources {
                cpu_milli: Some(1500),
                memory_bytes: Some(8 * GIB),
                directory: old(64, 64 * GIB),
                ..machine(64)
            },
        ),
        (
            "an old directory of one shard on a larger machine",
            vec![],
            Resources { directory: old(1, GIB), ..machine(8) },
        ),
        ("64 cores and four drives", vec![("data", "['/a', '/b', '/c', '/d']")], machine(64)),
        ("more drives than cores", vec![("data", "['/a', '/b', '/c']")], machine(2)),
        (
            "an old directory with a higher shard count in the file",
            vec![("shards", "4")],
            Resources { directory: old(2, GIB), ..machine(4) },
        ),
        (
            "a cluster member",
            vec![("peer", "127.0.0.1:9300")],
            Resources { descriptors: (1024, 65_536), ..machine(8) },
        ),
        ("few descriptors", vec![], Resources { descriptors: (1024, 4096), ..machine(2) }),
        (
            "few descriptors, and an explicit connection limit",
            vec![("limits.connections_max", "20000")],
            Resources { descriptors: (1024, 1024), ..machine(1) },
        ),
        ("a disk of 4.5 GiB", vec![], Resources { space: disk(4500, 4480), ..machine(2) }),
        ("a disk of 700 MB with 572 free", vec![], Resources { space: disk(663, 572), ..machine(2) }),
        (
            "the same disk under an old directory",
            vec![],
            Resources { space: disk(663, 3), directory: old(2, 128 * MIB), ..machine(2) },
        ),
        (
            "the same disk, with thresholds that can never be met",
            vec![("limits.disk_refuse_bytes", "2GiB")],
            Resources { space: disk(663, 572), ..machine(2) },
        ),
        (
            "the same under an old directory",
            vec![("limits.disk_refuse_bytes", "2GiB")],
            Resources { space: disk(663, 300), directory: old(2, 128 * MIB), ..machine(2) },
        ),
        (
            "a large disk that others have filled",
            vec![],
            Resources { space: disk(250_000, 3000), ..machine(2) },
        ),
        (
            "a disk in memory",
            vec![("data", "/dev/shm/x")],
            Resources { memory_disk: Some("tmpfs".to_owned()), ..machine(2) },
        ),
        (
            "a machine that reports no resources",
            vec![],
            Resources { memory_bytes: None, space: None, ..machine(1) },
        ),
    ]
}

#[test]
fn example_machines_match_the_golden_file() {
    let mut text = String::new();
    for (name, settings, resources) in machines() {
        let set: Vec<String> = settings.iter().map(|(key, value)| format!(", {key} = {value}")).collect();
        writeln!(text, "== {name}{}", set.concat()).unwrap();
        match Plan::of(&configured(&settings), &resources) {
            Ok(Plan { lines, warnings, .. }) => {
                lines.iter().for_each(|line| writeln!(text, "{line}").unwrap());
                warnings.iter().for_each(|warning| writeln!(text, "WARNING {warning}").unwrap());
            }
            Err(error) => writeln!(text, "ERROR {:?} {}", error.code, error.message).unwrap(),
        }
    }
    crate::golden::assert_current("src/sizing/golden.txt", &text);
}

#[test]
fn an_explicit_setting_is_kept_even_if_it_equals_the_default() {
    let defaults = Limits::production();
    let limits = [
        ("journal_bytes", "1GiB"),
        ("cache_bytes", "256MiB"),
        ("spin_us", "50"),
        ("limits.connections_max", "20000"),
        ("limits.open_segments_max", "4096"),
        ("limits.disk_warn_bytes", "8GiB"),
        ("limits.disk_refuse_bytes", "2GiB"),
        ("limits.disk_reserve_bytes", "1GiB"),
        ("limits.job_index_bytes", "128MiB"),
    ];
    let directory = Directory::Formatted { shards: 1, journals_bytes: GIB };
    let poor = Resources {
        cpu_milli: Some(100),
        memory_bytes: Some(64 * MIB),
        descriptors: (64, 64),
        space: disk(100, 10),
        directory,
        ..machine(2)
    };
    let kept = Plan::of(&configured(&limits), &poor).unwrap().config;
    assert_eq!((&kept.limits, kept.spin_us), (&defaults, 50));
    let fitted = Plan::of(&Config::default(), &poor).unwrap().config;
    assert!(fitted.limits.cache_bytes < defaults.cache_bytes && fitted.spin_us == 0);
}

#[test]
fn a_disk_with_few_iops_gets_fewer_shards() {
    for (writes, shards) in [(150, 2), (3_000, 3), (90_000, 8)] {
        let resources = Resources { durable_writes_per_second: Some(writes), ..machine(16) };
        assert_eq!(Plan::of(&Config::default(), &resources).unwrap().config.shards, Some(shards));
    }
}

#[test]
fn the_caches_grow_with_the_memory_and_leave_space_for_three_nodes() {
    for (memory_mib, cache_mib) in [(1024, 128), (2300, 256), (25_600, 2560)] {
        let resources = Resources { memory_bytes: Some(memory_mib * MIB), ..machine(2) };
        let fitted = Plan::of(&Config::default(), &resources).unwrap().config;
        assert_eq!(fitted.limits.cache_bytes, cache_mib << 20);
    }
}

#[test]
fn a_restart_on_a_full_disk_keeps_the_thresholds() {
    let with_free = |free| Resources {
        space: Some(Space { free: free * MIB, total: 8 * GIB }),
        directory: Directory::Formatted { shards: 2, journals_bytes: 2 * GIB },
        ..machine(2)
    };
    let thresholds = |free| Plan::of(&Config::default(), &with_free(free)).unwrap().config.limits;
    assert_eq!(thresholds(5000), thresholds(0));
}

/// An upgrade must not reject records that the previous release accepted. That release accepted them with 2
/// GiB free and a reserve of 1 GiB, which either stays as it is or needs new space.
#[test]
fn lowered_thresholds_never_need_more_space_than_the_previous_release() {
    for total in (1..200).map(|gib| gib * GIB) {
        let directory = Directory::Formatted { shards: 1, journals_bytes: GIB };
        let resources = Resources { space: Some(Space { free: 0, total }), directory, ..machine(1) };
        let limits = Plan::of(&Config::default(), &resources).unwrap().config.limits;
        let reserve = limits.disk_reserve_bytes;
        assert!(reserve == GIB || limits.disk_refuse_bytes + reserve <= 2 * GIB, "{total}: {limits:?}");
    }
}

#[test]
fn containers_on_one_host_do_not_all_take_its_first_cpus() {
    let taken = |spread| {
        let resources = Resources { spread, cpu_milli: Some(3000), ..machine(8) };
        Plan::of(&Config::default(), &resources).unwrap().config.cores
    };
    assert_eq!(taken(0), Cores::List(vec![0, 1, 2]));
    assert_eq!(taken(1), Cores::List(vec![3, 4, 5]));
    assert_eq!(taken(98), Cores::List(vec![0, 1, 2]));
}

#[test]
fn a_new_node_knows_the_drive_that_each_shard_will_get() {
    let drives =
        [(1, 3 * GIB), (0, GIB)].map(|(node, free_bytes)| Drive { numa_node: Some(node), free_bytes });
    let resources = Resources { drives: drives.into(), ..machine(8) };
    assert_eq!(resources.numa_nodes_of_shards(4), [1, 0, 1, 1].map(Some));
}

#[test]
fn shard_0_runs_on_the_disks_interrupt_cpu_if_that_is_among_the_chosen_cpus() {
    let taken = |settings, cpu| {
        let resources = Resources { cpu_of_disk: Some(cpu), cpu_milli: Some(3000), ..machine(8) };
        Plan::of(&configured(settings), &resources).unwrap().config.cores
    };
    assert_eq!(taken(&[], 2), Cores::List(vec![2, 0, 1]));
    assert_eq!(taken(&[], 7), Cores::List(vec![0, 1, 2]), "all containers would compete for that CPU");
    assert_eq!(taken(&[("cores", "0-2")], 2), Cores::List(vec![0, 1, 2]), "the cores were set explicitly");
}

prop_compose! {
    fn any_machine()(
        first in 0usize..9, cpus in 1usize..200, here in 0usize..300, milli in prop::option::of(1u64..300_000),
        memory in prop::option::of(1u64..1 << 42), soft in 0u64..1 << 21, more in 0u64..1 << 30,
        total in 0u64..1 << 45, used in 0.0..1.0f64, old in prop::option::of((1u16..300, 64 * MIB..32 * GIB)),
    ) -> Resources {
        Resources {
            cpus: (first..first + cpus).collect(),
            topology: Default::default(),
            spread: here,
            drives: vec![Drive { numa_node: None, free_bytes: GIB }],
            layout: None,
            cpu_of_disk: Some(here / 2),
            cpu_milli: milli,
            memory_bytes: memory,
            descriptors: (soft, soft + more),
            space: Some(Space { free: (total as f64 * used) as u64, total }),
            memory_disk: None,
needs_no_flush: false,
            durable_writes_per_second: milli,
            directory: old.map_or(Directory::New, |(shards, journal)| Directory::Formatted {
                shards,
                journals_bytes: journal * u64::from(shards),
            }),
        }
    }
}

proptest! {
    #[test]
    fn a_node_never_exceeds_the_machines_resources(resources in any_machine()) {
        let plan = match Plan::of(&Config::default(), &resources) {
            Ok(plan) => plan,
            Err(error) => {
                prop_assert!(matches!(error.code, Code::DiskFull | Code::InvalidSetting));
                prop_assert_eq!(resources.directory, Directory::New, "an old directory always starts");
                return Ok(());
            }
        };
        let (limits, full) = (&plan.config.limits, Limits::production());
        let shards = u64::from(plan.config.shards.unwrap());
        let Cores::List(cores) = &plan.config.cores else { panic!("the cores are chosen") };
        prop_assert!(!cores.is_empty() && cores.iter().all(|cpu| resources.cpus.contains(cpu)));
        prop_assert!(cores.len() as u64 <= shards, "every core has a shard");
        prop_assert!(resources.cpu_milli.is_none_or(|milli| cores.len() as u64 <= milli.div_ceil(1000)));
        let caches = limits.cache_bytes as u64 * shards;
        prop_assert!(resources.memory_bytes.is_none_or(|memory| caches <= memory / 4 || limits.cache_bytes as u64 == MIB));
        let used = limits.connections_max as u64 + limits.open_segments_max as u64 * shards;
        let at_least = limits.connections_max == 16 || limits.open_segments_max == 16;
        prop_assert!(used <= resources.descriptors.1 || at_least);
        prop_assert!(limits.disk_warn_bytes >= limits.disk_refuse_bytes);
        prop_assert!(limits.journal_bytes >= JOURNAL_BYTES_MIN && limits.journal_bytes <= full.journal_bytes);
        if resources.directory == Directory::New {
            let taken = limits.journal_bytes * shards + limits.disk_refuse_bytes + limits.disk_reserve_bytes;
            prop_assert!(taken < resources.space.unwrap().free, "there is space for records");
            prop_assert!(limits.journal_bytes * shards <= 4 * GIB);
        }
    }
}
