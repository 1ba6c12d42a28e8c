//! The interface to object stores, and a client that adds timeouts and verifies what it gets.

use super::heartbeat::Heartbeats;
use super::memory::MemoryPool;
use super::reachability::Reachability;
use super::shared_store::Sharing;
use super::traffic::{Request, Traffic};
use crate::tiered::{Block, Document, ObjectName};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Code, Error, Result};
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use uuid::Uuid;

/// The most names in the result of [`ObjectStore::list`].
pub const LIST_NAMES_MAX: usize = 1000;
/// A request may take this long, and more for its bytes.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;
/// A listing or a deletion counts as a transfer of this size.
const BULK_BYTES: u64 = 16 << 20;
/// An object is corrupt after this many reads with wrong bytes.
const CORRUPT_READS: usize = 3;
const CHECKSUM_SLICE_BYTES: usize = 128 << 10;

/// The failure of a request, with the store's description of its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreError {
    /// The store has responded to a read that the object does not exist.
    NotFound(String),
    /// Any other failure.
    Other(String),
}

impl From<String> for StoreError {
    fn from(cause: String) -> StoreError {
        StoreError::Other(cause)
    }
}

impl Display for StoreError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (StoreError::NotFound(cause) | StoreError::Other(cause)) = self;
        f.write_str(cause)
    }
}

/// The result of a request, or the cause of its failure. Dropping it cancels the request if that is still
/// possible.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = std::result::Result<T, StoreError>>>>;

/// The sign that a download still receives bytes, which restarts its timeout.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicBool>);

impl Progress {
    /// Reports that bytes have arrived.
    pub fn advance(&self) {
        self.0.store(true, Relaxed);
    }
}

/// A node's access to the stores at any URL. No method blocks.
pub trait ObjectStore: Debug + Send + Sync {
    /// Writes an object atomically and durably.
    fn put(&self, url: &str, key: &str, parts: Vec<Bytes>) -> StoreFuture<()>;
    /// Reads a range of an object, or all of it. A result above `DOCUMENT_BYTES_MAX` is an error.
    fn get(&self, url: &str, key: &str, range: Option<Range<u64>>, progress: Progress) -> StoreFuture<Bytes>;
    /// The size of an object; `None` if it does not exist.
    fn size(&self, url: &str, key: &str) -> StoreFuture<Option<u64>>;
    /// The first [`LIST_NAMES_MAX`] names of objects in a folder that sort after `after`, in order, with
    /// their sizes.
    fn list(&self, url: &str, folder: &str, after: &str) -> StoreFuture<Vec<(String, u64)>>;
    /// The names of the folders in a folder.
    fn folders(&self, url: &str, folder: &str) -> StoreFuture<Vec<String>>;
    /// Deletes objects. A missing one is no error.
    fn delete(&self, url: &str, keys: Vec<String>) -> StoreFuture<()>;
}

/// What the shards of a node share.
#[derive(Debug, Default)]
pub struct NodeStore {
    store: Option<Box<dyn ObjectStore>>,
    pub(super) upload_memory: MemoryPool,
    pub(super) read_memory: MemoryPool,
    pub(super) traffic: Traffic,
    pub(super) reachability: Reachability,
    pub(super) heartbeats: Heartbeats,
    pub(super) sharing: Sharing,
    /// The changes of the first claim that this process has seen a running controller confirm; 0 before that.
    pub(super) confirmed_claim: AtomicU64,
}

impl NodeStore {
    /// A node's access to a store. With the default, which has none, every request fails.
    pub fn new(store: Box<dyn ObjectStore>) -> NodeStore {
        NodeStore { store: Some(store), ..NodeStore::default() }
    }
}

/// A client of one store. Its methods fail with the retriable [`Code::ReadFailed`].
pub struct StoreClient<B: IoBackend> {
    backend: B,
    node: Arc<NodeStore>,
    url: String,
    pub(super) cluster: Uuid,
    pub(super) marker: u64,
}

impl<B: IoBackend> StoreClient<B> {
    pub(super) fn new(backend: B, node: Arc<NodeStore>, url: &str, cluster: Uuid, marker: u64) -> Self {
        StoreClient { backend, node, url: url.to_owned(), cluster, marker }
    }

    pub(super) fn error(&self, action: &str, key: &str, cause: impl Display) -> Error {
        let place = self.url.split('?').next().unwrap_or_default();
        Error::new(Code::ReadFailed, format!("failed to {action} {place}/{key}: {:.500}", cause.to_string()))
    }

    async fn call<T>(
        &self,
        request: Request,
        key: &str,
        bytes: u64,
        send: impl FnOnce(&dyn ObjectStore, Progress) -> StoreFuture<T>,
    ) -> Result<T> {
        let action = request.name();
        let store = self
            .node
            .store
            .as_deref()
            .ok_or_else(|| self.error(action, key, "this process has no access to object stores"))?;
        let limit = REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let progress = Progress::default();
        let mut response = send(store, progress.clone());
        let result = loop {
            let result = timeout(&self.backend, limit, &mut response).await;
            if result.is_ok() || !progress.0.swap(false, Relaxed) {
                break result;
            }
        };
        self.node.traffic.count(request, !matches!(result, Ok(Ok(_))));
        result
            .unwrap_or_else(|_| Err(format!("the store did not respond in {} s", limit.as_secs()).into()))
            .map_err(|cause| self.explain(action, key, &cause))
    }

    fn explain(&self, action: &str, key: &str, cause: &StoreError) -> Error {
        let mut error = self.error(action, key, cause);
        if matches!(cause, StoreError::NotFound(_)) && key == self.marker_key() {
            error.message +=
                "; mount the store, or if only this marker is lost, run `flumen tiering set` again";
        }
        error
    }

    pub(super) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.call(
            Request::Read,
            key,
            range.as_ref().map_or(0, |range| range.end - range.start),
            |store, progress| store.get(&self.url, key, range, progress),
        )
        .await
        .inspect(|bytes| self.node.traffic.count_bytes(Request::Read, bytes.len() as u64))
    }

    pub(super) async fn size(&self, key: &str) -> Result<Option<u64>> {
        self.call(Request::Read, key, 0, |store, _| store.size(&self.url, key)).await
    }

    /// Writes an object, and reads its last part back.
    pub(super) async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let last = parts.last().cloned().unwrap_or_default();
        self.call(Request::Write, key, bytes, |store, _| store.put(&self.url, key, parts)).await?;
        self.node.traffic.count_bytes(Request::Write, bytes);
        match self.get(key, Some(bytes - last.len() as u64..bytes)).await? == last {
            true => Ok(()),
            false => Err(self.error("verify", key, "the store returns other bytes than it has accepted")),
        }
    }

    pub(super) async fn list(&self, folder: &str, after: &str) -> Result<Vec<String>> {
        Ok(self.list_sized(folder, after).await?.into_iter().map(|(name, _)| name).collect())
    }

    async fn list_sized(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>> {
        self.call(Request::List, folder, BULK_BYTES, |store, _| store.list(&self.url, folder, after)).await
    }

    pub(super) async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.call(Request::List, folder, BULK_BYTES, |store, _| store.folders(&self.url, folder)).await
    }

    pub(super) async fn delete(&self, folder: &str, names: &[String]) -> Result<()> {
        let keys = Vec::from_iter(names.iter().map(|name| format!("{folder}/{name}")));
        if keys.is_empty() {
            return Ok(());
        }
        self.call(Request::Delete, folder, BULK_BYTES, |store, _| store.delete(&self.url, keys)).await
    }

    /// A document and its bytes.
    pub(super) async fn document<D: Document>(
        &self,
        key: &str,
        name: ObjectName,
        range: Option<Range<u64>>,
    ) -> Result<(D, Bytes)> {
        let bytes = self.get(key, range).await?;
        Ok((D::decode(&bytes, name).map_err(|error| self.error("read", key, error.message))?, bytes))
    }

    /// Downloads consecutive blocks with one request.
    pub(super) async fn blocks(&self, key: &str, blocks: &[Block]) -> Result<Bytes> {
        let bytes =
            self.get(key, Some(blocks[0].range().start..blocks[blocks.len() - 1].range().end)).await?;
        self.check_blocks(key, blocks, bytes).await
    }

    /// Downloads consecutive blocks with one request. `None` means that the object is missing or corrupt, and
    /// an error that this is unknown.
    pub(super) async fn intact_blocks(&self, key: &str, blocks: &[Block]) -> Result<Option<Bytes>> {
        let range = blocks[0].range().start..blocks[blocks.len() - 1].range().end;
        self.get_intact(key, Some(range), async |bytes| self.check_blocks(key, blocks, bytes).await).await
    }

    async fn check_blocks(&self, key: &str, blocks: &[Block], bytes: Bytes) -> Result<Bytes> {
        let mut rest = &bytes[..];
        for block in blocks {
            let stored = rest.split_off(..block.bytes as usize);
            let mut crc = 0;
            for slice in stored.unwrap_or_default().chunks(CHECKSUM_SLICE_BYTES) {
                crc = crc32c::crc32c_append(crc, slice);
                self.backend.yield_now().await;
            }
            if stored.is_none() || crc != block.crc {
                return Err(self.error(
                    "read",
                    key,
                    format_args!("the checksum at byte {} is wrong", block.position),
                ));
            }
        }
        Ok(bytes.slice(..bytes.len() - rest.len()))
    }

    /// All names in a folder that parse, in order.
    pub(super) async fn list_all<T>(&self, folder: &str, parse: fn(&str) -> Option<T>) -> Result<Vec<T>> {
        Ok(self.list_all_sized(folder, parse).await?.into_iter().map(|(name, _)| name).collect())
    }

    /// All names in a folder that parse, with the objects' sizes.
    pub(super) async fn list_all_sized<T>(
        &self,
        folder: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<(T, u64)>> {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let mut names = self.list_sized(folder, &after).await?;
            all.extend(names.iter().filter_map(|(name, bytes)| Some((parse(name)?, *bytes))));
            if names.len() < LIST_NAMES_MAX {
                return Ok(all);
            }
            after = names.pop().unwrap_or_default().0;
        }
    }

    /// Reads bytes that pass a check. `None` means that the object is missing or corrupt, and an error that
    /// this is unknown.
    async fn get_intact<T>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        check: impl AsyncFn(Bytes) -> Result<T>,
    ) -> Result<Option<T>> {
        for _ in 0..CORRUPT_READS {
            let bytes = match self.get(key, range.clone()).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    let size_min = Some(range.map_or(1, |range| range.end));
                    return if self.size(key).await.is_ok_and(|size| size < size_min) {
                        Ok(None)
                    } else {
                        Err(error)
                    };
                }
            };
            match check(bytes).await {
                Err(error) if error.code != Code::Unsupported => {}
                result => return result.map(Some).map_err(|error| self.error("read", key, error.message)),
            }
        }
        Ok(None)
    }

    /// A document, by the rules of [`Self::get_intact`].
    pub(super) async fn intact<D: Document>(
        &self,
        key: &str,
        name: ObjectName,
        range: Option<Range<u64>>,
    ) -> Result<Option<D>> {
        self.get_intact(key, range, async |bytes| D::decode(&bytes, name)).await
    }

    fn marker_key(&self) -> String {
        format!("{}/marker-{:016x}", self.cluster, self.marker)
    }

    /// Writes the marker, by which the nodes recognize the store.
    pub async fn write_marker(&self) -> Result<()> {
        self.put(&self.marker_key(), vec![self.marker_key().into()]).await
    }

    /// Whether the store responds, and has no marker.
    pub async fn lacks_marker(&self) -> bool {
        self.size(&self.marker_key()).await == Ok(None)
    }

    /// Deletes the marker of a store that the cluster has not come to use.
    pub async fn delete_marker(&self) -> Result<()> {
        let key = self.marker_key();
        self.call(Request::Delete, &key, 0, |store, _| store.delete(&self.url, vec![key.clone()])).await
    }

    /// Reads the marker. An unmounted directory would otherwise look like an empty store.
    pub async fn check_marker(&self) -> Result<()> {
        let key = self.marker_key();
        let found = self.get(&key, None).await?;
        if found == key { Ok(()) } else { Err(self.error("read", &key, "the marker has other contents")) }
    }

    /// Checks that this node may write, list and delete.
    pub async fn check_rights(&self) -> Result<()> {
        let folder = format!("{}/probes", self.cluster);
        let name = format!("{:016x}", self.backend.entropy());
        self.put(&format!("{folder}/{name}"), vec![name.clone().into()]).await?;
        let listed = self.list(&folder, "").await;
        self.delete(&folder, std::slice::from_ref(&name)).await?;
        if !listed?.contains(&name) {
            return Err(self.error(
                "list",
                &folder,
                "a new object is missing; the store must be strongly consistent",
            ));
        }
        Ok(())
    }
}
