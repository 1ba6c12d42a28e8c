//! The file in the data directory that keeps the retention defaults across restarts. Earlier releases ignore it.

use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use std::io;
use std::path::Path;

const NAME: &str = "retention.state";
const TEMPORARY_NAME: &str = "retention.state.new";
/// Far more than the announcements of the largest cluster.
const BYTES_MAX: u64 = 1 << 20;

/// The file's contents; empty if it is missing or unreadable.
pub(super) async fn read<B: IoBackend>(backend: &B, data: &Path) -> Vec<u8> {
    let contents = async {
        let file = backend.open(&data.join(NAME), Access::READ).await?;
        file.read_at(0, (file.size()?.clamp(1, BYTES_MAX) as usize).next_multiple_of(BLOCK_BYTES)).await
    };
    match contents.await {
        Ok(bytes) => bytes.to_vec(),
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "failed to read {NAME}; assuming that the last run had the built-in retention defaults");
            }
            Vec::new()
        }
    }
}

/// Replaces the file atomically.
pub(super) async fn write<B: IoBackend>(backend: &B, data: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = data.join(TEMPORARY_NAME);
    let mut buf = backend.buf(bytes.len().next_multiple_of(BLOCK_BYTES));
    buf.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
    let file = backend.open(&temporary, Access::DURABLE).await?;
    file.write_at(buf, 0, Durability::Background).await.0?;
    backend.rename(&temporary, &data.join(NAME)).await?;
    backend.sync_dir(data).await
}
