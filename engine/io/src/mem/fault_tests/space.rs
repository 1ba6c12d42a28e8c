//! Tests of a temporarily full disk: writes that need space fail, overwrites succeed, and everything works
//! again afterwards.

use super::{BLOCK, errno, open, run, world, write};
use crate::mem::{Faults, Frequency};
use crate::{Durability, File, IoBackend};
use std::path::Path;
use std::time::Duration;

#[test]
fn free_space_shrinks_and_returns_at_random() {
    let world = world(|faults| {
        faults.disk.squeeze = Frequency::every(Duration::from_secs(1));
        faults.disk.squeeze_free_max = 3 * BLOCK;
    });
    run(&world, 4, |backend| async move {
        let file = open(&backend, "/f").await;
        let (mut full, mut fine) = (0, 0);
        for n in 0..200 {
            backend.sleep(Duration::from_millis(100)).await;
            match errno(write(&backend, &file, n, 1, Durability::Durable).await) {
                Some(code) => {
                    assert_eq!(code, libc::ENOSPC);
                    let space = backend.space(Path::new("/")).await.unwrap();
                    assert!(space.free < 4 * BLOCK || space.free > 1 << 30, "{}", space.free);
                    full += 1;
                }
                None => fine += 1,
            }
        }
        assert!(full > 20 && fine > 20, "{full} full, {fine} fine");
        let fault_counts = backend.world().fault_counts();
        assert!(fault_counts["no_space"] == full && fault_counts["squeeze"] > 10, "{fault_counts:?}");
    });
}

#[test]
fn a_full_disk_allows_overwrites_and_ends_with_the_faults() {
    let world = world(|faults| faults.disk.squeeze = Frequency::every(Duration::from_millis(1)).at_most(1));
    run(&world, 4, |backend| async move {
        let file = open(&backend, "/f").await;
        backend.world().set_faults(Faults::default());
        write(&backend, &file, 0, 1, Durability::Durable).await.unwrap();
        let mut faults = Faults::default();
        faults.disk.squeeze = Frequency::every(Duration::from_millis(1)).at_most(1);
        backend.world().set_faults(faults);
        backend.space(Path::new("/")).await.unwrap();
        backend.sleep(Duration::from_secs(1)).await;
        assert_eq!(backend.space(Path::new("/")).await.unwrap().free, 0);
        assert_eq!(errno(file.allocate(BLOCK, BLOCK).await), Some(libc::ENOSPC));
        write(&backend, &file, 0, 2, Durability::Durable).await.unwrap();
        backend.world().set_faults(Faults::default());
        file.allocate(BLOCK, BLOCK).await.unwrap();
    });
}
