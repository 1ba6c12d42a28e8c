//! The I/O backend of one simulated core. It turns calls of the I/O traits into operations on the world that
//! complete in simulated time, and does no real I/O.

use super::channel::{MemReceiver, MemRxHalf, MemSender, MemTxHalf};
use super::clock::CoreClock;
use super::disk::Disk;
use super::disk_faults::Target;
use super::file::{MemBuf, MemFile};
use super::injector::{Fault, FaultInjector};
use super::net::{ConnectFault, Net};
use super::pipe::{End, Exposure};
use super::process::{Process, ProcessId};
use super::stream::{MemListener, MemParts, MemStream};
use super::trace::EventKind;
use super::wait::{OpWait, Sleep};
use super::world::MemWorld;
use crate::STALE_BYTE;
use crate::file_errors::FileErrors;
use crate::traits::{Access, Core, IoBackend, Lock, Mono, PathKind, Space};
use flumen_model::node::limits::BLOCK_BYTES;
use std::cell::{RefCell, RefMut};
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// The base latency of path lookups and directory changes.
const NAME_NANOS: u64 = 20_000;
/// The least latency of work on a compute thread, and the range of its random extra latency.
const COMPUTE_NANOS_MIN: u64 = 50_000;
const COMPUTE_NANOS_SPREAD: u64 = 1_000_000;
/// The base latency of an fsync.
pub(super) const FLUSH_NANOS: u64 = 60_000;

pub(super) struct Inner {
    pub(super) process: Rc<Process>,
    pub(super) world: MemWorld,
    core: Core,
    clock: CoreClock,
    pub(super) file_errors: FileErrors,
}

/// The I/O backend of a simulated core.
#[derive(Clone)]
pub struct MemBackend(pub(super) Rc<Inner>);

impl MemBackend {
    pub(super) fn new(process: Rc<Process>, world: MemWorld, core: Core) -> MemBackend {
        let clock = CoreClock::draw(&process.injector, core.0, world.0.uptime.get());
        MemBackend(Rc::new(Inner { process, world, core, clock, file_errors: FileErrors::default() }))
    }

    /// Kills the whole process after this many more polls, for moments that only code inside the process can
    /// identify.
    pub fn kill_after(&self, polls: u64) {
        self.0.process.kill_after(polls);
    }

    /// The messages between the cores of this process, and the wake-ups of its tasks, so far.
    pub fn messages_and_wake_ups(&self) -> [u64; 2] {
        [self.0.process.messages.get(), self.0.process.polls.get()]
    }

    /// This core's world, for changing its faults during a run.
    pub fn world(&self) -> MemWorld {
        self.0.world.clone()
    }

    pub(super) fn disk(&self) -> RefMut<'_, Disk> {
        RefCell::borrow_mut(&self.0.world.0.disk)
    }

    pub(super) fn net(&self) -> RefMut<'_, Net> {
        RefCell::borrow_mut(&self.0.world.0.net)
    }

    /// Reports a disk change, which may fire a trigger.
    pub(super) fn changes(&self, target: Target<'_>) {
        self.0.process.changes(|| self.disk().target_path(target));
    }

    /// A disk operation that takes effect when it completes, even if its future is dropped.
    pub(super) fn disk_op<T: 'static>(
        &self,
        target: Target<'_>,
        base_nanos: u64,
        bytes: usize,
        effect: impl FnOnce(&mut Disk) -> T + 'static,
    ) -> OpWait<T> {
        let delay = self.disk().delay(target, base_nanos, bytes);
        let backend = self.clone();
        self.0.process.complete_after(delay, move || effect(&mut backend.disk()))
    }

    /// Performs the round trip of a connect.
    async fn reach(&self, address: SocketAddr) -> io::Result<End> {
        let process = &self.0.process;
        let there = self.net().delay();
        Sleep::new(process.clone(), there).await;
        let exposure = self.net().exposure(address);
        let fault = self.net().connect_fault(exposure);
        let end = match fault {
            None => self.dial(address, exposure).await,
            Some(ConnectFault::Refused) => Err(io::ErrorKind::ConnectionRefused.into()),
            Some(ConnectFault::Lost(wait)) => {
                Sleep::new(process.clone(), wait.as_nanos() as u64).await;
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        let back = self.net().delay();
        Sleep::new(process.clone(), back).await;
        end
    }

    async fn dial(&self, address: SocketAddr, exposure: Exposure) -> io::Result<End> {
        match &self.0.world.0.attachment {
            None => self.net().connect(address, exposure),
            Some(place) => {
                let limit = self.net().connect_timeout();
                place.dial(&self.0.process, address, exposure, limit).await
            }
        }
    }

    fn owner(&self) -> ProcessId {
        self.0.process.id
    }

    fn name_op<T: 'static>(
        &self,
        what: &'static str,
        path: &Path,
        effect: impl FnOnce(&mut Disk, &Path) -> io::Result<T> + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        let backend = self.clone();
        let path = path.to_owned();
        async move {
            backend.0.process.trace.bytes(EventKind::Name, path.as_os_str().as_encoded_bytes());
            let target = path.clone();
            if matches!(what, "rename" | "remove" | "flush directory") {
                backend.changes(Target::Path(&target));
            }
            let wait = backend.disk_op(Target::Path(&target), NAME_NANOS, 0, move |disk| effect(disk, &path));
            let result = wait.await;
            backend.0.world.0.injector.log_event(|| {
                let failed = result.as_ref().err().map(|e| format!(": {e}")).unwrap_or_default();
                format!("{what} {}{failed}", target.display())
            });
            result.inspect_err(|error| backend.0.file_errors.record(&target, error))
        }
    }
}

/// Draws how late a timer fires, in nanoseconds.
fn timer_lateness(injector: &FaultInjector) -> u64 {
    let rate = injector.faults().clock.late_timer;
    if !injector.draws(Fault::LateTimer, rate) {
        return 0;
    }
    let nanos = injector.tail_nanos(Fault::LateTimer, injector.faults().clock.late_timer_max);
    injector.record(Fault::LateTimer, nanos, || format!("{} ms late", nanos / 1_000_000));
    nanos
}

struct Locked {
    backend: MemBackend,
    path: PathBuf,
}

impl Drop for Locked {
    fn drop(&mut self) {
        self.backend.disk().unlock(&self.path, self.backend.owner());
    }
}

impl IoBackend for MemBackend {
    type File = MemFile;
    type Buf = MemBuf;
    type Listener = MemListener;
    type Stream = MemStream;
    type Parts = MemParts;
    type TxHalf<T: Send + 'static> = MemTxHalf<T>;
    type RxHalf<T: Send + 'static> = MemRxHalf<T>;
    type Sender<T: Send + 'static> = MemSender<T>;
    type Receiver<T: Send + 'static> = MemReceiver<T>;

    fn core(&self) -> Core {
        self.0.core
    }

    fn now(&self) -> Mono {
        Mono(self.0.clock.read(self.0.process.now().0) + self.0.world.0.read_steps.advance())
    }

    fn wall_ms(&self) -> i64 {
        self.0.world.0.wall.read(&self.0.process.injector)
    }

    fn entropy(&self) -> u64 {
        self.0.process.entropy()
    }

    fn spawn<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = T> + 'static {
        self.0.process.spawn(self.0.core.0, future)
    }

    fn sleep(&self, wait: Duration) -> impl Future<Output = ()> + 'static {
        let nanos = self.0.clock.simulated(wait.as_nanos().min(u128::from(u64::MAX)) as u64);
        let nanos = nanos.saturating_add(timer_lateness(&self.0.process.injector));
        Sleep::new(self.0.process.clone(), nanos)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        let mut yielded = false;
        let nanos = self.0.world.0.yield_nanos.get();
        let mut others = (nanos > 0).then(|| Box::pin(Sleep::new(self.0.process.clone(), nanos)));
        poll_fn(move |cx| {
            if let Some(others) = &mut others {
                return others.as_mut().poll(cx);
            }
            if std::mem::replace(&mut yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        let process = self.0.process.clone();
        async move {
            let nanos = COMPUTE_NANOS_MIN + process.entropy() % COMPUTE_NANOS_SPREAD;
            Sleep::new(process, nanos).await;
            work()
        }
    }

    fn dedicated(&self) -> bool {
        false
    }

    fn sender<T: Send + 'static>(&self, half: MemTxHalf<T>) -> impl Future<Output = MemSender<T>> + 'static {
        half.connect(self.0.process.clone())
    }

    fn receiver<T: Send + 'static>(
        &self,
        half: MemRxHalf<T>,
    ) -> impl Future<Output = MemReceiver<T>> + 'static {
        half.connect(self.0.process.clone())
    }

    fn buf(&self, len: usize) -> MemBuf {
        assert!(len > 0 && len.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks, not {len} bytes");
        MemBuf::of(len, 0)
    }

    fn buf_unzeroed(&self, len: usize) -> MemBuf {
        assert!(len > 0 && len.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks, not {len} bytes");
        MemBuf::of(len, STALE_BYTE)
    }

    fn open(&self, path: &Path, access: Access) -> impl Future<Output = io::Result<MemFile>> + 'static {
        let backend = self.clone();
        let owner = self.owner();
        let open = self.name_op("open", path, move |disk, path| disk.open(path, access, owner));
        let path = path.to_owned();
        async move { Ok(MemFile::new(backend, path, open.await?, access)) }
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.name_op("create directory", path, |disk, path| disk.tree().create_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.name_op("flush directory", path, Disk::sync_dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let to = to.to_owned();
        self.name_op("rename", from, move |disk, from| disk.tree().rename(from, &to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.name_op("remove", path, |disk, path| disk.tree().remove_file(path))
    }

    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.name_op("remove directory", path, |disk, path| disk.tree().remove_dir(path))
    }

    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<PathBuf>>> + 'static {
        self.name_op("list", path, |disk, path| {
            disk.take_descriptor(path).and_then(|()| disk.tree().list(path))
        })
    }

    fn path_kind(&self, path: &Path) -> impl Future<Output = io::Result<PathKind>> + 'static {
        self.name_op("look at", path, |disk, path| disk.kind(path))
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static {
        self.name_op("space of", path, |disk, path| {
            disk.tree()
                .find(path)
                .map(|_| ())
                .map(|()| disk.mount_space(path).unwrap_or_else(|| disk.space()))
        })
    }

    fn lock(&self, path: &Path) -> impl Future<Output = io::Result<Lock>> + 'static {
        let backend = self.clone();
        let lock = self.name_op("lock", path, move |disk, path| {
            disk.lock(path, backend.owner())?;
            Ok(Locked { backend, path: path.to_owned() })
        });
        async move { Ok(Lock(Box::new(lock.await?))) }
    }

    fn has_device_error(&self, dir: &Path) -> bool {
        self.0.file_errors.has_device_error(dir)
    }

    fn listen(&self, address: SocketAddr) -> impl Future<Output = io::Result<MemListener>> + 'static {
        let backend = self.clone();
        async move {
            if let Some(place) = &backend.0.world.0.attachment {
                place.check_own(address.ip())?;
            }
            let (address, queue) = backend.net().listen(address, backend.owner())?;
            Ok(MemListener::new(backend, address, queue))
        }
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<MemStream>> + 'static {
        let backend = self.clone();
        async move {
            backend.0.process.trace.event(EventKind::Connect, u64::from(address.port()), 0);
            let end = backend.reach(address).await;
            backend.0.process.injector.log_event(|| match &end {
                Ok(end) => format!("connect to {address}: connection {}", end.exposure().id),
                Err(e) => format!("connect to {address}: {e}"),
            });
            Ok(MemStream::new(backend, end?))
        }
    }

    fn adopt(&self, parts: MemParts) -> io::Result<MemStream> {
        Ok(MemStream::new(self.clone(), parts.0))
    }
}
