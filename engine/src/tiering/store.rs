//! The interface to object stores, and a client that adds timeouts and verifies what it gets.

use super::keys::PartitionKeys;
use super::memory::MemoryPool;
use crate::tiered::{Block, Document, Manifest, ObjectName};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Code, Error, Result};
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use uuid::Uuid;

/// The most names in the result of [`ObjectStore::list`].
pub const LIST_NAMES_MAX: usize = 1000;
/// A request may take this long, and more for its bytes.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;
/// A listing or a deletion counts as a transfer of this size.
const BULK_BYTES: u64 = 16 << 20;
const CHECKSUM_SLICE_BYTES: usize = 128 << 10;

/// The result of a request, or the cause of its failure. Dropping it cancels the request if that is still possible.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = std::result::Result<T, String>>>>;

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
    /// The first [`LIST_NAMES_MAX`] names of objects in a folder that sort after `after`, in order.
    fn list(&self, url: &str, folder: &str, after: &str) -> StoreFuture<Vec<String>>;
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
}

impl NodeStore {
    /// Without this, every request fails.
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
        action: &str,
        key: &str,
        bytes: u64,
        send: impl FnOnce(&dyn ObjectStore, Progress) -> StoreFuture<T>,
    ) -> Result<T> {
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
        result
            .unwrap_or_else(|_| Err(format!("the store did not respond in {} s", limit.as_secs())))
            .map_err(|cause| self.error(action, key, cause))
    }

    pub(super) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.call(
            "read",
            key,
            range.as_ref().map_or(0, |range| range.end - range.start),
            |store, progress| store.get(&self.url, key, range, progress),
        )
        .await
    }

    /// Writes an object, and reads its last part back.
    pub(super) async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<()> {
        let (bytes, last) =
            (parts.iter().map(|part| part.len() as u64).sum(), parts.last().cloned().unwrap_or_default());
        self.call("write", key, bytes, |store, _| store.put(&self.url, key, parts)).await?;
        match self.get(key, Some(bytes - last.len() as u64..bytes)).await? == last {
            true => Ok(()),
            false => Err(self.error("verify", key, "the store returns other bytes than it has accepted")),
        }
    }

    pub(super) async fn list(&self, folder: &str, after: &str) -> Result<Vec<String>> {
        self.call("list", folder, BULK_BYTES, |store, _| store.list(&self.url, folder, after)).await
    }

    pub(super) async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.call("list", folder, BULK_BYTES, |store, _| store.folders(&self.url, folder)).await
    }

    pub(super) async fn delete(&self, folder: &str, names: &[String]) -> Result<()> {
        let keys = Vec::from_iter(names.iter().map(|name| format!("{folder}/{name}")));
        if keys.is_empty() {
            return Ok(());
        }
        self.call("delete in", folder, BULK_BYTES, |store, _| store.delete(&self.url, keys)).await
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
        let mut rest = &bytes[..];
        for block in blocks {
            let (stored, mut crc) = (rest.split_off(..block.bytes as usize), 0);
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

    /// The name of a partition's newest manifest.
    pub(super) async fn newest_manifest(&self, keys: &PartitionKeys) -> Result<Option<ObjectName>> {
        let (mut newest, mut after) = (None, String::new());
        loop {
            let mut names = self.list(&keys.manifests, &after).await?;
            newest = names.iter().filter_map(|name| ObjectName::parse(name)).max().max(newest);
            if names.len() < LIST_NAMES_MAX {
                return Ok(newest);
            }
            after = names.pop().unwrap_or_default();
        }
    }

    pub(super) async fn manifest(&self, keys: &PartitionKeys, name: ObjectName) -> Result<Manifest> {
        Ok(self.document(&keys.manifest(name), name, None).await?.0)
    }

    fn marker_key(&self) -> String {
        format!("{}/marker-{:016x}", self.cluster, self.marker)
    }

    /// Writes the marker, by which the nodes recognize the store.
    pub async fn write_marker(&self) -> Result<()> {
        self.put(&self.marker_key(), vec![self.marker_key().into()]).await
    }

    /// Reads the marker. An unmounted directory would otherwise look like an empty store.
    pub async fn check_marker(&self) -> Result<()> {
        let key = self.marker_key();
        if self.get(&key, None).await? == key {
            Ok(())
        } else {
            Err(self.error("read", &key, "the marker has other contents"))
        }
    }

    /// Checks that this node may write, list and delete.
    pub async fn check_rights(&self) -> Result<()> {
        let (folder, name) = (format!("{}/probes", self.cluster), format!("{:016x}", self.backend.entropy()));
        self.put(&format!("{folder}/{name}"), vec![name.clone().into()]).await?;
        if !self.list(&folder, "").await?.contains(&name) {
            return Err(self.error(
                "list",
                &folder,
                "a new object is missing; the store must be strongly consistent",
            ));
        }
        self.delete(&folder, &[name]).await
    }
}
