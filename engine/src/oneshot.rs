//! A one-shot channel between two tasks of the same core.

use flumen_io::local::Notify;
use std::cell::RefCell;
use std::rc::Rc;

struct Inner<T> {
    value: RefCell<Option<T>>,
    ready: Notify,
}

/// The sending half.
pub struct Sender<T>(Rc<Inner<T>>);

/// The receiving half.
pub struct Receiver<T>(Rc<Inner<T>>);

/// Creates a channel.
pub fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let inner = Rc::new(Inner { value: RefCell::new(None), ready: Notify::new() });
    (Sender(inner.clone()), Receiver(inner))
}

impl<T> Sender<T> {
    /// Sends the value.
    pub fn send(self, value: T) {
        *self.0.value.borrow_mut() = Some(value);
        self.0.ready.notify_one();
    }
}

impl<T> Receiver<T> {
    /// Waits for the value; `None` if the sender was dropped without sending.
    pub async fn receive(self) -> Option<T> {
        loop {
            if let Some(value) = self.0.value.borrow_mut().take() {
                return Some(value);
            }
            if Rc::strong_count(&self.0) == 1 {
                return None;
            }
            self.0.ready.notified().await;
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        // The receiver checks the reference count. Wake it now; it runs after this reference is gone.
        self.0.ready.notify_one();
    }
}
