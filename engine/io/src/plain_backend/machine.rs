//! The `Machine` for the plain backend, which does not use io_uring.

use super::poller::Poller;
use crate::executor::{self, Core, CoreBackend, CoreConfig, CoreRxHalf, CoreTxHalf, Helper, Reactor};
use crate::real::dsync::DsyncMethod;
use crate::real::{affinity, cores};
use crate::traits::{self, Machine};
use std::future::Future;
use std::io;
use std::rc::Rc;

/// The helper threads per core, for reads, background writes and directory operations.
const HELPERS: usize = 4;

/// The machine for the plain backend.
#[derive(Debug)]
pub struct PlainMachine {
    config: CoreConfig,
}

impl PlainMachine {
    /// A machine of at most `config.cpus.len()` cores.
    pub fn new(mut config: CoreConfig) -> PlainMachine {
        // A blocking write issues its flush from the calling thread, so one call suits every drive.
        if config.dsync == DsyncMethod::ByDrive {
            config.dsync = DsyncMethod::ODsync;
        }
        PlainMachine { config }
    }
}

impl Machine for PlainMachine {
    type Backend = CoreBackend;

    fn channel<T: Send + 'static>(&mut self, capacity: usize) -> (CoreTxHalf<T>, CoreRxHalf<T>) {
        executor::channel(capacity)
    }

    fn run<M, F>(self, mains: Vec<M>) -> io::Result<()>
    where
        M: FnOnce(CoreBackend) -> F + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        cores::check(mains.len(), &self.config.cpus, self.config.spin)?;
        executor::run(self.config, mains, core)
    }
}

/// Creates a core with an epoll reactor on this thread.
fn core(core: traits::Core, config: &CoreConfig) -> io::Result<Rc<Core>> {
    let helper = Helper::start(&format!("helper-{}", core.0), HELPERS)?;
    affinity::pin(config.cpus[core.0])?;
    // The writer inherits this CPU. On any other, a busy process could delay it.
    let writer = Helper::start(&format!("writer-{}", core.0), 1)?;
    Core::new(|event| Ok(Reactor::Plain(Rc::new(Poller::new(event, writer)?))), helper, config.spin)
}
