//! Retries for reads whose failure would count as corruption. A transient device error must not make
//! acknowledged data unreadable, whereas a persistent one is corruption. The bytes are not verified here.

use bytes::Bytes;
use flumen_io::File;
use std::io;

/// The attempts after which a range counts as unreadable.
const ATTEMPTS_MAX: usize = 4;

/// [`File::read_at`] with retries.
pub(crate) async fn read_at<F: File>(file: &F, position: u64, len: usize) -> io::Result<Bytes> {
    for _ in 1..ATTEMPTS_MAX {
        if let Ok(bytes) = file.read_at(position, len).await {
            return Ok(bytes);
        }
    }
    file.read_at(position, len).await
}
