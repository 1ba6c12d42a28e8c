//! The file in which a shard keeps its [`AppendDates`].

use super::append_dates::{self, AppendDates, ReplicaKey};
use crate::shard::ShardHandle;
use flumen_io::{IoBackend, Mono};
use flumen_log::state_file;
use std::collections::BTreeMap;
use std::time::Duration;

/// A large file is written less often than it changes. A restart then delays the newest records' expiry.
const BYTES_PER_MS: usize = 20;

pub(super) struct AppendDatesFile {
    name: String,
    stored: Vec<u8>,
    next_write: Mono,
    is_failing: bool,
}

impl AppendDatesFile {
    pub(super) async fn open<B: IoBackend>(
        shard: &ShardHandle<B>,
    ) -> (Self, BTreeMap<ReplicaKey, AppendDates>) {
        let name = format!("append-times.{}", shard.id.0);
        let bytes = state_file::read(&shard.backend, shard.log.data_dir(), &name).await;
        let dates = append_dates::decode(&bytes).unwrap_or_default();
        let stored = append_dates::encode(dates.iter());
        (AppendDatesFile { name, stored, next_write: Mono::default(), is_failing: false }, dates)
    }

    /// Replaces the contents if they have changed. The next call repeats a write that has failed.
    pub(super) async fn store<B: IoBackend>(&mut self, shard: &ShardHandle<B>, bytes: Vec<u8>) {
        let now = shard.backend.now();
        if bytes == self.stored || now < self.next_write {
            return;
        }
        self.next_write = now.plus(Duration::from_millis((bytes.len() / BYTES_PER_MS) as u64));
        let written = state_file::write(&shard.backend, shard.log.data_dir(), &self.name, &bytes).await;
        let was_failing = std::mem::replace(&mut self.is_failing, written.is_err());
        match written {
            Ok(()) => self.stored = bytes,
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(%error, file = self.name, "failed to store append times; retrying"),
        }
    }
}
