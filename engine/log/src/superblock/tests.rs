//! Tests of the superblock: its encoding, its two copies, and the formats that it rejects.

use super::*;
use flumen_io::Machine;
use flumen_io::mem::{DiskOp, MemBackend, MemMachine, MemWorld};
use std::sync::mpsc;
use std::time::Duration;

mod member;

const DIR: &str = "/data";

fn sample() -> Superblock {
    Superblock {
        sequence: 0x0102_0304_0506_0708,
        format_version: 1,
        reader_version_min: 1,
        finalized_version: 1,
        features: 0,
        directory_id: Uuid::from_bytes([0xd1; 16]),
        cluster_id: Uuid::nil(),
        node_name: "node-ä".into(),
        shards: 0x0203,
        layout: Default::default(),
        journal_files: 8,
        journal_file_bytes: 128 << 20,
        created_ms: 0x1112_1314_1516_1718,
        member: None,
    }
}

#[test]
fn the_superblock_has_exactly_these_bytes() {
    let mut block = [0xff; BLOCK_BYTES];
    sample().encode(&mut block);
    let mut golden = vec![0; 4];
    golden.extend(b"\x01\0\0\0FLUMEN\0S\x01\0\0\0\x01\0\0\0");
    golden.extend([8, 7, 6, 5, 4, 3, 2, 1]);
    golden.extend([0; 8]);
    golden.extend([0xd1; 16]);
    golden.extend([0; 16]);
    golden.extend([0x18, 0x17, 0x16, 0x15, 0x14, 0x13, 0x12, 0x11]);
    golden.extend([0, 0, 0, 8, 0, 0, 0, 0]);
    golden.extend([8, 0, 0, 0, 3, 2, 7, 0]);
    golden.extend("node-ä".bytes());
    golden.resize(BLOCK_BYTES, 0);
    let crc = crc32c::crc32c(&golden[4..]);
    golden[..4].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(block.to_vec(), golden);
    assert_eq!(crc, GOLDEN_CRC);
    assert_eq!(Superblock::decode(&block), Some(sample()));
}

const GOLDEN_CRC: u32 = 1_719_303_895;

#[test]
fn any_flipped_bit_invalidates_a_copy() {
    let mut block = [0; BLOCK_BYTES];
    sample().encode(&mut block);
    for bit in (0..LAYOUT_BYTES * 8).chain([BLOCK_BYTES * 8 - 1]) {
        block[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Superblock::decode(&block), None, "bit {bit}");
        block[bit / 8] ^= 1 << (bit % 8);
    }
    assert_eq!(Superblock::decode(&block[..BLOCK_BYTES - 1]), None);
}

/// Runs a main on a machine with a data directory.
fn on<T: Send + 'static, F: Future<Output = T> + 'static>(
    machine: MemMachine,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) -> Option<T> {
    let main = move |backend: MemBackend| async move {
        backend.create_dir_all(Path::new(DIR)).await.expect("made");
        backend.sync_dir(Path::new("/")).await.expect("flushed");
        main(backend).await
    };
    machine.block_on(main).expect("the run ends")
}

/// A world with a superblock written this many times.
fn stored(times: u64) -> MemWorld {
    let world = MemWorld::new();
    let main = move |backend: MemBackend| async move {
        let mut block = Superblock { sequence: 0, ..sample() };
        block.create(&backend, Path::new(DIR)).await.expect("made");
        for _ in 0..times {
            block.store(&backend, Path::new(DIR)).await.expect("stored");
        }
    };
    on(MemMachine::new(world.clone(), 1), main).expect("it ends");
    world
}

fn loaded(world: &MemWorld) -> Result<Option<Superblock>> {
    let main = |backend: MemBackend| async move { Superblock::load(&backend, Path::new(DIR)).await };
    on(MemMachine::new(world.clone(), 1), main).expect("it ends")
}

fn sequence(world: &MemWorld) -> u64 {
    loaded(world).expect("readable").expect("formatted").sequence
}

#[test]
fn an_empty_directory_has_no_superblock() {
    assert_eq!(loaded(&MemWorld::new()), Ok(None));
}

#[test]
fn the_newest_copy_wins_and_a_corrupt_one_is_restored() {
    for times in 0..4 {
        for copy in COPIES {
            let world = stored(times);
            assert_eq!(sequence(&world), times);
            let path = Path::new(DIR).join(copy);
            let was_newest = times > 0 && COPIES[(times % 2) as usize] == copy;
            world.corrupt(&path, 30, 0x10).expect("there");
            let left = if was_newest { times - 1 } else { times };
            assert_eq!(sequence(&world), left);
            world.crash(times);
            let healed = Superblock::decode(&world.read_file(&path).expect("there")).expect("written again");
            assert_eq!(healed.sequence, left);
        }
    }
}

#[test]
fn two_corrupt_copies_are_an_error() {
    let world = stored(2);
    for copy in COPIES {
        world.corrupt(Path::new(DIR).join(copy), 0, 1).expect("there");
    }
    let error = loaded(&world).expect_err("no intact copy");
    assert!(error.code == Code::Corrupt && error.message.contains("from a backup"), "{error}");
}

#[test]
fn a_newer_format_or_an_unknown_feature_is_refused_with_both_versions() {
    let refused = |change: fn(&mut Superblock)| {
        let world = MemWorld::new();
        let main = move |backend: MemBackend| async move {
            let mut block = sample();
            change(&mut block);
            block.create(&backend, Path::new(DIR)).await.expect("made");
        };
        on(MemMachine::new(world.clone(), 1), main).expect("it ends");
        loaded(&world).map_err(|error| (error.code, error.message))
    };
    let (code, message) =
        refused(|block| (block.format_version, block.reader_version_min) = (9, 7)).expect_err("newer");
    assert_eq!(code, Code::Unsupported);
    assert!(["format 9", "format 7", "up to 1"].iter().all(|part| message.contains(part)), "{message}");
    let (code, message) = refused(|block| block.features = 1 << 63).expect_err("unknown");
    assert!(code == Code::Unsupported && message.contains("0x8000000000000000"), "{message}");
    let taken =
        refused(|block| block.format_version = 2).expect("a newer format that this build may still read");
    assert_eq!(taken.expect("there").format_version, 2);
}

#[test]
fn a_crash_at_any_moment_leaves_the_superblock_before_or_after() {
    for seed in 0..300 {
        let world = if seed % 3 == 0 { MemWorld::new() } else { stored(seed % 5) };
        let before = loaded(&world).expect("readable").map(|block| block.sequence);
        let main = |backend: MemBackend| async move {
            let dir = Path::new(DIR);
            match Superblock::load(&backend, dir).await.expect("readable") {
                None => Superblock { sequence: 0, ..sample() }.create(&backend, dir).await.expect("made"),
                Some(mut block) => block.store(&backend, dir).await.expect("stored"),
            }
        };
        let machine = MemMachine::new(world.clone(), seed).stop_after(Duration::from_micros(seed * 3));
        let finished = on(machine, main).is_some();
        world.crash(seed);
        let after =
            loaded(&world).expect("a crash never corrupts the superblock").map(|block| block.sequence);
        let next = Some(before.map_or(0, |sequence| sequence + 1));
        assert!(after == next || (after == before && !finished), "seed {seed}: {before:?} then {after:?}");
    }
}

#[test]
fn a_loaded_superblock_survives_a_power_loss_even_if_its_writer_was_killed() {
    let dir = Path::new(DIR);
    let stopped = |world: &MemWorld, after: u64| {
        MemMachine::new(world.clone(), after).stop_after(Duration::from_micros(10 * after))
    };
    let mut both = 0;
    for seed in 0..1_600 {
        let world = MemWorld::new();
        let make = async move |backend: MemBackend| sample().create(&backend, dir).await.expect("made");
        let load =
            async move |backend: MemBackend| drop(Superblock::load(&backend, dir).await.expect("readable"));
        let made = on(stopped(&world, seed % 40), make).is_some();
        let mended = on(stopped(&world, seed / 40), load).is_some();
        both += usize::from(!made && !mended && world.files().len() == 2);
        if loaded(&world).expect("readable").is_some() {
            world.crash(seed);
            assert_eq!(loaded(&world), Ok(Some(sample())), "seed {seed}");
        }
    }
    assert!(both > 20, "only {both} runs had both copies with neither startup completed");
}

#[test]
fn a_failed_write_is_an_error_and_leaves_the_other_copy_intact() {
    let world = stored(3);
    let main = |backend: MemBackend| async move {
        let dir = Path::new(DIR);
        let mut block = Superblock::load(&backend, dir).await.expect("readable").expect("formatted");
        backend.world().fail_next(DiskOp::Sync, "super");
        block.store(&backend, dir).await
    };
    let error = on(MemMachine::new(world.clone(), 1), main).expect("it ends").expect_err("the fsync failed");
    assert!(error.message.contains("super.A"), "{error}");
    world.crash(1);
    assert!((3..=4).contains(&sequence(&world)));
}

#[test]
fn an_invalid_node_name_invalidates_a_copy() {
    let name_at = LAYOUT_BYTES - 256;
    for (len, first) in [(NAME_BYTES_MAX as u16 + 1, b'n'), (4, 0xff)] {
        let mut block = [0; BLOCK_BYTES];
        Superblock { node_name: "n".repeat(NAME_BYTES_MAX), ..sample() }.encode(&mut block);
        block[name_at - 2..name_at].copy_from_slice(&len.to_le_bytes());
        block[name_at] = first;
        let crc = crc32c::crc32c(&block[4..]);
        block[..4].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Superblock::decode(&block), None, "length {len}");
    }
}

fn features(world: &MemWorld) -> Vec<u64> {
    let block = |name| Superblock::decode(&world.read_file(Path::new(DIR).join(name)).ok()?);
    COPIES.into_iter().map(|name| block(name).map_or(0, |block| block.features)).collect()
}

#[test]
fn a_feature_is_written_to_both_copies_exactly_once() {
    let world = stored(3);
    assert_eq!(features(&world), [0, 0], "no feature is enabled yet");
    let main = |backend: MemBackend| async move {
        let dir = Path::new(DIR);
        for _ in 0..3 {
            Superblock::enable_features(&backend, dir, 1).await.expect("the disk is healthy");
        }
    };
    on(MemMachine::new(world.clone(), 1), main).expect("it ends");
    world.crash(1);
    assert_eq!(features(&world), [1, 1]);
    let block = loaded(&world).expect("readable").expect("formatted");
    assert_eq!((block.sequence, block.directory_id), (5, sample().directory_id), "one write of each copy");
}

#[test]
fn cores_can_enable_a_feature_concurrently() {
    for seed in 0..50 {
        let world = stored(seed % 4);
        let (tx, rx) = mpsc::channel();
        let main = move |tx: mpsc::Sender<()>| {
            move |backend: MemBackend| async move {
                let taken = Superblock::enable_features(&backend, Path::new(DIR), 1).await;
                taken.expect("the disk is healthy");
                tx.send(()).expect("the test waits");
            }
        };
        let mains = (0..4).map(|_| main(tx.clone())).collect();
        MemMachine::new(world.clone(), seed).run(mains).expect("the run ends");
        assert_eq!(rx.try_iter().count(), 4);
        world.crash(seed);
        assert_eq!(features(&world), [1, 1], "seed {seed}");
        assert_eq!(sequence(&world), seed % 4 + 2, "one core wrote");
    }
}

#[test]
fn enabling_a_feature_can_be_repeated_after_a_crash() {
    let mut cut = 0;
    for seed in 0..200 {
        let world = stored(seed % 5);
        let take_on = |backend: MemBackend| async move {
            Superblock::enable_features(&backend, Path::new(DIR), 1).await.expect("the disk is healthy");
        };
        let machine = MemMachine::new(world.clone(), seed).stop_after(Duration::from_micros(seed * 4));
        let finished = on(machine, take_on).is_some();
        world.crash(seed);
        assert!(!finished || features(&world) == [1, 1], "seed {seed}");
        cut += usize::from(!finished && features(&world).contains(&1));
        loaded(&world).expect("a crash never corrupts the superblock").expect("it stays formatted");
        on(MemMachine::new(world.clone(), seed), take_on).expect("it ends");
        assert_eq!(features(&world), [1, 1], "seed {seed}");
    }
    assert!(cut > 5, "only {cut} crashes came between the two copies");
}
