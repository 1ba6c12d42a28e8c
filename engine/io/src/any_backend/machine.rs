//! The machine whose backend is chosen at run time.

use super::{Any, AnyBackend};
#[cfg(feature = "glommio")]
use crate::glommio_backend::GlommioMachine;
use crate::plain_backend::PlainMachine;
use crate::ring_backend::RingMachine;
use crate::traits::{IoBackend, Machine};
use std::future::Future;
use std::io;

/// A real machine on any of the three backends.
#[derive(Debug)]
pub enum AnyMachine {
    /// Flumen's own executor on io_uring.
    Ring(RingMachine),
    /// The glommio runtime.
    #[cfg(feature = "glommio")]
    Glommio(GlommioMachine),
    /// Flumen's own executor without io_uring.
    Plain(PlainMachine),
}

impl Machine for AnyMachine {
    type Backend = AnyBackend;

    fn channel<T: Send + 'static>(
        &mut self,
        capacity: usize,
    ) -> (<AnyBackend as IoBackend>::TxHalf<T>, <AnyBackend as IoBackend>::RxHalf<T>) {
        let (tx, rx) = match self {
            AnyMachine::Ring(machine) => machine.channel(capacity),
            AnyMachine::Plain(machine) => machine.channel(capacity),
            #[cfg(feature = "glommio")]
            AnyMachine::Glommio(machine) => {
                let (tx, rx) = machine.channel(capacity);
                return (Any::Glommio(tx), Any::Glommio(rx));
            }
        };
        (Any::Own(tx), Any::Own(rx))
    }

    fn run<M, F>(self, mains: Vec<M>) -> io::Result<()>
    where
        M: FnOnce(AnyBackend) -> F + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        let on_own = |main: M| move |backend| main(Any::Own(backend));
        match self {
            AnyMachine::Ring(machine) => machine.run(mains.into_iter().map(on_own).collect()),
            AnyMachine::Plain(machine) => machine.run(mains.into_iter().map(on_own).collect()),
            #[cfg(feature = "glommio")]
            AnyMachine::Glommio(machine) => {
                let on_glommio = |main: M| move |backend| main(Any::Glommio(backend));
                machine.run(mains.into_iter().map(on_glommio).collect())
            }
        }
    }
}
