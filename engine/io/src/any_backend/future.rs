//! A future adapter that stores the inner future once. An `async` block would store it twice, which adds up
//! in every idle connection.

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
