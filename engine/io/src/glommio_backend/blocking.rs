//! The executor's helper thread. A panic there would end the helper and leave every later caller waiting for ever, so
//! none gets out.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `call` on the helper thread. Begins at the first poll; dropping the wait does not stop it.
pub(super) async fn blocking<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    let caught = glommio::executor().spawn_blocking(move || catch_unwind(AssertUnwindSafe(call))).await;
    // The panic was reported on its own thread; here it ends the core, as a bug does.
    caught.unwrap_or_else(|_| panic!("a blocking call panicked"))
}
