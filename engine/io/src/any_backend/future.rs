//! Future adapters that store the inner future once. An `async` block would store it twice, which adds up in every
//! idle connection.

use pin_project_lite::pin_project;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

pin_project! {
    /// The future of either backend.
    #[project = Projection]
    pub(super) enum AnyFuture<O, G> {
        OnOwn { #[pin] future: O },
        OnGlommio { #[pin] future: G },
    }
}

impl<O, G> AnyFuture<O, G> {
    pub(super) fn own(future: O) -> Self {
        AnyFuture::OnOwn { future }
    }

    pub(super) fn glommio(future: G) -> Self {
        AnyFuture::OnGlommio { future }
    }
}

impl<O: Future, G: Future<Output = O::Output>> Future for AnyFuture<O, G> {
    type Output = O::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<O::Output> {
        match self.project() {
            Projection::OnOwn { future } => future.poll(cx),
            Projection::OnGlommio { future } => future.poll(cx),
        }
    }
}

pin_project! {
    /// A future whose output is passed through a function.
    pub(super) struct Map<F, M> {
        #[pin]
        future: F,
        function: M,
    }
}

pub(super) fn map<F: Future, T, M: Fn(F::Output) -> T>(future: F, function: M) -> Map<F, M> {
    Map { future, function }
}

impl<F: Future, T, M: Fn(F::Output) -> T> Future for Map<F, M> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let this = self.project();
        this.future.poll(cx).map(&*this.function)
    }
}
