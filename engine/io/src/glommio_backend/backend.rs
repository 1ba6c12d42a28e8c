//! The `IoBackend` implementation for glommio. Operations that must not be cancelled run as separate tasks,
//! which their callers await. The core stops only after the last of them has completed.

use super::blocking::blocking;
use super::channel::{GlommioReceiver, GlommioRxHalf, GlommioSender, GlommioTxHalf};
use super::file::{self, BufPool, GlommioBuf, GlommioFile};
use super::listener::GlommioListener;
use super::machine::GlommioConfig;
use super::probe;
use super::stream::{GlommioParts, GlommioStream};
use crate::local::Notify;
use crate::real::dsync::DsyncMethod;
use crate::real::{blocking as calls, clock, compute, file_errors};
use crate::traits::{Access, Buf, Core, IoBackend, Lock, Mono, PathKind, Space};
use flumen_model::node::limits::BLOCK_BYTES;
use glommio::timer::Timer;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// A timeout that is never reached.
const FAR: Duration = Duration::from_secs(3600);

struct Inner {
    core: Core,
    dedicated: bool,
    dsync: DsyncMethod,
    operations_in_flight: Cell<usize>,
    operation_ended: Notify,
    pool: Rc<BufPool>,
}

/// The I/O backend of a glommio core.
#[derive(Clone)]
pub struct GlommioBackend(Rc<Inner>);

impl GlommioBackend {
    pub(super) fn new(core: Core, config: &GlommioConfig) -> GlommioBackend {
        GlommioBackend(Rc::new(Inner {
            core,
            dedicated: !config.spin.is_zero(),
            dsync: config.dsync,
            operations_in_flight: Cell::new(0),
            operation_ended: Notify::new(),
            pool: Rc::new(BufPool::new()),
        }))
    }

    pub(super) fn dsync(&self) -> DsyncMethod {
        self.0.dsync
    }

    /// Runs an operation to completion, even if the returned future is dropped.
    pub(super) fn spawn_uncancellable<T: 'static>(
        &self,
        operation: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = T> + 'static {
        let inner = Rc::clone(&self.0);
        inner.operations_in_flight.set(inner.operations_in_flight.get() + 1);
        spawn(async move {
            let value = operation.await;
            inner.operations_in_flight.set(inner.operations_in_flight.get() - 1);
            inner.operation_ended.notify_all();
            value
        })
    }

    /// Runs a blocking call in a separate task.
    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        let backend = self.clone();
        async move { backend.spawn_uncancellable(blocking(call)).await }
    }

    /// Waits for all operations in flight, since they use the executor's memory.
    pub(super) async fn drain(&self) {
        while self.0.operations_in_flight.get() > 0 {
            self.0.operation_ended.notified().await;
        }
    }
}

/// Spawns a task without running it on the caller's stack. `spawn_local` would run it immediately, while the
/// caller's borrows are active.
///
/// The result bypasses glommio's `JoinHandle`. If that handle is dropped while another thread drops the last
/// waker of the task, both free the task. So the handle is dropped here, before any waker exists.
fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
    spawn_boxed(Box::pin(future))
}

fn spawn_boxed<T: 'static>(future: Pin<Box<dyn Future<Output = T>>>) -> impl Future<Output = T> + 'static {
    let outcome = Rc::new(Outcome { value: Cell::new(None), ready: Notify::new() });
    let shared = Rc::clone(&outcome);
    let task = async move {
        shared.value.set(Some(future.await));
        shared.ready.notify_one();
    };
    let queue = glommio::executor().current_task_queue();
    drop(glommio::spawn_local_into(task, queue).expect("the queue of a running task exists").detach());
    async move {
        outcome.ready.notified().await;
        outcome.value.take().expect("a task sets its value before it notifies")
    }
}

/// Passes the result of a task to its spawner.
struct Outcome<T> {
    value: Cell<Option<T>>,
    ready: Notify,
}

/// Yields through the reactor. glommio's own yield only moves to the back of the task queue, so with
/// preemption disabled two yielding loops would starve the reactor. A timer that has expired before its first
/// poll does not yield, so this one is started far in the future and then reset.
pub(super) fn yield_to_reactor() -> impl Future<Output = ()> + 'static {
    let mut timer: Option<Timer> = None;
    poll_fn(move |cx| {
        if let Some(timer) = &mut timer {
            return Pin::new(timer).poll(cx).map(|_| ());
        }
        let mut far = Timer::new(FAR);
        let waits = Pin::new(&mut far).poll(cx).is_pending();
        assert!(waits, "a one-hour timer is pending");
        far.reset(Duration::ZERO);
        timer = Some(far);
        Poll::Pending
    })
}

impl IoBackend for GlommioBackend {
    type File = GlommioFile;
    type Buf = GlommioBuf;
    type Listener = GlommioListener;
    type Stream = GlommioStream;
    type Parts = GlommioParts;
    type TxHalf<T: Send + 'static> = GlommioTxHalf<T>;
    type RxHalf<T: Send + 'static> = GlommioRxHalf<T>;
    type Sender<T: Send + 'static> = GlommioSender<T>;
    type Receiver<T: Send + 'static> = GlommioReceiver<T>;

    fn core(&self) -> Core {
        self.0.core
    }

    fn now(&self) -> Mono {
        clock::mono()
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
        spawn(future)
    }

    fn sleep(&self, wait: Duration) -> impl Future<Output = ()> + 'static {
        let timer = Timer::new(wait);
        async move {
            timer.await;
        }
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        yield_to_reactor()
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
        self.0.dedicated
    }

    fn sender<T: Send + 'static>(
        &self,
        half: GlommioTxHalf<T>,
    ) -> impl Future<Output = GlommioSender<T>> + 'static {
        half.connect()
    }

    fn receiver<T: Send + 'static>(
        &self,
        half: GlommioRxHalf<T>,
    ) -> impl Future<Output = GlommioReceiver<T>> + 'static {
        half.connect()
    }

    fn buf(&self, len: usize) -> GlommioBuf {
        let mut buf = self.buf_unzeroed(len);
        buf.bytes_mut().fill(0);
        buf
    }

    fn buf_unzeroed(&self, len: usize) -> GlommioBuf {
        assert!(len > 0 && len.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks, not {len} bytes");
        GlommioBuf::unzeroed(&self.0.pool, len)
    }

    fn open(&self, path: &Path, access: Access) -> impl Future<Output = io::Result<GlommioFile>> + 'static {
        let backend = self.clone();
        let path = path.to_owned();
        async move {
            if let Some(directory) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                probe::probe(directory.to_owned(), backend.core()).await?;
            }
            // Use a separate task, which closes the descriptor if the caller has been cancelled.
            let open = file_errors::watch(path.clone(), file::open(backend.clone(), path, access));
            backend.spawn_uncancellable(open).await
        }
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || std::fs::create_dir_all(path)))
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || calls::sync_dir(&path)))
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let (from, to) = (from.to_owned(), to.to_owned());
        file_errors::watch(to.clone(), self.call(move || std::fs::rename(from, to)))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || std::fs::remove_file(path)))
    }

    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || std::fs::remove_dir(path)))
    }

    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<PathBuf>>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || calls::list_dir(&path)))
    }

    fn path_kind(&self, path: &Path) -> impl Future<Output = io::Result<PathKind>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || calls::path_kind(&path)))
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static {
        let path = path.to_owned();
        file_errors::watch(path.clone(), self.call(move || calls::space(&path)))
    }

    fn lock(&self, path: &Path) -> impl Future<Output = io::Result<Lock>> + 'static {
        let path = path.to_owned();
        let lock = file_errors::watch(path.clone(), self.call(move || calls::lock(&path)));
        async move { Ok(Lock(Box::new(lock.await?))) }
    }

    fn has_device_error(&self, dir: &Path) -> bool {
        file_errors::has_device_error(dir)
    }

    fn listen(&self, address: SocketAddr) -> impl Future<Output = io::Result<GlommioListener>> + 'static {
        let backend = self.clone();
        async move { GlommioListener::new(&backend, address) }
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<GlommioStream>> + 'static {
        GlommioStream::connect(address)
    }

    fn adopt(&self, parts: GlommioParts) -> io::Result<GlommioStream> {
        GlommioStream::adopt(parts)
    }
}
