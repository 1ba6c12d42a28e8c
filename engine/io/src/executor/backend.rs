//! The `IoBackend` implementation for the shared executor. It delegates to the core, its reactor and its
//! helper threads.

use super::arena;
use super::buf::CoreBuf;
use super::channel::{CoreReceiver, CoreRxHalf, CoreSender, CoreTxHalf};
use super::core::Core;
use super::file::CoreFile;
use super::listener::CoreListener;
use super::machine::CoreConfig;
use super::stream::{CoreParts, CoreStream};
use crate::real::dsync::DsyncMethod;
use crate::real::{blocking, clock, compute, file_errors};
use crate::traits::{self, Access, Buf, IoBackend, Lock, Mono, PathKind, Space};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The I/O backend of a core on the shared executor.
#[derive(Clone)]
pub struct CoreBackend {
    running: Rc<Core>,
    core: traits::Core,
    dsync: DsyncMethod,
    read_only: bool,
}

impl CoreBackend {
    pub(super) fn new(running: Rc<Core>, core: traits::Core, config: &CoreConfig) -> CoreBackend {
        CoreBackend { running, core, dsync: config.dsync, read_only: config.read_only }
    }

    /// Runs a blocking call on a helper thread.
    fn call<T: Send + 'static>(
        &self,
        path: &Path,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        let running = Rc::clone(&self.running);
        let path = path.to_owned();
        file_errors::watch(path.clone(), async move { running.helper.call(move || call(&path)).await })
    }

    /// The core, or `EROFS` if the backend is read-only.
    fn writable_core(&self) -> io::Result<Rc<Core>> {
        match self.read_only {
            false => Ok(Rc::clone(&self.running)),
            true => Err(io::Error::from_raw_os_error(libc::EROFS)),
        }
    }
}

impl IoBackend for CoreBackend {
    type File = CoreFile;
    type Buf = CoreBuf;
    type Listener = CoreListener;
    type Stream = CoreStream;
    type Parts = CoreParts;
    type TxHalf<T: Send + 'static> = CoreTxHalf<T>;
    type RxHalf<T: Send + 'static> = CoreRxHalf<T>;
    type Sender<T: Send + 'static> = CoreSender<T>;
    type Receiver<T: Send + 'static> = CoreReceiver<T>;

    fn core(&self) -> traits::Core {
        self.core
    }

    #[inline]
    fn now(&self) -> Mono {
        clock::mono()
    }

    #[inline]
    fn recent(&self) -> Mono {
        clock::recent()
    }

    fn wall_ms(&self) -> i64 {
        clock::wall_ms()
    }

    fn entropy(&self) -> u64 {
        clock::entropy()
    }

    fn spawn<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = T> + 'static {
        self.running.spawn(future)
    }

    fn sleep(&self, wait: Duration) -> impl Future<Output = ()> + 'static {
        self.running.sleep_until(clock::mono().plus(wait))
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        self.running.yield_now()
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        compute::run(work)
    }

    fn cpu_time(&self) -> Option<Duration> {
        crate::real::clock::thread_cpu_time()
    }

    fn dedicated(&self) -> bool {
        self.running.is_dedicated()
    }

    fn io_uring_enters(&self) -> Option<u64> {
        self.running.reactor.enters()
    }

    fn sender<T: Send + 'static>(
        &self,
        half: CoreTxHalf<T>,
    ) -> impl Future<Output = CoreSender<T>> + 'static {
        std::future::ready(half.connect())
    }

    fn receiver<T: Send + 'static>(
        &self,
        half: CoreRxHalf<T>,
    ) -> impl Future<Output = CoreReceiver<T>> + 'static {
        std::future::ready(half.connect())
    }

    fn buf(&self, len: usize) -> CoreBuf {
        let mut buf = self.buf_unzeroed(len);
        buf.bytes_mut().fill(0);
        buf
    }

    #[inline]
    fn buf_unzeroed(&self, len: usize) -> CoreBuf {
        self.running.buf(len)
    }

    fn prefault(&self, bytes: usize) {
        let this = self.clone();
        arena::reserve(bytes);
        drop(self.spawn(async move {
            while let Some(fault_in) = arena::take_reserved() {
                let began = this.now();
                this.running.helper.call(fault_in).await;
                // An idle priority would let the helper keep the kernel's lock of the address space while it
                // waits for a CPU.
                this.sleep(3 * this.now().since(began)).await;
            }
        }));
    }

    fn open(&self, path: &Path, access: Access) -> impl Future<Output = io::Result<CoreFile>> + 'static {
        let running = Rc::clone(&self.running);
        let path = path.to_owned();
        let dsync = self.dsync;
        let read_only = self.read_only;
        file_errors::watch(path.clone(), async move {
            CoreFile::open(running, &path, access, dsync, read_only).await
        })
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let running = self.writable_core();
        let path = path.to_owned();
        file_errors::watch(path.clone(), async move {
            running?.helper.call(move || std::fs::create_dir_all(path)).await
        })
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let running = self.writable_core();
        let path = path.to_owned();
        async move {
            // A read-only backend has nothing to flush.
            let Ok(running) = running else { return Ok(()) };
            running.sync_dir(&path).await.inspect_err(|error| file_errors::record(&path, error))
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let running = self.writable_core();
        let from = from.to_owned();
        let to = to.to_owned();
        file_errors::watch(to.clone(), async move { running?.rename(&from, &to).await })
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let running = self.writable_core();
        let path = path.to_owned();
        file_errors::watch(path.clone(), async move { running?.remove_file(&path).await })
    }

    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let running = self.writable_core();
        let path = path.to_owned();
        file_errors::watch(path.clone(), async move { running?.remove_dir(&path).await })
    }

    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<PathBuf>>> + 'static {
        self.call(path, blocking::list_dir)
    }

    fn path_kind(&self, path: &Path) -> impl Future<Output = io::Result<PathKind>> + 'static {
        self.call(path, blocking::path_kind)
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static {
        self.call(path, blocking::space)
    }

    fn lock(&self, path: &Path) -> impl Future<Output = io::Result<Lock>> + 'static {
        let lock = self.call(path, blocking::lock);
        async move { Ok(Lock(Box::new(lock.await?))) }
    }

    fn has_device_error(&self, dir: &Path) -> bool {
        file_errors::has_device_error(dir)
    }

    fn listen(&self, address: SocketAddr) -> impl Future<Output = io::Result<CoreListener>> + 'static {
        std::future::ready(CoreListener::new(&self.running, address))
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<CoreStream>> + 'static {
        let running = Rc::clone(&self.running);
        async move { CoreStream::connect(&running, address).await }
    }

    fn adopt(&self, parts: CoreParts) -> io::Result<CoreStream> {
        CoreStream::adopt(&self.running, parts)
    }
}
