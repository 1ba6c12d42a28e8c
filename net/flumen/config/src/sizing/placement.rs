//! The choice of the shards' CPUs. No I/O, so the same machine and configuration give the same CPUs.
//!
//! A physical core of its own matters more to a shard than a short way to its drive. So each round offers one more
//! thread of every physical core, and within a round a shard prefers its drive's NUMA node.

use flumen_tuning::Cpu;
use std::collections::{BTreeMap, BTreeSet};

/// One CPU of `allowed` for each entry of `drives`, which is the NUMA node of that shard's drive if it is known.
/// Nodes with consecutive values of `spread` get different CPUs while there are enough.
pub(super) fn place(allowed: &[Cpu], drives: &[Option<usize>], spread: usize) -> Vec<usize> {
    assert!(!drives.is_empty() && drives.len() <= allowed.len(), "each core needs a CPU of its own");
    let numa_nodes = Vec::from_iter(BTreeSet::from_iter(allowed.iter().map(|cpu| cpu.numa_node)));
    // Shards without a usable preference stay together, because they exchange messages.
    let usable = Vec::from_iter(drives.iter().map(|node| node.filter(|node| numa_nodes.contains(node))));
    let (common_home, spread) = match usable.iter().flatten().next() {
        Some(node) => (*node, spread),
        None => spread_over_numa_nodes(allowed, drives.len(), spread)
            .unwrap_or((numa_nodes[spread % numa_nodes.len()], spread / numa_nodes.len())),
    };
    let homes = Vec::from_iter(usable.iter().map(|node| node.unwrap_or(common_home)));

    let mut chosen: Vec<Option<usize>> = vec![None; homes.len()];
    for round in rounds(allowed) {
        let mut left_over = Vec::new();
        for node in &numa_nodes {
            let mut offered =
                Vec::from_iter(round.iter().filter(|cpu| cpu.numa_node == *node).map(|cpu| cpu.id));
            let mut waiting =
                Vec::from_iter((0..homes.len()).filter(|at| homes[*at] == *node && chosen[*at].is_none()));
            // A shard whose drive is here comes before one that has no preference.
            waiting.sort_by_key(|shard| usable[*shard].is_none());
            // Each value of `spread` selects another block of as many CPUs as this node needs there.
            let blocks = offered.len().checked_div(waiting.len()).unwrap_or(0);
            offered.rotate_left(spread.checked_rem(blocks).unwrap_or(0) * waiting.len());
            let mut offered = offered.into_iter();
            for shard in waiting {
                chosen[shard] = offered.next();
            }
            left_over.extend(offered);
        }
        for (shard, cpu) in chosen.iter_mut().filter(|cpu| cpu.is_none()).zip(left_over) {
            *shard = Some(cpu);
        }
    }
    chosen.into_iter().map(|cpu| cpu.expect("the rounds offer every allowed CPU")).collect()
}

/// The NUMA node, and the block of `shards` physical cores within it, that `spread` selects among all blocks of the
/// machine. `None` if no NUMA node has so many cores.
fn spread_over_numa_nodes(allowed: &[Cpu], shards: usize, spread: usize) -> Option<(usize, usize)> {
    let mut cores = BTreeMap::<usize, BTreeSet<usize>>::new();
    for cpu in allowed {
        cores.entry(cpu.numa_node).or_default().insert(cpu.physical_core);
    }
    let mut blocks = Vec::new();
    for (node, cores) in cores {
        blocks.extend((0..cores.len() / shards).map(|block| (node, block)));
    }
    blocks.sort_unstable_by_key(|(node, block)| (*block, *node));
    Some(blocks[spread.checked_rem(blocks.len())?])
}

/// The CPUs of an explicit list that run `shards` shards, in its order. If it has more, siblings are left out first.
pub(super) fn select(listed: &[Cpu], shards: usize) -> Vec<usize> {
    let used = BTreeSet::from_iter(rounds(listed).into_iter().flatten().take(shards).map(|cpu| cpu.id));
    listed.iter().map(|cpu| cpu.id).filter(|id| used.contains(id)).take(shards).collect()
}

/// The first allowed thread of each physical core, then the second, and so on. Efficiency cores follow the others.
fn rounds(allowed: &[Cpu]) -> Vec<Vec<Cpu>> {
    let mut threads_seen = BTreeMap::<usize, usize>::new();
    let mut rounds = BTreeMap::<(usize, bool), Vec<Cpu>>::new();
    for cpu in allowed {
        let earlier = threads_seen.entry(cpu.physical_core).or_default();
        rounds.entry((*earlier, cpu.is_efficiency_core)).or_default().push(*cpu);
        *earlier += 1;
    }
    rounds.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_tuning::{Root, Topology};
    use proptest::prelude::*;

    /// NUMA nodes, physical cores and threads per core of servers with 16 to 256 CPUs.
    const SERVERS: [(usize, usize, usize); 7] =
        [(1, 8, 2), (2, 8, 2), (2, 24, 2), (1, 64, 1), (4, 64, 2), (8, 128, 2), (2, 32, 4)];

    /// Reads a server from a sysfs fixture. Siblings are adjacent, or else as far apart as there are cores.
    fn server((nodes, cores, threads): (usize, usize, usize), is_adjacent: bool) -> (Topology, Vec<Cpu>) {
        let directory = tempfile::tempdir().unwrap();
        let put = |path: String, cpus: Vec<usize>| {
            let file = directory.path().join("sys/devices/system").join(path);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, Vec::from_iter(cpus.iter().map(usize::to_string)).join(",")).unwrap();
        };
        let cpus_of = |core: usize| {
            (0..threads)
                .map(move |thread| if is_adjacent { core * threads + thread } else { core + thread * cores })
        };
        put("cpu/online".into(), (0..cores * threads).collect());
        for core in 0..cores {
            for cpu in cpus_of(core) {
                put(format!("cpu/cpu{cpu}/topology/thread_siblings_list"), cpus_of(core).collect());
            }
        }
        for node in 0..nodes {
            let own = (0..cores).filter(|core| core * nodes / cores == node);
            put(format!("node/node{node}/cpulist"), own.flat_map(cpus_of).collect());
        }
        let topology = Topology::read(&Root::at(directory.path()));
        let cpus = (0..cores * threads).map(|id| topology.cpu(id)).collect();
        (topology, cpus)
    }

    fn each_server(test: impl Fn((usize, usize, usize), &Topology, &[Cpu])) {
        for (shape, is_adjacent) in SERVERS.into_iter().flat_map(|shape| [(shape, true), (shape, false)]) {
            let (topology, cpus) = server(shape, is_adjacent);
            test(shape, &topology, &cpus);
        }
    }

    fn physical_cores(topology: &Topology, cpus: &[usize]) -> BTreeSet<usize> {
        cpus.iter().map(|cpu| topology.cpu(*cpu).physical_core).collect()
    }

    #[test]
    fn two_shards_take_two_cores_beside_their_drive_with_either_numbering() {
        assert_eq!(place(&server((2, 8, 2), true).1, &[Some(1); 2], 0), [8, 10]);
        assert_eq!(place(&server((2, 8, 2), false).1, &[Some(1); 2], 0), [4, 5]);
    }

    #[test]
    fn shards_share_a_physical_core_only_when_all_are_taken_and_leave_their_numa_node_only_when_it_is_full() {
        each_server(|(nodes, cores, _), topology, cpus| {
            for shards in [1, 2, 3, cores / nodes, cores, cpus.len()] {
                let drives =
                    Vec::from_iter((0..shards).map(|shard| Some(if shard % 3 == 0 { 0 } else { nodes - 1 })));
                let chosen = place(cpus, &drives, shards * 7);
                assert_eq!(physical_cores(topology, &chosen).len(), shards.min(cores));
                for home in
                    BTreeSet::from_iter(drives.iter().flatten()).into_iter().filter(|_| shards <= cores)
                {
                    let own = Vec::from_iter((0..shards).filter(|shard| drives[*shard] == Some(*home)));
                    let near = own.iter().filter(|shard| topology.cpu(chosen[**shard]).numa_node == *home);
                    assert_eq!(near.count(), own.len().min(cores / nodes));
                }
            }
        });
    }

    #[test]
    fn nodes_of_one_machine_spread_out_and_each_stays_on_one_numa_node() {
        each_server(|(_, cores, _), topology, cpus| {
            let all = Vec::from_iter((0..cores / 2).map(|node| place(cpus, &[None; 2], 1001 + node)));
            assert_eq!(physical_cores(topology, &all.concat()).len(), cores);
            assert!(all.iter().all(|one| topology.cpu(one[0]).numa_node == topology.cpu(one[1]).numa_node));
        });
    }

    #[test]
    fn a_shard_without_a_preference_takes_no_core_from_one_beside_its_drive() {
        let (topology, cpus) = server((2, 4, 2), true);
        let chosen = place(&cpus, &[None, None, None, Some(1)], 0);
        assert_eq!(topology.cpu(chosen[3]).numa_node, 1);
    }

    #[test]
    fn nodes_spread_out_over_numa_nodes_of_unequal_size() {
        let (topology, cpus) = server((2, 4, 2), true);
        let all = Vec::from_iter((1..=3).flat_map(|node| place(&cpus[2..], &[None], node)));
        assert_eq!(physical_cores(&topology, &all).len(), 3);
    }

    #[test]
    fn shards_take_efficiency_cores_only_when_the_others_are_taken() {
        let capacities = [1024, 1005, 446, 446, 446, 446].into_iter().enumerate();
        let arm = capacities
            .map(|(cpu, capacity)| (format!("system/cpu/cpu{cpu}/cpu_capacity"), capacity.to_string()));
        for files in [vec![("cpu_atom/cpus".to_owned(), "2-5".to_owned())], arm.collect()] {
            let directory = tempfile::tempdir().unwrap();
            for (path, text) in files.into_iter().chain([("system/cpu/online".into(), "0-5".into())]) {
                let file = directory.path().join("sys/devices").join(path);
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, text).unwrap();
            }
            let topology = Topology::read(&Root::at(directory.path()));
            let cpus = Vec::from_iter((0..6).map(|id| topology.cpu(id)));
            for spread in 0..6 {
                assert_eq!(place(&cpus, &[None; 2], spread), [0, 1]);
                assert_eq!(place(&cpus, &[None; 3], spread)[..2], [0, 1]);
            }
        }
    }

    #[test]
    fn a_list_with_spare_cpus_leaves_out_siblings() {
        let (_, cpus) = server((1, 8, 2), true);
        assert_eq!(
            [2, 3, 9].map(|shards| select(&cpus[..4], shards)),
            [&[0, 2][..], &[0, 1, 2], &[0, 1, 2, 3]]
        );
    }

    #[test]
    fn other_threads_get_the_other_cores_and_then_the_siblings() {
        each_server(|(_, cores, threads), topology, cpus| {
            let ids = Vec::from_iter(cpus.iter().map(|cpu| cpu.id));
            for (shards, left) in [(2, (cores - 2) * threads), (cores, cores * (threads - 1)), (ids.len(), 0)]
            {
                let chosen = place(cpus, &vec![None; shards], 5);
                assert_eq!(topology.apart_from(&chosen, &ids).len(), left);
            }
        });
    }

    proptest! {
        #[test]
        fn any_mask_gives_distinct_allowed_cpus(
            ids in prop::collection::btree_set(0usize..64, 1..64),
            mut drives in prop::collection::vec(prop::option::of(0usize..6), 1..64),
            spread: usize,
        ) {
            let allowed = Vec::from_iter(ids.iter().map(|&id| Cpu { id, physical_core: id % 32, numa_node: id % 32 / 8, is_efficiency_core: id % 32 > 27 }));
            drives.truncate(allowed.len());
            let chosen = BTreeSet::from_iter(place(&allowed, &drives, spread));
            prop_assert!(chosen.len() == drives.len() && chosen.is_subset(&ids));
            let cores = |cpus: &BTreeSet<usize>| BTreeSet::from_iter(cpus.iter().map(|id| id % 32)).len();
            prop_assert_eq!(cores(&chosen), cores(&ids).min(drives.len()));
        }
    }
}
