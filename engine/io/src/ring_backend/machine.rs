//! The `Machine` for the ring backend.

use super::preflight::{preflight, ring};
use super::ring::Ring;
use crate::executor::{self, Core, CoreBackend, CoreConfig, CoreRxHalf, CoreTxHalf, Helper, Reactor};
use crate::real::{affinity, cores};
use crate::traits::{self, Machine};
use std::future::Future;
use std::io;
use std::rc::Rc;

/// The machine for the ring backend.
#[derive(Debug)]
pub struct RingMachine {
    config: CoreConfig,
}

impl RingMachine {
    /// A machine of at most `config.cpus.len()` cores.
    pub fn new(config: CoreConfig) -> RingMachine {
        RingMachine { config }
    }
}

impl Machine for RingMachine {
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
        preflight().map_err(io::Error::other)?;
        executor::run(self.config, mains, core)
    }
}

/// Creates a core with an io_uring reactor on this thread.
fn core(core: traits::Core, config: &CoreConfig) -> io::Result<Rc<Core>> {
    let helper = Helper::start(&format!("helper-{}", core.0), 1)?;
    affinity::pin(config.cpus[core.0])?;
    let (uring, _) = ring()?;
    // A kernel worker of this ring issues each fsync. On any other CPU, a busy process could delay it.
    let _ = uring.submitter().register_iowq_aff(&affinity::own_set()?);
    Core::new(|event| Ok(Reactor::Ring(Rc::new(Ring::new(uring, event)))), helper, config.spin)
}
