//! Tests of clock and timer faults: jumps, drift and late timers, and the guarantees that hold despite them.

use super::{ALWAYS, run, world};
use crate::IoBackend;
use crate::mem::{Faults, Frequency, MemBackend, MemMachine};
use crate::{Machine, Mono};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn the_wall_clock_jumps_both_ways_within_its_bound_and_the_other_clock_does_not() {
    let bound = Duration::from_secs(7200);
    let world = world(|faults| {
        faults.clock.wall_jump = Frequency::every(Duration::from_secs(60));
        faults.clock.wall_error_max = bound;
    });
    run(&world, 3, move |backend| async move {
        let start = backend.wall_ms();
        let mono = backend.now();
        let mut back = 0;
        let mut ahead = 0;
        let mut last = start;
        for _ in 0..1000 {
            backend.sleep(Duration::from_secs(10)).await;
            let wall = backend.wall_ms();
            back += u32::from(wall < last);
            ahead += u32::from(wall > last + 11_000);
            last = wall;
            let error = wall - start - backend.now().since(mono).as_millis() as i64;
            assert!(error.unsigned_abs() <= bound.as_millis() as u64 + 1, "{error} ms wrong");
        }
        assert!(back > 20 && ahead > 20, "{back} back, {ahead} ahead");
        assert!((100..300).contains(&backend.world().fault_counts()["wall_jump"]));
    });
}

#[test]
fn each_core_has_a_clock_of_its_own_whose_timers_are_never_early() {
    let world = world(|faults| {
        faults.clock.core_ahead_max = Duration::from_millis(50);
        faults.clock.core_drift_ppm_max = 200;
    });
    let shown: Arc<Mutex<Vec<(Mono, Mono)>>> = Arc::default();
    let main = || {
        let shown = Arc::clone(&shown);
        move |backend: MemBackend| async move {
            let start = backend.now();
            backend.sleep(Duration::from_secs(1000)).await;
            assert!(backend.now().since(start) >= Duration::from_secs(1000));
            assert!(backend.now().since(start) < Duration::from_secs(1001));
            shown.lock().unwrap().push((start, backend.now()));
        }
    };
    MemMachine::new(world.clone(), 1).run(vec![main(), main(), main()]).unwrap();
    let shown = shown.lock().unwrap();
    let spread = |times: &dyn Fn(&(Mono, Mono)) -> u64| {
        shown.iter().map(times).max().unwrap() - shown.iter().map(times).min().unwrap()
    };
    let apart = spread(&|(start, _)| start.0);
    assert!((100_000..=51_000_000).contains(&apart), "{apart} ns apart at the start");
    assert_eq!(world.fault_counts()["core_clock"], 3);
    // Each core waited equally long by its own clock, so they did not finish together in simulated time.
    let elapsed = world.last_run().unwrap().elapsed;
    assert!(elapsed > Duration::from_millis(1_000_010), "one core's clock was slow: {elapsed:?}");
}

#[test]
fn timers_fire_late_with_a_tail_and_never_early() {
    let world = world(|faults| {
        faults.clock.late_timer = ALWAYS;
        faults.clock.late_timer_max = Duration::from_secs(2);
    });
    run(&world, 2, |backend| async move {
        let mut late = Vec::new();
        for _ in 0..50 {
            let start = backend.now();
            backend.sleep(Duration::from_millis(10)).await;
            late.push(backend.now().since(start) - Duration::from_millis(10));
        }
        late.sort();
        assert!(late[0] >= Duration::from_millis(1) && late[49] <= Duration::from_millis(2001));
        assert!(late[25] < Duration::from_millis(200) && late[49] > Duration::from_millis(500), "{late:?}");
        assert_eq!(backend.world().fault_counts()["late_timer"], 50);
        backend.world().set_faults(Faults::default());
        let start = backend.now();
        backend.sleep(Duration::from_millis(10)).await;
        assert!(backend.now().since(start) < Duration::from_millis(11));
    });
}
