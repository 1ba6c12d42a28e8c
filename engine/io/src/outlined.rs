//! A future adapter that decides where the compiler puts the machine code of a task.
//!
//! rustc compiles an `async` block, with all that it awaits, in the codegen unit that polls or boxes it.
//! Without this adapter, the unit of `spawn` would hold all tasks, and take minutes on one core.

use pin_project_lite::pin_project;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

pin_project! {
    /// A future that is compiled in the codegen unit of the module that defines it.
    pub(crate) struct Outlined<F> {
        #[pin]
        pub(crate) future: F,
    }
}

impl<F: Future> Future for Outlined<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll_outlined(cx)
    }
}

/// A trait, because rustc assigns a trait's method to the module of its `Self` type.
trait PollOutlined: Future {
    #[inline(never)]
    fn poll_outlined(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll(cx)
    }
}

impl<F: Future> PollOutlined for F {}
