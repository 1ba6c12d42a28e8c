//! A future with a converted output.

use pin_project_lite::pin_project;
use std::pin::Pin;
use std::task::{Context, Poll};

pin_project! {
    /// The future returned by [`map`].
    #[must_use = "futures do nothing unless awaited"]
    pub struct Map<F, M> {
        #[pin]
        future: F,
        function: M,
    }
}

/// Passes a future's output through a function. It stores the future once, where an `async` block stores it
/// twice.
pub fn map<F: Future, T, M: Fn(F::Output) -> T>(future: F, function: M) -> Map<F, M> {
    Map { future, function }
}

impl<F: Future, T, M: Fn(F::Output) -> T> Future for Map<F, M> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let this = self.project();
        this.future.poll(cx).map(&*this.function)
    }
}
