//! The object stores of tiered storage: S3 and directories. Requests run on threads of their own, at a lower
//! priority than the cores.
#![forbid(unsafe_code)]

mod bucket;
mod credentials;
mod directory;
mod location;

pub use location::normalize_url;

use bucket::{Bucket, Buckets};
use bytes::Bytes;
use flumen_config::Config;
use flumen_engine::tiering::{ObjectStore, Progress, StoreError, StoreFuture};
use futures_lite::future::{Boxed, FutureExt};
use std::ops::Range;
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;

/// Two threads hash the two uploads of a node, and the others keep serving reads.
const THREADS: usize = 4;
/// A hanging directory blocks at most this many threads.
const FILE_THREADS_MAX: usize = 32;

type Result<T, E = String> = std::result::Result<T, E>;

/// A node's access to all stores.
pub struct Stores {
    requests: mpsc::Sender<Boxed<()>>,
    buckets: Arc<Buckets>,
}

impl std::fmt::Debug for Stores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Stores")
    }
}

impl Stores {
    /// Starts one thread, which starts the others on first use. Call it before the cores are pinned.
    pub fn start(config: &Config) -> std::io::Result<Stores> {
        let (requests, received) = mpsc::channel::<Boxed<()>>();
        std::thread::Builder::new().name("store".to_owned()).spawn(move || {
            // Where this is forbidden, requests work all the same.
            let _ = flumen_io::lower_priority();
            let build = || {
                tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(THREADS)
                    .max_blocking_threads(FILE_THREADS_MAX)
                    .thread_name("store")
                    .enable_all()
                    .build()
                    .ok()
            };
            let mut runtime = None;
            for request in received {
                runtime = runtime.or_else(build);
                drop(runtime.as_ref().map(|runtime| runtime.spawn(request)));
            }
        })?;
        Ok(Stores { requests, buckets: Arc::new(Buckets::new(config)) })
    }

    fn send<T: Send + 'static, E: Into<StoreError>, F: Future<Output = Result<T, E>> + Send>(
        &self,
        url: &str,
        request: impl FnOnce(Bucket) -> F + Send + 'static,
    ) -> StoreFuture<T> {
        let (mut sender, receiver) = oneshot::channel();
        let buckets = self.buckets.clone();
        let url = url.to_owned();
        let task = async move {
            let response = async {
                let bucket = buckets.open(&url).map_err(StoreError::Other)?;
                request(bucket).await.map_err(Into::<StoreError>::into)
            };
            tokio::select! {
                result = response => drop(sender.send(result)),
                () = sender.closed() => {}
            }
        };
        let _ = self.requests.send(task.boxed());
        Box::pin(async {
            receiver.await.unwrap_or_else(|_| {
                let cause = "failed to start the store's threads; check the limits on threads and open files";
                Err(StoreError::Other(cause.to_owned()))
            })
        })
    }
}

impl ObjectStore for Stores {
    fn put(&self, url: &str, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        let key = key.to_owned();
        self.send(url, move |bucket| bucket.put(key, parts))
    }

    fn get(&self, url: &str, key: &str, range: Option<Range<u64>>, progress: Progress) -> StoreFuture<Bytes> {
        let key = key.to_owned();
        self.send(url, move |bucket| bucket.get(key, range, progress))
    }

    fn size(&self, url: &str, key: &str) -> StoreFuture<Option<u64>> {
        let key = key.to_owned();
        self.send(url, move |bucket| bucket.size(key))
    }

    fn list(&self, url: &str, folder: &str, after: &str) -> StoreFuture<Vec<(String, u64)>> {
        let folder = folder.to_owned();
        let after = after.to_owned();
        self.send(url, move |bucket| bucket.list(folder, after))
    }

    fn folders(&self, url: &str, folder: &str) -> StoreFuture<Vec<String>> {
        let folder = folder.to_owned();
        self.send(url, move |bucket| bucket.folders(folder))
    }

    fn delete(&self, url: &str, keys: Vec<String>) -> StoreFuture<()> {
        self.send(url, move |bucket| bucket.delete(keys))
    }
}
