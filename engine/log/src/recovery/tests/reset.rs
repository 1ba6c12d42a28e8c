//! Tests of log resets, by a snapshot install or by a new replica. No entry from before a reset may reappear.

use super::histories::small_files;
use super::*;
use crate::frames;
use crate::journal::{Frame, FrameKind, ScanVisitor, ScannedFrame};
use crate::shard_log::SnapshotState;
use crate::superblock::Feature;
use flumen_io::mem::DiskOp;
use flumen_model::{Code, Lsn};

/// The snapshot that a leader of term 3 sends for this index. All earlier entries were batches.
fn snapshot(index: u64) -> (Write, SnapshotState) {
    let point = SnapshotPoint { index: Index(index), term: Term(3), ..one_of_three() };
    let hard_state = HardState { term: Term(3), vote: ReplicaId(8), commit: Index(index) };
    let image = SnapshotState {
        term_ids: Default::default(),
        log_start: Offset(4),
        next_offset: Offset(index - 1),
        epochs: vec![(Term(1), Offset(0)), (Term(3), Offset(index - 3))],
        machine: Bytes::new(),
    };
    let write =
        Write { point: Some(point), hard_state: Some(hard_state), must_sync: true, ..Write::default() };
    (write, image)
}

#[test]
fn a_snapshot_install_discards_all_earlier_uncommitted_entries() {
    // The discarded entries end below the snapshot point, or far beyond it.
    for (lost_to, goes_on) in [(20, false), (20, true), (60, false), (60, true)] {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let (recovered, writer) = opened(&backend).await;
            let shard = &recovered.log;
            let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
            shard.write(&log, 1, &write(0..10, 11));
            (0..10).for_each(|offset| shard.apply(&log, &entry(offset)));
            shard.checkpoint(&log, &NoopEngine).await.expect("space");
            shard.write(&log, 2, &write(10..lost_to, 11));
            let (ready, image) = snapshot(40);
            shard.install(&log, 3, &ready, image, &NoopEngine).await.expect("space");
            assert_eq!((log.high_watermark(), log.log_start()), (Offset(39), Offset(4)));
            let next = Entry { term: Term(3), ..entry(39) };
            if goes_on {
                shard.write(&log, 4, &Write { entries: vec![next], must_sync: true, ..Write::default() });
            }
            shard.checkpoint(&log, &NoopEngine).await.expect("space");
            shard.close();
            writer.await.expect("the disk is healthy");
        });
        run(&world, 2, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let raft_group = &recovered.raft_groups[0];
            let restored = raft_group.restored.as_ref().expect("nothing is corrupt");
            let (ready, image) = snapshot(40);
            assert_eq!(
                (Some(&restored.start), Some(restored.hard_state)),
                (ready.point.as_ref(), ready.hard_state)
            );
            let next = goes_on.then(|| Entry { term: Term(3), ..entry(39) });
            assert_eq!(restored.entries, Vec::from_iter(next));
            assert_eq!(restored.check(), Ok(()));
            let state = raft_group.log.state().clone();
            assert_eq!(state.holes, [(Offset(10), Offset(39))]);
            assert_eq!(
                (state.log_start, state.next_offset, state.epochs),
                (image.log_start, image.next_offset, image.epochs)
            );
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn a_new_replica_inherits_nothing_from_the_previous_one() {
    const LATER: ReplicaId = ReplicaId(30);
    for comes_back in [false, true] {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let (recovered, writer) = opened(&backend).await;
            let shard = &recovered.log;
            shard.enable_feature(Feature::Cluster).await.expect("space");
            let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
            shard.write(&log, 1, &write(0..20, 5));
            (0..4).for_each(|offset| shard.apply(&log, &entry(offset)));
            shard.checkpoint(&log, &NoopEngine).await.expect("space");
            shard.remove_raft_group(RAFT_GROUP);
            if comes_back {
                // A joining replica starts empty.
                let log = shard.create_raft_group(
                    RAFT_GROUP,
                    TOPIC,
                    PartitionNumber(0),
                    LATER,
                    SnapshotPoint::default(),
                );
                assert_eq!(log.high_watermark(), Offset(0));
            }
            shard.close();
            writer.await.expect("the disk is healthy");
        });
        run(&world, 2, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            assert_eq!(recovered.raft_groups.len(), usize::from(comes_back));
            assert_eq!(recovered.orphans.lost(RAFT_GROUP, LATER, true), None, "it was removed, not lost");
            if let Some(raft_group) = recovered.raft_groups.first() {
                let restored = raft_group.restored.as_ref().expect("nothing is corrupt");
                assert_eq!((restored.check(), restored.last), (Ok(()), (Index(0), Term(0))));
                assert_eq!(
                    (raft_group.log.state().replica, raft_group.log.high_watermark()),
                    (LATER, Offset(0))
                );
            }
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn an_empty_replica_recovers_from_its_first_snapshot() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log = recovered.log.create_raft_group(
            RAFT_GROUP,
            TOPIC,
            PartitionNumber(0),
            REPLICA,
            SnapshotPoint::default(),
        );
        let (ready, image) = snapshot(40);
        recovered.log.install(&log, 1, &ready, image, &NoopEngine).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    for seed in [2, 3] {
        run(&world, seed, |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let raft_group = &recovered.raft_groups[0];
            let restored = raft_group.restored.as_ref().expect("nothing is corrupt");
            assert_eq!((restored.check(), restored.last), (Ok(()), (Index(40), Term(3))));
            assert_eq!(raft_group.log.state().holes, [(Offset(4), Offset(39))], "from the log start on");
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn a_point_frame_of_an_earlier_build_discards_the_uncommitted_entries_before_it() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        recovered.log.write(&log, 1, &write(0..10, 4));
        let (ready, _) = snapshot(40);
        let point = Frame {
            kind: FrameKind::Point,
            index: 40,
            term: 3,
            payload: one_of_three().conf.encode().into(),
            ..frames::of_reset(RAFT_GROUP, 0)
        };
        recovered
            .log
            .journal()
            .append([vec![point], frames::of_write(RAFT_GROUP, &ready).collect()].concat());
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let restored = recovered.raft_groups[0].restored.clone().expect("nothing is corrupt");
        assert_eq!((restored.last, restored.entries.len()), ((Index(40), Term(3)), 0));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn the_cluster_feature_is_enabled_before_the_first_snapshot_install() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        let (ready, image) = snapshot(40);
        backend.world().fail_next(DiskOp::Sync, "super");
        let error = recovered.log.install(&log, 1, &ready, image.clone(), &NoopEngine).await;
        assert_eq!(error.expect_err("the feature cannot be stored").code, Code::LogFailed);
        assert_eq!(log.state().start, one_of_three(), "nothing was written");
        recovered.log.install(&log, 1, &ready, image, &NoopEngine).await.expect("space");
        let (superblock, _) =
            Superblock::read(&backend, DATA.as_ref()).await.expect("the disk is healthy").expect("there");
        assert_eq!(superblock.features, Feature::Cluster.bit());
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_reference_in_an_unknown_format_is_rejected_with_a_remedy() {
    run(&MemWorld::new(), 1, |_| async move {
        let frame = Frame { kind: FrameKind::Reference, ..frames::of_reset(RAFT_GROUP, 0) };
        let mut survey = CheckpointScan::new(&NoopEngine);
        survey.on_write(Lsn(8192), &[ScannedFrame { lsn: Lsn(8192), frame }]);
        let error = survey.after_write().await.expect_err("this build cannot read them");
        assert!(error.code == Code::Unsupported && error.message.contains("run a newer version"), "{error}");
    });
}

#[test]
fn an_interrupted_install_leaves_either_the_old_log_or_the_new_one() {
    let (mut before, mut after) = (0, 0);
    for cut in 0..40 {
        let world = MemWorld::new();
        run(&world, 1, |backend| async move {
            formatted_as(&backend, &small_files()).await;
            let log =
                recover(&backend, small_files(), &mut NoopEngine).await.expect("the directory is intact").log;
            let running = log.clone();
            let writer = backend.spawn(async move { running.run_writer(Rc::new(NoopEngine)).await });
            let raft_group =
                log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
            log.write(&raft_group, 1, &write(0..20, 11));
            log.enable_feature(Feature::Cluster).await.expect("space");
            log.close();
            writer.await.expect("the disk is healthy");
        });
        let install = |backend: MemBackend| async move {
            let log =
                recover(&backend, small_files(), &mut NoopEngine).await.expect("the directory is intact").log;
            let running = log.clone();
            drop(backend.spawn(async move { running.run_writer(Rc::new(NoopEngine)).await }));
            let (ready, image) = snapshot(40);
            // Three parts of the checkpoint are written before the reset.
            let image = SnapshotState { machine: vec![7; 1_800_000].into(), ..image };
            let raft_group = log.raft_group(RAFT_GROUP).expect("it is there");
            log.install(&raft_group, 1, &ready, image, &NoopEngine).await.expect("space");
            backend.sleep(Duration::from_millis(20)).await;
        };
        let machine = MemMachine::new(world.clone(), cut).stop_after(Duration::from_micros(cut * 250));
        machine.run(vec![install]).expect("the run ends");
        world.crash(cut);
        let (sender, received) = mpsc::channel();
        run(&world, 2, move |backend| async move {
            let recovered =
                recover(&backend, small_files(), &mut NoopEngine).await.expect("the directory is intact");
            let restored = recovered.raft_groups[0].restored.clone().expect("nothing is corrupt");
            sender
                .send((restored, recovered.raft_groups[0].log.state().machine.len()))
                .expect("the test waits");
        });
        let (restored, machine_bytes) = received.recv().expect("the run sent a result");
        match restored.applied {
            Index(11) => assert_eq!((restored.entries.len(), machine_bytes), (10, 0), "cut {cut}"),
            index => assert_eq!(
                (index, restored.last.0, machine_bytes),
                (Index(40), Index(40), 1_800_000),
                "cut {cut}"
            ),
        }
        (before, after) = (before + usize::from(machine_bytes == 0), after + usize::from(machine_bytes > 0));
    }
    assert!(before > 5 && after > 5, "{before} crashes came before the install, {after} after it");
}
