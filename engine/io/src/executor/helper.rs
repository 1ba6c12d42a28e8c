//! A core's helper threads, for system calls that only exist in blocking form. A started call runs to
//! completion even if its caller is cancelled. A panic on a helper aborts the process, like one on a core.

use super::core::TaskHandle;
use crate::real::cores::abort_on_panic;
use async_task::Runnable;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

type Call = Option<Runnable>;

/// A small thread pool that runs calls in FIFO order.
pub(crate) struct Helper {
    calls: Sender<Call>,
    threads: RefCell<Vec<JoinHandle<()>>>,
}

impl Helper {
    /// Starts the threads. They inherit the affinity of the current thread.
    pub(crate) fn start(name: &str, threads: usize) -> io::Result<Helper> {
        let (calls, waiting) = mpsc::channel();
        let waiting = Arc::new(Mutex::new(waiting));
        let helper = Helper { calls, threads: RefCell::default() };
        for _ in 0..threads {
            let waiting = Arc::clone(&waiting);
            let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
                abort_on_panic();
                while let Some(call) = next(&waiting) {
                    call.run();
                }
            })?;
            helper.threads.borrow_mut().push(thread);
        }
        Ok(helper)
    }

    /// Runs a call on one of the threads.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        let calls = self.calls.clone();
        let (call, wait) = async_task::spawn(async move { call() }, move |call| {
            // If the threads have exited, their core has stopped too, and the call is dropped.
            let _ = calls.send(Some(call));
        });
        call.schedule();
        TaskHandle(Some(wait))
    }

    /// Waits for all started calls, then joins the threads.
    pub(crate) fn end(&self) {
        let threads = self.threads.take();
        for _ in &threads {
            let _ = self.calls.send(None);
        }
        for thread in threads {
            let _ = thread.join();
        }
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.end();
    }
}

/// Receives the next call. Only helper threads take this lock; a core never does.
fn next(waiting: &Mutex<Receiver<Call>>) -> Call {
    waiting.lock().ok()?.recv().ok()?
}
