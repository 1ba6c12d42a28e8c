//! The file in the data directory that keeps the retention defaults across restarts. Earlier releases ignore it.

use flumen_io::{Access, Buf, Durability, File, Host};
use flumen_model::node::limits::BLOCK_BYTES;
use std::io;
use std::path::Path;

const NAME: &str = "retention.state";
const TEMPORARY_NAME: &str = "retention.state.new";
/// Far more than the announcements of the largest cluster.
const BYTES_MAX: u64 = 1 << 20;

/// The file's contents; empty if it is missing or unreadable.
pub(super) async fn read<H: Host>(host: &H, data: &Path) -> Vec<u8> {
    let contents = async {
        let file = host.open(&data.join(NAME), Access::READ).await?;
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
pub(super) async fn write<H: Host>(host: &H, data: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = data.join(TEMPORARY_NAME);
    let mut buf = host.buf(bytes.len().next_multiple_of(BLOCK_BYTES));
    buf.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
    let file = host.open(&temporary, Access::DURABLE).await?;
    file.write_at(buf, 0, Durability::Unhurried).await.0?;
    host.rename(&temporary, &data.join(NAME)).await?;
    host.sync_dir(data).await
}
