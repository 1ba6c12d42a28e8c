//! Staged journals, with which a backup run changes all shards atomically. The run writes its checkpoints to
//! a new journal beside each current one, and only appends to the segments. One superblock update then
//! commits them.

use super::sparse;
use super::spec::JournalSpec;
use crate::ShardLogSpec;
use crate::superblock::Superblock;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The end of the superblock's node name while the staged journals are committed, but not all in place.
pub const COMMITTED_SUFFIX: &str = " staged";
const STAGED: &str = "next";
const REPLACED: &str = "old";

/// The staged journal beside a current one.
fn spec_of(current: &JournalSpec) -> JournalSpec {
    JournalSpec { dir: current.dir.with_extension(STAGED), ..current.clone() }
}

/// Creates an empty staged journal, after [`finish`] has removed any earlier one.
pub(crate) async fn create<B: IoBackend>(backend: &B, current: &JournalSpec) -> Result<JournalSpec> {
    let staged = spec_of(current);
    sparse::create(backend, &staged).await?;
    sparse::extend(backend, &staged).await.map(|()| staged)
}

/// Atomically sets the node name and replaces the current journals with the staged ones, which must be
/// closed.
///
/// # Errors
/// The disk fails.
pub async fn commit<B: IoBackend>(
    backend: &B,
    data: &Path,
    name: &str,
    current: &[JournalSpec],
) -> Result<()> {
    let name = format!("{name}{COMMITTED_SUFFIX}");
    finish(backend, data, &name, current).await
}

/// Puts the staged journals in place if the node name says that they are committed, and deletes them
/// otherwise. It may be interrupted and repeated.
///
/// # Errors
/// The disk fails.
pub async fn finish<B: IoBackend>(
    backend: &B,
    data: &Path,
    name: &str,
    current: &[JournalSpec],
) -> Result<()> {
    // Both copies of the superblock must agree before a journal changes.
    Superblock::rename(backend, data, name).await?;
    let dirs = || current.iter().map(|journal| journal.dir.as_path());
    if let Some(name) = name.strip_suffix(COMMITTED_SUFFIX) {
        // In two passes, so that an earlier release never finds a full set of journals from different runs.
        for dir in dirs() {
            if exists(backend, &dir.with_extension(STAGED)).await? {
                rename(backend, dir, &dir.with_extension(REPLACED)).await?;
            }
        }
        for dir in dirs() {
            rename(backend, &dir.with_extension(STAGED), dir).await?;
        }
        Superblock::rename(backend, data, name).await?;
    }
    for dir in dirs().flat_map(|dir| [STAGED, REPLACED].map(|extension| dir.with_extension(extension))) {
        if exists(backend, &dir).await? {
            remove(backend, &dir).await.map_err(|error| dir_failed(&dir, &error))?;
        }
    }
    Ok(())
}

/// The journal that [`finish`] would leave in place, for readers that must not write.
pub(crate) async fn committed<B: IoBackend>(backend: &B, shard: &ShardLogSpec) -> Result<JournalSpec> {
    let staged = spec_of(&shard.journal_spec());
    let is_committed = exists(backend, &staged.dir).await?
        && Superblock::read(backend, &shard.superblock_dir)
            .await?
            .is_some_and(|(block, _)| block.node_name.ends_with(COMMITTED_SUFFIX));
    Ok(if is_committed { staged } else { shard.journal_spec() })
}

async fn exists<B: IoBackend>(backend: &B, dir: &Path) -> Result<bool> {
    match backend.path_kind(dir).await {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(dir_failed(dir, &error)),
        kind => Ok(kind.is_ok()),
    }
}

/// Renames durably, unless an earlier attempt has done it.
async fn rename<B: IoBackend>(backend: &B, from: &Path, to: &Path) -> Result<()> {
    if exists(backend, from).await? {
        backend.rename(from, to).await.map_err(|error| dir_failed(to, &error))?;
    }
    sync_parent(backend, to).await.map_err(|error| dir_failed(to, &error))
}

async fn remove<B: IoBackend>(backend: &B, dir: &Path) -> io::Result<()> {
    for file in backend.list_dir(dir).await? {
        backend.remove_file(&file).await?;
    }
    backend.remove_dir(dir).await?;
    sync_parent(backend, dir).await
}

async fn sync_parent<B: IoBackend>(backend: &B, dir: &Path) -> io::Result<()> {
    backend.sync_dir(dir.parent().expect("a journal is in its shard's directory")).await
}

fn dir_failed(dir: &Path, error: &io::Error) -> Error {
    Error::new(Code::LogFailed, format!("failed to access {}: {error}; check the disk", dir.display()))
}
