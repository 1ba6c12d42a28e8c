//! Small files in the data directory that are replaced as a whole. Releases that do not know one ignore it.

use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use std::io;
use std::path::Path;

/// More than the largest cluster needs.
const BYTES_MAX: u64 = 8 << 20;

/// The file's contents, padded with zeros; empty if it is missing or unreadable.
pub async fn read<B: IoBackend>(backend: &B, data: &Path, name: &str) -> Vec<u8> {
    let contents = async {
        let file = backend.open(&data.join(name), Access::READ).await?;
        file.read_at(0, (file.size()?.clamp(1, BYTES_MAX) as usize).next_multiple_of(BLOCK_BYTES)).await
    };
    match contents.await {
        Ok(bytes) => bytes.to_vec(),
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "failed to read {name}; continuing as if it were missing");
            }
            Vec::new()
        }
    }
}

/// Replaces the file atomically.
pub async fn write<B: IoBackend>(backend: &B, data: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = data.join(format!("{name}.new"));
    overwrite(backend, &temporary, bytes).await?;
    backend.rename(&temporary, &data.join(name)).await?;
    backend.sync_dir(data).await
}

/// Replaces a file for people to read, without the padding.
pub async fn write_text<B: IoBackend>(backend: &B, data: &Path, name: &str, text: &str) -> io::Result<()> {
    write(backend, data, name, text.as_bytes()).await?;
    backend.open(&data.join(name), Access::WRITE).await?.truncate(text.len() as u64).await
}

/// Replaces a file's start with one write, which a power cut can tear.
pub async fn overwrite<B: IoBackend>(backend: &B, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut buf = backend.buf(bytes.len().next_multiple_of(BLOCK_BYTES));
    buf.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
    let file = backend.open(path, Access::DURABLE).await?;
    file.write_at(buf, 0, Durability::Background).await.0.map(drop)
}
