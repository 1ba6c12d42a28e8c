//! Targets for single files: one journal file, and the two copies of a superblock.

use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_io::{Access, Buf, Durability, File, IoBackend, Machine};
use flumen_log::journal;
use flumen_log::superblock::{FEATURES_KNOWN, FORMAT_VERSION, Superblock};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::Path;
use std::sync::mpsc;

pub(super) fn journal(data: &[u8]) {
    let report = journal::fuzz_scan_file(data);
    for corruption in &report.corruption {
        assert!(corruption.from < corruption.to, "a corrupt range is not empty: {corruption:?}");
    }
}

/// Runs one core of a simulated machine and returns what its main returned.
pub(crate) fn on_core<T: Send + 'static, F: Future<Output = T> + 'static>(
    world: &MemWorld,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) -> T {
    let (sender, receiver) = mpsc::channel();
    let main = move |backend| async move { sender.send(main(backend).await).expect("the receiver is alive") };
    MemMachine::new(world.clone(), 1).run(vec![main]).expect("the run ends");
    receiver.try_recv().expect("the main returned")
}

/// Uses the input as both copies of a superblock. A superblock that loads must survive a store and a reload.
pub(super) fn superblock(data: &[u8]) {
    let data = data.to_vec();
    on_core(&MemWorld::new(), |backend| async move {
        let dir = Path::new("/data");
        backend.create_dir_all(dir).await.expect("made");
        for copy in ["super.A", "super.B"] {
            put(&backend, &dir.join(copy), &data).await;
        }
        let Ok(Some(mut block)) = Superblock::load(&backend, dir).await else { return };
        assert!(block.reader_version_min <= FORMAT_VERSION, "a newer format is refused");
        assert_eq!(block.features & !FEATURES_KNOWN, 0, "unknown features are refused");
        if block.sequence < u64::MAX {
            block.store(&backend, dir).await.expect("the disk has no faults");
            assert_eq!(Superblock::load(&backend, dir).await, Ok(Some(block)));
        }
    });
}

/// Writes `data` to a file, without its last block if that is partial.
async fn put(backend: &MemBackend, path: &Path, data: &[u8]) {
    let file = backend.open(path, Access::WRITE).await.expect("opened");
    let whole = data.len() - data.len() % BLOCK_BYTES;
    if whole > 0 {
        let mut buf = backend.buf(whole);
        buf.bytes_mut().copy_from_slice(&data[..whole]);
        file.write_at(buf, 0, Durability::Volatile).await.0.expect("written");
    }
}
