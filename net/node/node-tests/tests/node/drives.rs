//! Tests of a standalone node with several data directories, and of `flumen expand`.

use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::{DiskTrigger, MemMachine, MemWorld};
use flumen_model::{Code, RaftGroupId, Result};
use flumen_node::{DataPaths, NodeConfig, on_one_core};
use flumen_simulated_node as simulated;
use flumen_wire::{CreateTopicRequest, MetadataRequest};
use std::time::Duration;

const MIB: u64 = 1 << 20;

pub fn paths(list: &str) -> DataPaths {
    DataPaths::new(list.split(' ').map(Into::into).collect()).unwrap()
}

fn on(list: &str, shards: u16) -> NodeConfig {
    NodeConfig { data: paths(list), ..config(shards) }
}

fn machine(world: &MemWorld) -> MemMachine {
    MemMachine::new(world.clone(), world.files().len() as u64)
}

fn run(world: &MemWorld, list: &str, client: impl AsyncFnOnce(&MemHost) + Send + 'static) {
    let seen = run_node(
        world,
        1,
        1,
        on(list, 2),
        |machine| machine,
        |backend| async move { client(&backend).await },
    );
    assert_eq!(seen.failed.get(), None);
}

/// Returns the directory of each shard.
fn expand_on(machine: MemMachine, list: &str, shards: Option<u16>) -> Result<Vec<usize>> {
    let NodeConfig { data, limits, .. } = on(list, 0);
    let block = on_one_core(machine, move |backend| async move {
        simulated::expand(&backend, &data, shards, &limits).await
    })?
    .superblock;
    Ok((0..block.shards).map(|shard| block.layout.directory_of(flumen_model::ShardId(shard))).collect())
}

async fn create(backend: &MemHost, topic: &str, partitions: u32) -> (Vec<u16>, Vec<RaftGroupId>) {
    let client = NativeClient::connect(backend, 0).await;
    // The records have old timestamps, so retention would free a full drive.
    let settings = vec![("retention.ms".to_owned(), "-1".to_owned())];
    client.call(&CreateTopicRequest { name: topic.into(), partitions, settings }).await.unwrap();
    let metadata = client.call(&MetadataRequest { topics: vec![topic.to_owned()] }).await.unwrap();
    metadata.topics[0].partitions.iter().map(|partition| (partition.shard.0, partition.group)).unzip()
}

/// Interrupts `work` at each of its disk changes, by a kill or a power loss. Of the writes that fill the
/// journal files, it takes a sample.
fn at_every_step(base: &MemWorld, work: impl Fn(MemMachine) -> Result<()>, check: impl Fn(&MemWorld)) {
    let world_at = |changes| {
        let world = base.copy();
        let result =
            work(machine(&world).stop_at_change(DiskTrigger { path: String::new(), changes, polls: 1 }));
        result.map_err(|error| assert_eq!(error.code, Code::Closed, "{error}")).is_err().then_some(world)
    };
    let last = Vec::from_iter(1..512).partition_point(|changes| world_at(*changes).is_some()) as u64;
    assert!(last > 64);
    for changes in (1..=last).filter(|changes| *changes < 6 || changes % 31 == 0 || changes + 20 > last) {
        let killed = world_at(changes).unwrap();
        let crashed = killed.copy();
        crashed.crash(changes);
        for world in [killed, crashed] {
            check(&world);
            world.release_memory();
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_interrupted_expansion_leaves_the_old_node_or_the_new_one_and_can_be_repeated() {
    let base = MemWorld::new();
    fill(&base, 3);
    for list in ["/data", "/data /mnt/b"] {
        at_every_step(
            &base,
            |machine| expand_on(machine, list, Some(2)).map(drop),
            |world| {
                let copy = world.copy();
                assert!(
                    ["/data", list].iter().any(|list| simulated::format(machine(&copy), on(list, 1)).is_ok())
                );
                assert_eq!(
                    expand_on(machine(world), list, Some(2)).unwrap(),
                    [0, paths(list).all().len() - 1]
                );
                world.crash(1);
                world.corrupt("/data/super.A", 100, 1).unwrap();
                run(world, list, async |backend| {
                    let (shards, added) = create(backend, "new", 2).await;
                    assert_eq!(shards, [1, 1]);
                    NativeClient::connect(backend, 1).await.produce(added[0], &["new"]).await.unwrap();
                    let client = NativeClient::connect(backend, 0).await;
                    assert_eq!(client.read_all(client.groups("orders").await[0], 0).await.unwrap().len(), 3);
                });
            },
        );
    }
}

#[test]
#[ignore = "slow"]
fn an_interrupted_first_start_on_two_drives_is_finished_by_the_next() {
    at_every_step(
        &MemWorld::new(),
        |machine| simulated::format(machine, on("/a /b", 2)),
        |world| {
            run(world, "/a /b", async |backend| assert_eq!(create(backend, "new", 2).await.0, [0, 1]));
        },
    );
}

#[test]
fn a_missing_swapped_or_foreign_mount_is_named_and_nothing_is_written() {
    let world = MemWorld::new();
    simulated::format(machine(&world), on("/a /b /c", 3)).unwrap();
    simulated::format(machine(&world), on("/x /y", 2)).unwrap();
    let files = world.files();
    for (list, message) in [
        ("/a /empty /c", "/empty does not hold data directory 2"),
        ("/empty /b /c", "/b belongs to a node that is not in /empty"),
        ("/empty /a", "/a belongs to a node that is not in /empty"),
        ("/a /c /b", "/c is listed as data directory 2, but holds directory 3"),
        ("/b /a /c", "/b is listed as data directory 1, but holds directory 2"),
        ("/a /y /c", "/y does not belong to the node in /a"),
        ("/a /b /c /x", "/x does not belong"),
        ("/a /b", "has 3 data directories, not 2"),
    ] {
        let error = simulated::format(machine(&world), on(list, 4)).unwrap_err();
        assert!(error.message.contains(message), "{list}: {error}");
        assert!(expand_on(machine(&world), list, Some(5)).is_err(), "{list}");
        assert!(simulated::check(machine(&world), paths(list), config(1).limits).is_err(), "{list}");
        assert_eq!(world.files(), files, "{list}");
    }
}

#[test]
fn shards_follow_the_free_space_and_an_impossible_expansion_changes_nothing() {
    let world = MemWorld::new();
    [("/a", 1000), ("/b", 3100), ("/c", 65)].into_iter().for_each(|(path, mib)| world.mount(path, mib * MIB));
    simulated::format(machine(&world), on("/a /b", 4)).unwrap();
    for (list, shards, message) in [
        ("/a /b", 3, "none can be removed"),
        ("/a /b /c", 4, "from 5"),
        ("/a /b", 9999, "to 2048"),
        ("/a /b /c", 5, "/c has 65 MiB free"),
    ] {
        let error = expand_on(machine(&world), list, Some(shards)).unwrap_err();
        assert!(error.message.contains(message), "{error}");
    }
    assert_eq!(expand_on(machine(&world), "/a /b", None).unwrap(), [0, 1, 1, 1]);
    world.mount("/c", 3000 * MIB);
    assert_eq!(expand_on(machine(&world), "/a /b /c", None).unwrap(), [0, 1, 1, 1, 2, 2]);
}

#[test]
fn a_full_drive_stops_only_its_own_partitions_and_gets_no_new_ones() {
    for (full, mount) in [(0, "/a"), (1, "/b")] {
        let world = MemWorld::new();
        let other = 1 - full;
        world.mount(mount, 80 * MIB);
        run(&world, "/a /b", async move |backend| {
            let partitions = create(backend, "old", 2).await.1;
            let client = NativeClient::connect(backend, full).await;
            let mut acked = 0;
            while client.produce(partitions[usize::from(full)], &[&"x".repeat(50_000)]).await.is_ok() {
                acked += 1;
                backend.sleep(Duration::from_millis(10)).await;
            }
            assert!((200..1000).contains(&acked), "{acked}");
            assert_eq!(client.read_all(partitions[usize::from(full)], 0).await.unwrap().len(), acked);
            NativeClient::connect(backend, other)
                .await
                .produce(partitions[usize::from(other)], &["fits"])
                .await
                .unwrap();
            backend.sleep(Duration::from_secs(3)).await;
            assert_eq!(create(backend, "while-full", 2).await.0, [other; 2]);
        });
        world.crash(1);
        run(&world, "/a /b", async move |backend| {
            assert_eq!(create(backend, "restarted", 1).await.0, [other]);
            backend.world().mount(mount, 200 * MIB);
            backend.sleep(Duration::from_secs(10)).await;
            let (shards, partitions) = create(backend, "afterwards", 2).await;
            assert_eq!(shards, [full; 2]);
            NativeClient::connect(backend, full).await.produce(partitions[0], &["fits again"]).await.unwrap();
        });
    }
}
