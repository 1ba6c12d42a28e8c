//! Changes of a node's shards.

use super::Controller;
use crate::metadata::{Command, Outcome, ShardsChange};
use flumen_io::IoBackend;
use flumen_model::Result;

impl<B: IoBackend> Controller<B> {
    /// Commits a node's report of its shards.
    ///
    /// # Errors
    /// As [`Controller::commit_and_wait`].
    pub async fn change_shards(&self, change: ShardsChange) -> Result<()> {
        let command = Command::Shards(change);
        if self.metadata.read(|metadata| metadata.validate(&command))?? == Outcome::Unchanged {
            return Ok(());
        }
        self.commit_and_wait(&command).await.map(drop)
    }
}
