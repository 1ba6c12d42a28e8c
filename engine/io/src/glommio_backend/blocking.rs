//! Blocking calls on glommio's helper thread. Panics are caught there, because one would kill the thread and
//! block every later caller forever.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `call` on the helper thread. It starts at the first poll, and continues if the future is dropped.
pub(super) async fn blocking<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    let caught = glommio::executor().spawn_blocking(move || catch_unwind(AssertUnwindSafe(call))).await;
    // The helper thread has already reported the panic. Propagate it, so that the core stops as for any bug.
    caught.unwrap_or_else(|_| panic!("a blocking call panicked"))
}
