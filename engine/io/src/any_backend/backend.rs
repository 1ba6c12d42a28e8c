//! [`IoBackend`] for the backend that is chosen at run time.

use super::future::AnyFuture;
use super::{Any, dispatch, dispatch_future, dispatch_open, mixed_backends};
use crate::local::map;
use crate::outlined::Outlined;
use crate::traits::{Access, Core, IoBackend, Lock, Mono, PathKind, Space};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

impl<O: IoBackend, G: IoBackend> IoBackend for Any<O, G> {
    type File = Any<O::File, G::File>;
    type Buf = Any<O::Buf, G::Buf>;
    type Listener = Any<O::Listener, G::Listener>;
    type Stream = Any<O::Stream, G::Stream>;
    type Parts = Any<O::Parts, G::Parts>;
    type TxHalf<T: Send + 'static> = Any<O::TxHalf<T>, G::TxHalf<T>>;
    type RxHalf<T: Send + 'static> = Any<O::RxHalf<T>, G::RxHalf<T>>;
    type Sender<T: Send + 'static> = Any<O::Sender<T>, G::Sender<T>>;
    type Receiver<T: Send + 'static> = Any<O::Receiver<T>, G::Receiver<T>>;

    fn core(&self) -> Core {
        dispatch!(self, backend => backend.core())
    }

    fn now(&self) -> Mono {
        dispatch!(self, backend => backend.now())
    }

    fn recent(&self) -> Mono {
        dispatch!(self, backend => backend.recent())
    }

    fn wall_ms(&self) -> i64 {
        dispatch!(self, backend => backend.wall_ms())
    }

    fn entropy(&self) -> u64 {
        dispatch!(self, backend => backend.entropy())
    }

    fn spawn<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = T> + 'static {
        let future = Outlined { future };
        match self {
            Any::Own(backend) => AnyFuture::own(backend.spawn(future)),
            Any::Glommio(backend) => {
                // Boxed, so that glommio's task code is not compiled again for every future in the node.
                let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
                AnyFuture::glommio(backend.spawn(future))
            }
        }
    }

    fn sleep(&self, wait: Duration) -> impl Future<Output = ()> + 'static {
        dispatch_future!(self, backend => backend.sleep(wait))
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        dispatch_future!(self, backend => backend.yield_now())
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        dispatch_future!(self, backend => backend.compute(work))
    }

    fn cpu_time(&self) -> Option<Duration> {
        dispatch!(self, backend => backend.cpu_time())
    }

    fn dedicated(&self) -> bool {
        dispatch!(self, backend => backend.dedicated())
    }

    fn io_uring_enters(&self) -> Option<u64> {
        dispatch!(self, backend => backend.io_uring_enters())
    }

    fn sender<T: Send + 'static>(
        &self,
        half: Self::TxHalf<T>,
    ) -> impl Future<Output = Self::Sender<T>> + 'static {
        match (self, half) {
            (Any::Own(backend), Any::Own(half)) => AnyFuture::own(map(backend.sender(half), Any::Own)),
            (Any::Glommio(backend), Any::Glommio(half)) => {
                AnyFuture::glommio(map(backend.sender(half), Any::Glommio))
            }
            _ => mixed_backends(),
        }
    }

    fn receiver<T: Send + 'static>(
        &self,
        half: Self::RxHalf<T>,
    ) -> impl Future<Output = Self::Receiver<T>> + 'static {
        match (self, half) {
            (Any::Own(backend), Any::Own(half)) => AnyFuture::own(map(backend.receiver(half), Any::Own)),
            (Any::Glommio(backend), Any::Glommio(half)) => {
                AnyFuture::glommio(map(backend.receiver(half), Any::Glommio))
            }
            _ => mixed_backends(),
        }
    }

    fn buf(&self, len: usize) -> Self::Buf {
        match self {
            Any::Own(backend) => Any::Own(backend.buf(len)),
            Any::Glommio(backend) => Any::Glommio(backend.buf(len)),
        }
    }

    fn prefault(&self, bytes: usize) {
        if let Any::Own(backend) = self {
            backend.prefault(bytes);
        }
    }

    fn buf_unzeroed(&self, len: usize) -> Self::Buf {
        match self {
            Any::Own(backend) => Any::Own(backend.buf_unzeroed(len)),
            Any::Glommio(backend) => Any::Glommio(backend.buf_unzeroed(len)),
        }
    }

    fn open(&self, path: &Path, access: Access) -> impl Future<Output = io::Result<Self::File>> + 'static {
        dispatch_open!(self, backend => backend.open(path, access))
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, backend => backend.create_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, backend => backend.sync_dir(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, backend => backend.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, backend => backend.remove_file(path))
    }

    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, backend => backend.remove_dir(path))
    }

    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<PathBuf>>> + 'static {
        dispatch_future!(self, backend => backend.list_dir(path))
    }

    fn path_kind(&self, path: &Path) -> impl Future<Output = io::Result<PathKind>> + 'static {
        dispatch_future!(self, backend => backend.path_kind(path))
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static {
        dispatch_future!(self, backend => backend.space(path))
    }

    fn lock(&self, path: &Path) -> impl Future<Output = io::Result<Lock>> + 'static {
        dispatch_future!(self, backend => backend.lock(path))
    }

    fn has_device_error(&self, dir: &Path) -> bool {
        dispatch!(self, backend => backend.has_device_error(dir))
    }

    fn listen(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>> + 'static {
        dispatch_open!(self, backend => backend.listen(address))
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static {
        dispatch_open!(self, backend => backend.connect(address))
    }

    fn adopt(&self, parts: Self::Parts) -> io::Result<Self::Stream> {
        match (self, parts) {
            (Any::Own(backend), Any::Own(parts)) => backend.adopt(parts).map(Any::Own),
            (Any::Glommio(backend), Any::Glommio(parts)) => backend.adopt(parts).map(Any::Glommio),
            _ => mixed_backends(),
        }
    }
}
