//! Tests of shared directory fsyncs: one fsync of a parent directory covers exactly the partitions that were
//! created before it.

use super::recorder::Recorder;
use super::support::{batches, read_all, roll, run, spec_at};
use crate::segment::{OpenFiles, Segments, SegmentsSpec, SegmentsState};
use flumen_io::mem::MemWorld;
use std::rc::Rc;

const TOPIC: &str = "/data/t/topic";

fn dir(number: u64) -> String {
    format!("{TOPIC}/{number}")
}

/// Creates partitions in rounds, syncs each round once all its files exist, and then simulates a power loss.
/// Returns the number of fsyncs of the topic's directory.
fn flushes_of(rounds: &'static [&'static [u64]], seed: u64) -> usize {
    let world = MemWorld::new();
    let (states, flushes) = run(&world, seed, move |backend| async move {
        let backend = Recorder::new(backend);
        let open_files = Rc::new(OpenFiles::new(64));
        let mut states = Vec::new();
        for round in rounds {
            let mut begun = Vec::new();
            for &number in *round {
                let spec = SegmentsSpec { open_files: open_files.clone(), ..spec_at(&dir(number)) };
                let segments = Segments::empty(spec);
                batches(number, 20, 3000, false).into_iter().for_each(|batch| segments.push(batch));
                segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
                begun.push((number, segments));
            }
            for (number, segments) in begun {
                segments.writer().sync(&backend).await.expect("the disk is healthy");
                states.push((number, segments.state().encode()));
            }
        }
        (states, backend.flushes_of(TOPIC))
    });
    world.crash(seed);
    run(&world, seed, |backend| async move {
        for (number, state) in states {
            let state = SegmentsState::decode(state).expect("intact");
            let segments = Segments::restore(spec_at(&dir(number)), &state);
            read_all(&backend, &segments, &batches(number, 20, 3000, false), 0, 100_000).await;
        }
    });
    flushes
}

#[test]
fn partitions_created_together_share_one_fsync_and_survive_a_power_loss() {
    (0..8).for_each(|seed| assert_eq!(flushes_of(&[&[0, 1, 2, 3, 4, 5]], seed), 1));
}

#[test]
fn a_partition_created_after_an_fsync_does_not_rely_on_it() {
    (0..8).for_each(|seed| assert_eq!(flushes_of(&[&[0, 1], &[2], &[3, 4]], seed), 3));
}
