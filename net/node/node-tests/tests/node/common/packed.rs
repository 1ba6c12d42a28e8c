//! A data directory packed into one small file: its files without their zero blocks, in one Zstandard frame.
//! It is packed from the simulated disk and can be unpacked on any I/O backend, so that many runs can start
//! from the same state. The content of the files is opaque. `packed_files.rs` describes and reads the format.

use bytes::BufMut;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_io::{Access, Buf, Durability, File, IoBackend, Machine};
use flumen_model::ShardId;
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_node::{NodeConfig, shard_dir};
use flumen_simulated_node::open_directory;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use super::packed_files::{WINDOW_LOG, opened};

const LEVEL: i32 = 12;
const RUN_BYTES_MAX: usize = 1 << 20;

/// A freshly formatted directory whose journal is filled with zeros instead of random bytes. Unwritten
/// journal space has no meaning, and random bytes do not compress.
pub fn formatted(config: NodeConfig) -> MemWorld {
    let world = MemWorld::new();
    let main = move |backend: MemBackend| async move {
        let found = open_directory(&backend, &config).await.unwrap();
        for shard in (0..config.shards).map(ShardId) {
            let folder = shard_dir(&config.data, shard).join("journal");
            for path in backend.list_dir(&folder).await.unwrap() {
                backend.remove_file(&path).await.unwrap();
                let file = backend.open(&path, Access::WRITE).await.unwrap();
                file.allocate(0, found.superblock.journal_file_bytes).await.unwrap();
                file.sync_data().await.unwrap();
            }
            backend.sync_dir(&folder).await.unwrap();
        }
    };
    MemMachine::new(world.clone(), 1).run(vec![main]).unwrap();
    world
}

/// The directory on a simulated disk of its own.
pub fn unpacked(packed: &[u8], data: &Path) -> MemWorld {
    let world = MemWorld::new();
    let packed = packed.to_vec();
    let data = data.to_path_buf();
    let main = |backend: MemBackend| async move { unpack(&backend, &packed, &data).await };
    MemMachine::new(world.clone(), 1).run(vec![main]).unwrap();
    world
}

/// Everything below `data`, packed.
pub fn pack(world: &MemWorld, data: &Path) -> Vec<u8> {
    let encoder = zstd::stream::Encoder::new(Vec::new(), LEVEL);
    let mut encoder = encoder.unwrap();
    encoder.long_distance_matching(true).unwrap();
    encoder.window_log(WINDOW_LOG).unwrap();
    for (path, _) in world.files() {
        let bytes = world.read_file(&path).unwrap();
        let path = path.strip_prefix(data).expect("the disk holds nothing but the directory");
        encoder.write_all(&packed_file(path.to_str().unwrap(), &bytes)).unwrap();
    }
    encoder.finish().unwrap()
}

fn packed_file(path: &str, bytes: &[u8]) -> Vec<u8> {
    let runs = runs(bytes);
    let mut out = Vec::new();
    out.put_u16_le(path.len() as u16);
    out.put_slice(path.as_bytes());
    out.put_u64_le(bytes.len() as u64);
    out.put_u32_le(runs.len() as u32);
    for (from, to) in runs {
        out.put_u64_le(from as u64);
        out.put_u32_le((to - from) as u32);
        out.put_slice(&bytes[from..to]);
    }
    out
}

/// The stretches of blocks that are not all zeros.
fn runs(bytes: &[u8]) -> Vec<(usize, usize)> {
    let mut runs: Vec<(usize, usize)> = Vec::new();
    for (number, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
        let from = number * BLOCK_BYTES;
        if block.iter().all(|byte| *byte == 0) {
            continue;
        }
        match runs.last_mut() {
            Some((begin, end)) if *end == from && from - *begin < RUN_BYTES_MAX => *end += block.len(),
            _ => runs.push((from, from + block.len())),
        }
    }
    runs
}

/// Unpacks a directory durably through an I/O backend.
pub async fn unpack<B: IoBackend>(backend: &B, packed: &[u8], data: &Path) {
    let mut folders = BTreeSet::new();
    for file in opened(packed) {
        let path = data.join(&file.path);
        let folder = path.parent().unwrap();
        backend.create_dir_all(folder).await.unwrap();
        folders.extend(folder.ancestors().map(Path::to_path_buf));
        let opened = backend.open(&path, Access::WRITE).await.unwrap();
        if file.size > 0 {
            opened.allocate(0, file.size.next_multiple_of(BLOCK_BYTES as u64)).await.unwrap();
        }
        for (position, bytes) in &file.runs {
            let mut buf = backend.buf(bytes.len().next_multiple_of(BLOCK_BYTES));
            buf.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
            opened.write_at(buf, *position, Durability::Volatile).await.0.unwrap();
        }
        opened.truncate(file.size).await.unwrap();
        opened.sync_data().await.unwrap();
    }
    for folder in folders {
        backend.sync_dir(&folder).await.unwrap();
    }
}
