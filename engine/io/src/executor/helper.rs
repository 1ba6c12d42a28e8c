//! A core's helpers: threads for calls that only exist as blocking ones. What was begun runs to its end, whoever still
//! waits; a panic there ends the process like one on a core.

use super::core::Wait;
use crate::real::cores::abort_on_panic;
use async_task::Runnable;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

type Call = Option<Runnable>;

/// The way to a few threads that take calls in their order.
pub(crate) struct Helper {
    calls: Sender<Call>,
    threads: RefCell<Vec<JoinHandle<()>>>,
}

impl Helper {
    /// Starts the threads. Not from a thread that has its CPU already: they would inherit it.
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
            // Threads that have ended drop the call: then their core has ended too.
            let _ = calls.send(Some(call));
        });
        call.schedule();
        Wait(Some(wait))
    }

    /// Waits until the calls that were begun are over, and the threads with them.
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

/// The next call. Only helpers wait for the lock, for one of them takes calls at a time; a core never does.
fn next(waiting: &Mutex<Receiver<Call>>) -> Call {
    waiting.lock().ok()?.recv().ok()?
}
