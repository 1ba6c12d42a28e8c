//! The data directory: locking it, and formatting it when it is new. Only one node can use it at a time. A
//! directory with a newer format or with foreign files is rejected and never modified.

pub(crate) mod drive_ids;
pub(crate) mod drive_records;
pub(crate) mod drives;
mod expand;
mod paths;
mod replace_drive;
pub(crate) mod start_counts;
pub(crate) mod superblock_watch;

pub use drive_records::DriveRecords;
pub use expand::{Expansion, expand};
pub use paths::DataPaths;
pub use replace_drive::{fail_drive, replace_drive, retry_drive};

use crate::NodeConfig;
use crate::backup::label;
use crate::security::marker;
use crossbeam_queue::ArrayQueue;
use flumen_io::{IoBackend, Lock, Machine};
use flumen_log::ShardLogSpec;
use flumen_log::journal::{self, JournalSpec};
use flumen_log::superblock::{FEATURES_OF_DIRECTORIES, FORMAT_VERSION, Level, Superblock};
use flumen_model::node::limits::{BLOCK_BYTES, JOURNAL_FILES, Limits};
use flumen_model::{Code, Error, Result, ShardId};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// The files that an interrupted formatting may have left.
const OWN_FILE_PREFIXES: [&str; 7] =
    ["shard-", "super.", "lock", "device-profile.", label::UNFINISHED, marker::PREFIX, drives::PENDING];

/// A locked and formatted data directory.
pub struct DataDirectory {
    /// Its superblock.
    pub superblock: Superblock,
    /// It was formatted by this start.
    pub is_new: bool,
    /// The locks that keep other processes out of all directories.
    pub locks: Vec<Lock>,
}

/// The directory of a shard.
pub fn shard_dir(data: &Path, shard: ShardId) -> PathBuf {
    data.join(format!("shard-{:02}", shard.0))
}

/// The layout of a shard's log according to the superblock.
///
/// # Panics
/// If the superblock has more directories than `data`.
pub fn shard_spec(
    data: &DataPaths,
    superblock: &Superblock,
    shard: ShardId,
    limits: &Limits,
) -> ShardLogSpec {
    let directory = superblock.layout.directory_of(shard);
    ShardLogSpec {
        dir: shard_dir(&data.all()[directory], shard),
        superblock_dir: data.to_path_buf(),
        directory_id: superblock.directory_id,
        shard,
        journal_file_bytes: superblock.journal_file_bytes,
        journal_files: superblock.journal_files as usize,
        reserve_bytes: reserve_bytes(limits, superblock.shards_in(directory).count() as u16),
        limits: limits.clone(),
    }
}

/// The journals of all shards.
pub(crate) fn journal_specs(data: &DataPaths, superblock: &Superblock, limits: &Limits) -> Vec<JournalSpec> {
    let spec = |shard| shard_spec(data, superblock, ShardId(shard), limits).journal_spec();
    (0..superblock.shards).map(spec).collect()
}

/// A shard's share of its drive's reserve, in whole blocks.
fn reserve_bytes(limits: &Limits, shards: u16) -> u64 {
    let part = limits.disk_reserve_bytes / u64::from(shards.max(1));
    part - part % BLOCK_BYTES as u64
}

/// The error code for an I/O failure. It tells a supervisor whether a restart can help: a missing permission
/// needs an operator.
pub fn code_of(error: &io::Error) -> Code {
    match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Code::LimitReached,
        _ => Code::LogFailed,
    }
}

pub(crate) fn failed(action: &str, path: &Path, error: &io::Error) -> Error {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; the node's user must own the data directory and everything in it"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "; check its mount, and under systemd run `sudo flumen service install`"
        }
        _ => "",
    };
    Error::new(code_of(error), format!("{action} {}: {error}{hint}", path.display()))
}

/// Locks the directory of an existing node, or formats a new one.
///
/// # Errors
/// The directory is in use, holds foreign files or has a newer format, or the disk fails.
pub async fn open_directory<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    progress: impl FnMut(u64, u64),
) -> Result<DataDirectory> {
    let (lock, _) = claim_directory(backend, config).await?;
    open_claimed(backend, config, lock, progress).await
}

/// Locks the directory for this node, and returns the names that were in it. An unsuitable directory is
/// rejected and left unchanged.
///
/// # Errors
/// The directory is in use, holds foreign files, or holds no node although `require_existing` is set.
pub(crate) async fn claim_directory<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
) -> Result<(Lock, Vec<String>)> {
    let data = &config.data;
    let names = list(backend, data).await?;
    if !has_superblock(&names) {
        if let Some((_, position)) = drives::owner(&names) {
            return Err(drives::misplaced(data, 0, position));
        }
        drives::check_unused(backend, data.all(), 1).await?;
        if config.require_existing {
            return Err(no_node(data, names.iter().any(|name| name.starts_with("shard-"))));
        }
        refuse_foreign(data, &names)?;
        backend.create_dir_all(data).await.map_err(|error| failed("failed to create", data, &error))?;
    }
    Ok((lock(backend, data).await?, names))
}

/// Only these exact names count: a foreign `super.txt` is no superblock.
pub(crate) fn has_superblock(names: &[String]) -> bool {
    names.iter().any(|name| ["super.A", "super.B"].contains(&name.as_str()))
}

/// Reads the superblock of a locked directory, or formats the directory.
///
/// # Errors
/// See [`open_directory`].
pub(crate) async fn open_claimed<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    lock: Lock,
    mut progress: impl FnMut(u64, u64),
) -> Result<DataDirectory> {
    let data = &config.data;
    label::refuse_unfinished(data, &list(backend, data).await?)?;
    let existing = Superblock::load(backend, &config.data).await?;
    let is_new = existing.is_none();
    let mut superblock = match existing {
        Some(superblock) => superblock,
        None if config.require_existing => return Err(no_node(&config.data, true)),
        None => {
            let create =
                async |specs: &[JournalSpec]| journal::format_all(backend, specs, &mut progress).await;
            format(backend, config, String::new(), create).await?
        }
    };
    // An operator may delete `lock` as stale, and a second process would then lock a new file.
    let second_lock = lock_file(backend, data, "super.B").await?;
    let mut locks = drives::open(backend, data.all(), &superblock).await?;
    locks.extend([second_lock, lock]);
    drive_ids::refuse_old(backend, data.all()).await?;
    start_counts::count_start(backend, data.all()).await?;
    label::restore(backend, config, &mut superblock, progress).await?;
    Ok(DataDirectory { superblock, is_new, locks })
}

/// The error for `require_existing` without a node. A missing mount may still appear; an interrupted
/// formatting is never resumed automatically.
fn no_node(data: &Path, is_partly_formatted: bool) -> Error {
    let data = data.display();
    if is_partly_formatted {
        let message = format!(
            "the formatting of {data} was interrupted and require_existing is set; clear the setting \
             to finish formatting"
        );
        return Error::new(Code::InvalidRequest, message);
    }
    let message = format!(
        "{data} holds no node and require_existing is set; check that its disk is mounted, or clear \
         the setting to format it. Under systemd, /var/lib/flumen-node/environment sets it"
    );
    Error::new(Code::NotReady, message)
}

/// Locks the directory.
///
/// # Errors
/// [`Code::Busy`] if another process holds the lock.
pub(crate) async fn lock<B: IoBackend>(backend: &B, data: &Path) -> Result<Lock> {
    lock_file(backend, data, "lock").await
}

async fn lock_file<B: IoBackend>(backend: &B, data: &Path, name: &str) -> Result<Lock> {
    let path = data.join(name);
    backend.lock(&path).await.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::new(
            Code::Busy,
            format!(
                "another node runs on {}; stop it first (a second node needs its own data directory)",
                data.display()
            ),
        ),
        _ => failed("failed to lock", &path, &error),
    })
}

/// Locks the first directory of a stopped node, and loads its superblock.
async fn lock_node<B: IoBackend>(backend: &B, data: &Path) -> Result<(Lock, Superblock)> {
    // Checked before locking, which would leave a lock file in a foreign directory.
    Superblock::read(backend, data).await?.ok_or_else(|| holds_no_node(data))?;
    let lock = lock(backend, data).await?;
    Ok((lock, Superblock::load(backend, data).await?.ok_or_else(|| holds_no_node(data))?))
}

/// The error of an offline tool for a directory that is not a data directory.
pub(crate) fn holds_no_node(data: &Path) -> Error {
    Error::new(
        Code::InvalidRequest,
        format!(
            "{} holds no node; pass a node's data directory, or all of them in their order",
            data.display()
        ),
    )
}

/// Runs an offline tool's `work` on one core and returns its result.
///
/// # Errors
/// The error of `work`, or the machine failed to start.
pub fn on_one_core<M, T, F>(machine: M, work: impl FnOnce(M::Backend) -> F + Send + 'static) -> Result<T>
where
    M: Machine,
    T: Send + 'static,
    F: Future<Output = Result<T>> + 'static,
{
    let result = Arc::new(ArrayQueue::new(1));
    let slot = result.clone();
    // Boxed, so that all callers share one instance of the machine's generic code.
    let main: crate::Main<M::Backend> = Box::new(move |backend| {
        Box::pin(async move {
            let _ = slot.push(work(backend).await);
        })
    });
    machine
        .run(vec![main])
        .map_err(|error| Error::new(Code::LogFailed, format!("failed to run the I/O backend: {error}")))?;
    result.pop().ok_or_else(|| Error::new(Code::Closed, "the I/O backend stopped without a result"))?
}

/// Raises the release level of a stopped standalone node to the newest. Returns false if it already had it.
///
/// # Errors
/// The directory is in use by a running node, holds no node or belongs to a cluster, or the disk fails.
pub fn finalize<M: Machine>(machine: M, data: PathBuf) -> Result<bool> {
    on_one_core(machine, |backend| async move {
        let (_lock, superblock) = lock_node(&backend, &data).await?;
        let is_raised = Level::of(superblock.features) < Level::NEWEST;
        if is_raised && superblock.member.is_some() {
            let message = format!(
                "{} belongs to a cluster, whose nodes share one release level; start the node, and run \
                 `flumen cluster finalize`",
                data.display()
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
        Superblock::enable_features(&backend, &data, Level::NEWEST.directory_features()).await?;
        Ok(is_raised)
    })
}

/// The names in a directory; none if it is missing.
pub(crate) async fn list<B: IoBackend>(backend: &B, dir: &Path) -> Result<Vec<String>> {
    let entries = match backend.list_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|error| failed("failed to list", dir, &error))?,
    };
    Ok(entries.iter().filter_map(|entry| Some(entry.file_name()?.to_string_lossy().into_owned())).collect())
}

async fn sync_dir<B: IoBackend>(backend: &B, dir: &Path) -> Result<()> {
    backend.sync_dir(dir).await.map_err(|error| failed("failed to fsync", dir, &error))
}

/// Rejects a directory with foreign files: that is a configuration mistake, not a new node.
fn refuse_foreign(data: &Path, names: &[String]) -> Result<()> {
    let is_ours = |name: &String| {
        OWN_FILE_PREFIXES.iter().any(|ours| name.starts_with(ours))
            || name.starts_with('.')
            || name == "lost+found"
    };
    match names.iter().find(|name| !is_ours(name)) {
        None => Ok(()),
        Some(name) => {
            let message = format!(
                "{} is not empty and holds no node (it contains {name}); give the node its own data \
                 directory",
                data.display()
            );
            Err(Error::new(Code::InvalidRequest, message))
        }
    }
}

/// The features of a new directory. A member gets its level from its cluster, and a backup from its source.
fn initial_features(config: &NodeConfig, node_name: &str) -> u64 {
    let is_standalone = config.cluster.is_none() && !label::is_of_backup(node_name);
    if is_standalone { Level::NEWEST.directory_features() } else { FEATURES_OF_DIRECTORIES }
}

pub(crate) async fn format<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    node_name: String,
    create_journals: impl AsyncFnOnce(&[JournalSpec]) -> Result<()>,
) -> Result<Superblock> {
    let bits = (u128::from(backend.entropy()) << 64) | u128::from(backend.entropy());
    let journal_bytes = config.limits.journal_bytes;
    let superblock = Superblock {
        sequence: 1,
        format_version: FORMAT_VERSION,
        reader_version_min: FORMAT_VERSION,
        finalized_version: FORMAT_VERSION,
        features: initial_features(config, &node_name),
        directory_id: uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid(),
        cluster_id: Uuid::nil(),
        node_name,
        shards: config.shards.max(1),
        layout: Default::default(),
        journal_files: JOURNAL_FILES as u32,
        journal_file_bytes: journal_bytes / (JOURNAL_FILES * BLOCK_BYTES) as u64 * BLOCK_BYTES as u64,
        created_ms: backend.wall_ms(),
        member: None,
    };
    tracing::info!(
        data = %config.data.display(),
        shards = superblock.shards,
        journal_bytes,
        "formatting a new data directory"
    );
    let NodeConfig { data, limits, .. } = config;
    discard_extra_shards(backend, data, &superblock, limits).await?;
    let (superblock, _locks) = match data.all() {
        [_] => (superblock, Vec::new()),
        _ => {
            expand::lay_out(backend, data, &Superblock { shards: 0, ..superblock }, config.shards, limits)
                .await?
        }
    };
    create_journals(&journal_specs(data, &superblock, limits)).await?;
    for path in data.all() {
        sync_dir(backend, path).await?;
    }
    sync_ancestors(backend, data).await?;
    // Written last: the superblock marks the directory as formatted.
    superblock.create(backend, &config.data).await?;
    Ok(superblock)
}

/// Removes the shards that an interrupted formatting or expansion left behind. A journal that was ever opened
/// is an error.
async fn discard_extra_shards<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    superblock: &Superblock,
    limits: &Limits,
) -> Result<()> {
    for path in data.all() {
        let shards = list(backend, path)
            .await?
            .into_iter()
            .filter_map(|name| name.strip_prefix("shard-")?.parse().ok());
        for shard in shards.filter(|shard| *shard >= superblock.shards).map(ShardId) {
            let spec =
                ShardLogSpec { dir: shard_dir(path, shard), ..shard_spec(data, superblock, shard, limits) };
            let journal = spec.journal_spec();
            journal::discard(backend, &journal).await?;
            for dir in [&journal.dir, &spec.dir] {
                match backend.remove_dir(dir).await {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return Err(failed("failed to remove", dir, &error));
                    }
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

/// Fsyncs all ancestors, so that the data directory's own entry is durable.
async fn sync_ancestors<B: IoBackend>(backend: &B, data: &Path) -> Result<()> {
    for parent in data.ancestors().skip(1) {
        // A relative path starts at the working directory.
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        match backend.sync_dir(parent).await {
            // An ancestor that cannot be opened or fsynced at all was not modified by this node: a directory
            // that it created is on its parent's filesystem.
            Err(error) if is_fsync_unsupported(&error) => {
                tracing::debug!(
                    dir = %parent.display(),
                    %error,
                    "skipping the fsync of an ancestor of the data directory"
                );
            }
            synced => synced.map_err(|error| failed("failed to fsync", parent, &error))?,
        }
    }
    Ok(())
}

/// Whether the filesystem never fsyncs directories, or does not allow this user to.
fn is_fsync_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
}
