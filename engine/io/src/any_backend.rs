//! The I/O backend that is chosen at run time.
//!
//! The node is generic over [`IoBackend`](crate::IoBackend), so each backend type compiles another copy of
//! it. The binary runs it on [`AnyBackend`] and so holds one copy. That costs a predictable branch per call.

mod backend;
mod future;
mod handles;
mod machine;

pub use machine::AnyMachine;

/// A core's backend: ring, plain or glommio.
#[cfg(feature = "glommio")]
pub type AnyBackend = Any<crate::executor::CoreBackend, crate::glommio_backend::GlommioBackend>;
/// A core's backend: ring or plain. No machine creates the second variant.
#[cfg(not(feature = "glommio"))]
pub type AnyBackend = Any<crate::executor::CoreBackend, crate::executor::CoreBackend>;

/// A backend, or one of its files, buffers, sockets or channel ends.
#[derive(Clone)]
pub enum Any<O, G> {
    /// On Flumen's own executor, which the ring and plain backends share.
    Own(O),
    /// On glommio.
    Glommio(G),
}

/// Evaluates one expression on either variant.
macro_rules! dispatch {
    ($any:expr, $inner:ident => $call:expr) => {
        match $any {
            Any::Own($inner) => $call,
            Any::Glommio($inner) => $call,
        }
    };
}

/// Like `dispatch!`, for an expression that returns a future.
macro_rules! dispatch_future {
    ($any:expr, $inner:ident => $call:expr) => {
        match $any {
            Any::Own($inner) => AnyFuture::own($call),
            Any::Glommio($inner) => AnyFuture::glommio($call),
        }
    };
}

/// Like `dispatch_future!`, for a future that opens a file or a socket.
macro_rules! dispatch_open {
    ($any:expr, $inner:ident => $call:expr) => {
        match $any {
            Any::Own($inner) => AnyFuture::own(map($call, |opened| opened.map(Any::Own))),
            Any::Glommio($inner) => AnyFuture::glommio(map($call, |opened| opened.map(Any::Glommio))),
        }
    };
}

use {dispatch, dispatch_future, dispatch_open};

#[cold]
fn mixed_backends() -> ! {
    unreachable!("all cores of a machine run the same backend")
}
